package e2e

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
)

// TestWeeklyCheck_PassesWhileBackupIsUpdated audits a backup during runs that add entries and erase attachments.
func TestWeeklyCheck_PassesWhileBackupIsUpdated(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	url := r.Voters[0].Ready.HTTP
	dir := filepath.Join(r.Dir, "backup")
	key, _ := r.Key("caller")
	r.MustBizra("access", "register", "--owner", "shop", "caller="+key, "--operator-key", r.Operator, "--node", url)
	r.MustBizra("ledger", "backup", "--node", url, "--out", dir)

	updating, stop := context.WithCancel(t.Context())
	var auditors sync.WaitGroup
	defer auditors.Wait()
	defer stop()
	audit := func() {
		for updating.Err() == nil {
			command := exec.CommandContext(t.Context(), r.binary, "ledger", "audit", "--report", "--backup", dir)
			command.Env = append(command.Environ(), "BIZRA_NODE="+url)
			if out, err := command.CombinedOutput(); err != nil {
				t.Errorf("the audit ended with %v, want a valid backup:\n%s", err, out)
			}
		}
	}
	auditors.Go(audit)
	auditors.Go(audit)

	for i := range 20 {
		session := fmt.Sprint("s", i)
		r.MustBizra("session", "step", session, "--key", key, "--agent-id", "caller", "--node", url,
			"--command", "echo "+session)

		backUp := func(context.Context) error { // an audit may hold the lock
			_, _, code := r.Bizra("ledger", "backup", "--node", url, "--out", dir)
			return errUnless(code == 0)
		}
		Await(t, "back up the attachment", backUp)
		r.MustBizra("ledger", "erase", "--session", session, "--yes", "--operator-key", r.Operator, "--node", url)
		Await(t, "back up the erasure", backUp)
	}
}

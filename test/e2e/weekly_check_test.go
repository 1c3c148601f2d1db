package e2e

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/workload"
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

// flipBitInState damages a text in the entry files of a voter, in place, as a bad block does.
func flipBitInState(t *testing.T, dataDir, text string) {
	t.Helper()
	for _, path := range check.Must(filepath.Glob(filepath.Join(dataDir, "state", "series-*-values*"))) {
		if at := bytes.Index(check.Must(os.ReadFile(path)), []byte(text)); at >= 0 {
			file := check.Must(os.OpenFile(path, os.O_WRONLY, 0))
			_, err := file.WriteAt([]byte{text[0] ^ 1}, int64(at))
			check.NoError(t, err, file.Close())
			return
		}
	}
	t.Fatalf("no entry file contains %q", text)
}

func TestWeeklyCheck_FindsDamageOfOnlyVoterThatRepairUndoes(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	voter, dir := r.Voters[0], filepath.Join(r.Dir, "backup")
	var record workload.Record
	agent := r.Agent("agent", &record, voter)
	openSessions := func(from, to int) {
		for i := from; i < to; i++ {
			mustAck(t, agent, workload.OpenStep(r.Name, fmt.Sprintf("session-%03d", i)))
		}
	}

	openSessions(0, 30)
	r.MustBizra("ledger", "backup", "--node", voter.Ready.HTTP, "--out", dir)
	openSessions(30, 50)
	r.MustBizra("ledger", "audit", "--report", "--node", voter.Ready.HTTP)

	flipBitInState(t, voter.DataDir, "session-010")
	_, said, code := r.Bizra("ledger", "audit", "--report", "--node", voter.Ready.HTTP)
	if code != 1 || !strings.Contains(said, "bizra region recover --data-dir "+voter.DataDir) {
		t.Errorf("the check ended with %d and said %q, want 1 and the command that repairs the voter", code, said)
	}
	openSessions(50, 51)
	status := check.Must(voter.Status(t.Context()))
	if !slices.ContainsFunc(status.Findings, func(f wire.Finding) bool { return f.Code == "state-damaged" }) {
		t.Errorf("the status has the findings %+v, want state-damaged", status.Findings)
	}

	voter.Stop()
	r.MustBizra("region", "recover", "--data-dir", voter.DataDir, "--backup", dir, "--operator-key", r.Operator, "--yes")
	voter.Start()
	reopen(r, voter)
	r.MustBizra("ledger", "audit", "--report", "--node", voter.Ready.HTTP)
	for _, session := range []string{"session-010", "session-050"} {
		r.MustBizra("bundle", "--session", session, "--node", voter.Ready.HTTP)
	}
}

// No replay is possible without the first entries.
func TestWeeklyCheck_VerifiesSnapshotsOfVoterWithoutArchive(t *testing.T) {
	t.Parallel()
	r := New(t, Options{Voters: 1})
	options := nodetest.Options{DaysAgo: 6, Configure: nodetest.WithRetention(2, wire.NoArchive)}
	voter := check.Must(nodetest.StartWith(t.Context(), options, fsmtest.ShortHistory))
	t.Cleanup(func() { check.NoError(t, voter.Stop()) })
	for _, sessions := range []int{256, 2, 2, 2, 2, 2} {
		check.Must(voter.PassDay(t.Context(), sessions))
	}

	audit := []string{"ledger", "audit", "--report", "--node", voter.URL}
	if out := r.MustBizra(audit...); !strings.Contains(out, "was not replayed") {
		t.Errorf("the check printed %q, want that it has not replayed the ledger", out)
	}

	// Change the last record, and correct the checksum in the end frame.
	path := check.Must(filepath.Glob(filepath.Join(voter.DataDir(), "state.snapshots", "0*")))[0]
	file := check.Must(os.ReadFile(path))
	frames := file[:len(file)-7-sha256.Size]
	frames[len(frames)-1] ^= 1
	copy(file[len(file)-sha256.Size:], new(sha256.Sum256(frames))[:])
	check.NoError(t, os.WriteFile(path, file, 0o600))

	if _, said, code := r.Bizra(audit...); code != 1 || !strings.Contains(said, path) {
		t.Errorf("the check ended with %d and said %q, want 1 and the altered snapshot", code, said)
	}
	r.MustBizra(audit...)
}

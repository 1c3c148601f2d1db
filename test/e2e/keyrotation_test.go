package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/workload"
)

// TestKeyRotation_ReplacesEveryKey gives one of three regions new keys for everything: the region, its operator,
// recovery, agent and node. The region continues its ledger. The others, whose quorum needs it, attest the proofs
// signed with the new keys.
func TestKeyRotation_ReplacesEveryKey(t *testing.T) {
	t.Parallel()
	f := BootstrapFederation(t, Options{Name: "fed", Voters: 1}, "a", "b", "c")
	a := f[0]
	var record workload.Record
	agent := a.Agent("planner", &record, a.Voters...)
	awaitFinality(t, agent, workload.OpenStep("a", "before"), Patience, nil)

	began := time.Now()
	keys := filepath.Join(a.Dir, "keys")
	second := filepath.Join(a.Voters[0].DataDir, "federation.json")
	fresh := filepath.Join(a.Dir, "new-operator.key")
	newOperator := strings.TrimSpace(a.MustBizra("keygen", "--out", fresh))
	newRecovery := strings.TrimSpace(a.MustBizra("keygen", "--out", filepath.Join(a.Dir, "new-recovery.key")))
	old := a.MustBizra("keygen", "--public", a.Operator)
	change := []string{"--region", "a", "--new-keys", keys, "--add-operator", newOperator, "--remove-operator", strings.TrimSpace(old), "--keep-grants", "--recovery-key", newRecovery}
	if _, said, code := a.Bizra(append([]string{"federation", "propose", "--node", a.Voters[0].Ready.HTTP}, change...)...); code != 2 || !strings.Contains(said, "copy the new keys") {
		t.Fatalf("the first run of propose ended with %d and said %q, want it to create the keys", code, said)
	}
	holder := operator{a.Voters[0], filepath.Join(filepath.Dir(a.Document), "recovery", "a.key")} // only its holder may replace the recovery key
	adoptDocument(t, a, change, holder, operatorOf(f[1]), operatorOf(f[2]))
	for _, name := range []string{"region-log-2.key", "region-cosign-2.key"} { // the keys arrive late, and the region then signs with them
		if err := os.Rename(filepath.Join(keys, name), filepath.Join(a.Voters[0].DataDir, name)); err != nil {
			t.Fatal(err)
		}
	}
	a.Operator = fresh
	a.MustBizra("access", "revoke", "planner", "--yes", "--operator-key", fresh, "--node", a.Voters[0].Ready.HTTP)

	was := a.Voters[0]
	node := replaceVoter(t, a, was, was, fresh, "a-2")
	agent = a.Agent("planner-2", &record, node)
	awaitFinality(t, agent, workload.OpenStep("a", "after"), Patience, nil)
	was.Kill()
	awaitFinality(t, agent, workload.OpenStep("a", "alone"), Patience, nil)
	logRecoveryTime(t, "A region gets new keys of every kind", time.Since(began))

	backup := filepath.Join(a.Dir, "backup")
	a.MustBizra("ledger", "backup", "--node", node.Ready.HTTP, "--out", backup, "--federation", a.Document)
	a.MustBizra("ledger", "audit", "--backup", backup, "--federation", a.Document)
	a.MustBizra("ledger", "audit", "--backup", backup, "--federation", second)
	bundle := filepath.Join(a.Dir, "bundle.json")
	a.MustBizra("bundle", record.Acked()[0].Receipt.Digest, "--node", node.Ready.HTTP, "--out", bundle)
	for _, document := range []string{a.Document, second} {
		if out := a.MustBizra("verify", bundle, "--federation", document); !strings.HasPrefix(out, "valid under federation document fed") {
			t.Errorf("verify with %s says:\n%s", document, out)
		}
	}
}

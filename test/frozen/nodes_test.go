package frozen_test

import (
	"bytes"
	"path/filepath"
	"slices"
	"testing"

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/corpus"
)

// The voter's three peers are gone, so its region commits but is not attested.
func TestFederatedVoter_ContinuesLedger(t *testing.T) {
	m := newMachine(t)
	if m == nil {
		return
	}

	dataDir := corpus.Extract(t, "data-dir.tar.gz")
	voter := m.startNode(dataDir, "")
	reader := m.newReader(voter)
	reader.awaitLog()

	// The federation has open registration.
	reader.run("keygen", "--out", "agent.key")
	reader.expectNewCall("--key", "agent.key")

	log := reader.readLog("--tool", "refund", "--verdict", "allowed", "--by", "ada")
	approved := corpus.DecodeLines[wire.Call](t, log)
	if len(approved) == 0 {
		t.Fatal("the log lacks the refund that ada approved")
	}
	reader.run("bundle", approved[0].Digest, "--out", "refund.json")
	reader.run("verify", "refund.json", "--federation", corpus.Path(t, "federation.json"))

	voter.stop()
	expectGrown(t, dataDir, readExpected(t).Ledger)
}

func TestTeam_ContinuesWithLoginAndReadReplica(t *testing.T) {
	m := newMachine(t)
	if m == nil {
		return
	}

	want := corpus.ReadReports(t).Team
	voterDir, replicaDir := corpus.Extract(t, "team-data-dir.tar.gz"), corpus.Extract(t, "team-replica.tar.gz")
	voter := m.startNode(voterDir, corpus.VoterAddress)
	replica := m.startNode(replicaDir, "")

	operator := m.newOperator()
	operator.expectLog("expected/team-log.jsonl")
	operator.expectRecall(want.Recall)
	operator.expectNewCall(operator.registerAgent()...)

	reader := m.newReader(replica)
	reader.awaitLog()
	check.Equal(t, listIDs(t, reader.readLog()), listIDs(t, operator.readLog()))

	// The next run of the backup adds to what 0.1.0 wrote.
	backup := corpus.Extract(t, "team-backup.tar.gz")
	operator.run("ledger", "backup", "--out", backup)
	operator.run("ledger", "audit", "--backup", backup)

	replica.stop()
	voter.stop()
	expectGrown(t, voterDir, want.Ledger)
	expectGrown(t, replicaDir, want.Ledger)
}

// The login is from before the recovery, so it must also follow the region to its new keys.
func TestRecoveredVoter_ContinuesLedger(t *testing.T) {
	m := newMachine(t)
	if m == nil {
		return
	}

	reports := corpus.ReadReports(t)
	dataDir := corpus.Extract(t, "recovered-data-dir.tar.gz")
	voter := m.startNode(dataDir, corpus.VoterAddress)
	m.newReader(voter).awaitLog()

	operator := m.newOperator()
	operator.run("login", "--node", voter.Address)
	operator.expectLog("expected/recovered-log.jsonl")
	operator.expectRecall(reports.Team.Recall)
	operator.expectNewCall(operator.registerAgent()...)

	voter.stop()
	expectGrown(t, dataDir, reports.Recovered.Ledger)
}

// The corpus has an operator's key only for the team. [TestBackups_RestoreToSameState] covers all backups.
func TestBackups_RecoverRegion(t *testing.T) {
	m := newMachine(t)
	if m == nil {
		return
	}

	for _, name := range []string{"team", "recovered"} {
		operator := m.newOperator()
		dataDir := filepath.Join(t.TempDir(), "restored")
		operator.run("region", "recover", "--yes", "--data-dir", dataDir,
			"--backup", corpus.Extract(t, name+"-backup.tar.gz"),
			"--federation", corpus.Path(t, name+"-federation.json"),
			"--operator-key", filepath.Join(loginDir, "acme-eu-recovery.key"))

		voter := m.startNode(dataDir, corpus.VoterAddress)
		m.newReader(voter).awaitLog()
		operator.run("login", "--node", voter.Address)
		operator.run("region", "reopen", "--yes")

		// The log's last row is the recovery itself.
		rows := slices.Collect(bytes.Lines(operator.readLog()))
		expectFields(t, slices.Concat(rows[:len(rows)-1]...), corpus.Read(t, "expected/"+name+"-log.jsonl"))

		operator.expectRecall(corpus.ReadReports(t).Team.Recall)
		operator.expectNewCall(operator.registerAgent()...)
		voter.stop()
	}
}

// registerAgent signs with the operator's encrypted key. It returns the flags that select the new agent.
func (u *user) registerAgent() []string {
	u.t.Helper()
	u.run("keygen", "--out", "agent.key")
	u.run("access", "register", "newcomer=agent.key", "--owner", "acme")
	return []string{"--key", "agent.key", "--agent-id", "newcomer"}
}

// expectNewCall checks that the region accepts a call, and adds it to its log.
func (u *user) expectNewCall(flags ...string) {
	u.t.Helper()
	before := listIDs(u.t, u.readLog())
	u.run(append([]string{"session", "step", "after-upgrade", "--command", "git status"}, flags...)...)

	after := listIDs(u.t, u.readLog())
	check.Equal(u.t, len(after), len(before)+1)
	check.Equal(u.t, after[:len(before)], before)
}

func listIDs(t *testing.T, log []byte) (ids []string) {
	t.Helper()
	for _, call := range corpus.DecodeLines[wire.Call](t, log) {
		ids = append(ids, call.ID)
	}
	return ids
}

// expectGrown checks that a stopped node's ledger still replays, and has more entries than 0.1.0 left.
func expectGrown(t *testing.T, dataDir string, frozen corpus.Ledger) {
	t.Helper()
	if got := replayDataDir(t, dataDir); got.Entries <= frozen.Entries {
		t.Errorf("the ledger has %d entries, want more than %d", got.Entries, frozen.Entries)
	}
}

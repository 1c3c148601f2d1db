package frozen_test

import (
	"encoding/hex"
	"testing"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/corpus"
)

// frozenBackup is a backup in the corpus.
type frozenBackup struct {
	archive, document, region string
	ledger                    corpus.Ledger
}

func listBackups(t *testing.T) []frozenBackup {
	t.Helper()
	want, reports := readExpected(t), corpus.ReadReports(t)
	return []frozenBackup{
		{"backup.tar.gz", "federation.json", "a", want.Ledger},
		{"pruned-backup.tar.gz", "pruned-federation.json", "a", want.PrunedLedger},
		{"team-backup.tar.gz", "team-federation.json", "eu", reports.Team.Ledger},
		{"recovered-backup.tar.gz", "recovered-federation.json", "eu", reports.Recovered.Ledger},
	}
}

// The audit does not repeat the guard's analyses, because they can change in a minor release.
func TestBackups_ReplayToSameState(t *testing.T) {
	for _, frozen := range listBackups(t) {
		t.Run(frozen.archive, func(t *testing.T) {
			report, _, err := recovery.Audit(t.Context(), t.TempDir(), audit.Config{
				Source:   backup.Dir(corpus.Extract(t, frozen.archive)),
				Document: check.Must(federation.Parse(corpus.Read(t, frozen.document))),
			})
			check.NoError(t, err)

			last := report.Attested.Checkpoint
			check.Equal(t, describeLedger(report.Entries, last.Root, last.State), frozen.ledger)
		})
	}
}

func TestBackups_RestoreToSameState(t *testing.T) {
	for _, frozen := range listBackups(t) {
		t.Run(frozen.archive, func(t *testing.T) {
			dir := createReadReplica(t, frozen)
			from := backup.Dir(corpus.Extract(t, frozen.archive))

			_, err := recovery.RestoreOrSalvage(t.Context(), dir, from, recovery.RestoreOptions{
				Progress: func(int64, int64) {},
				Damaged:  func(err error) { t.Errorf("the restore skipped a file: %v", err) },
			})
			check.NoError(t, err)
			check.Equal(t, replayDataDir(t, dir), frozen.ledger)
		})
	}
}

// createReadReplica returns an empty data directory for the region of a backup.
func createReadReplica(t *testing.T, frozen frozenBackup) string {
	t.Helper()
	dir, _, err := datadir.LockNew(t.TempDir())
	check.NoError(t, err)

	identity := datadir.Identity{
		Version: datadir.FormatVersion, Name: "restored", Region: frozen.region, Role: datadir.RoleReadReplica,
	}
	document := check.Must(federation.Parse(corpus.Read(t, frozen.document)))
	check.NoError(t, dir.SaveReadReplica(identity, document), dir.Unlock())
	return dir.Dir
}

func TestDataDirs_ReplayToSameState(t *testing.T) {
	reports := corpus.ReadReports(t)
	for _, frozen := range []struct {
		archive, dir string
		ledger       corpus.Ledger
	}{
		{"data-dir.tar.gz", "", readExpected(t).Ledger},
		{"team-data-dir.tar.gz", "", reports.Team.Ledger},
		{"team-replica.tar.gz", "", reports.Team.Ledger},
		{"recovered-data-dir.tar.gz", "", reports.Recovered.Ledger},
		{"workstation.tar.gz", "/.bizra/region", reports.Workstation.Ledger},
	} {
		t.Run(frozen.archive, func(t *testing.T) {
			check.Equal(t, replayDataDir(t, corpus.Extract(t, frozen.archive)+frozen.dir), frozen.ledger)
		})
	}
}

func replayDataDir(t *testing.T, dir string) corpus.Ledger {
	t.Helper()
	report, err := recovery.Fsck(t.Context(), dir, t.TempDir(), func(string, int64, int64) {})
	check.NoError(t, err)
	return describeLedger(report.Entries, report.Root, report.State)
}

func describeLedger(entries int64, root, state [32]byte) corpus.Ledger {
	return corpus.Ledger{Entries: entries, Root: hex.EncodeToString(root[:]), State: hex.EncodeToString(state[:])}
}

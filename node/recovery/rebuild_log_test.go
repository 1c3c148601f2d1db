package recovery

import (
	"bytes"
	"crypto/sha256"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

// crashed is a [survivor] whose state does not have its last entries, because they were not flushed.
type crashed struct {
	*survivor
	flushedDir string // a copy of the state
	flushed    int    // the number of entries in it
}

func newCrashed(t *testing.T) *crashed {
	s := newSurvivor(t, nil)
	c := &crashed{survivor: s, flushedDir: t.TempDir(), flushed: len(s.entries)}
	check.NoError(t, copyPrivate(c.flushedDir, filepath.Join(s.DataDir(), datadir.DirState)))

	check.NoError(t, s.Up(t.Context()))
	for range 5 {
		s.openSessions(t, 2)
	}
	check.Must(s.Prune(t.Context()))
	check.NoError(t, s.Down())
	s.entries, _ = readLedger(t, s.DataDir())
	return c
}

// afterPowerLoss returns a copy of the data directory in which only the Raft log has the last entries.
func (c *crashed) afterPowerLoss(t *testing.T) Config {
	cfg := c.copyDataDir(t)
	state := filepath.Join(cfg.DataDir, datadir.DirState)
	check.NoError(t, os.RemoveAll(state), copyPrivate(state, c.flushedDir))
	return cfg
}

// afterKill is [crashed.afterPowerLoss], except that the entry files have all entries.
func (c *crashed) afterKill(t *testing.T) Config {
	cfg := c.afterPowerLoss(t)
	for _, path := range check.Must(filepath.Glob(filepath.Join(c.DataDir(), datadir.DirState, "series-*"))) {
		to := filepath.Join(cfg.DataDir, datadir.DirState, filepath.Base(path))
		check.NoError(t, os.WriteFile(to, check.Must(os.ReadFile(path)), 0o600))
	}
	return cfg
}

// destroyLog makes the whole Raft log unreadable.
func destroyLog(t *testing.T, dir string) {
	t.Helper()
	check.NoError(t, os.Truncate(filepath.Join(dir, datadir.DirRaft, "wal", "wal-meta.db"), 100))
}

// damageCommand damages the Raft entry that has produced a ledger entry.
func (s *survivor) damageCommand(t *testing.T, dir string, index int) {
	t.Helper()
	proof := check.Must(entry.Parse(s.entries[index])).Envelope.Canonical()
	flipBitIn(t, filepath.Join(dir, datadir.DirRaft, "wal", "*.wal"), proof)
}

// The region uses the indexes of the lost entries again, so their attachments must not stay.
func TestRepair_RemovesTextsOfUnreadRaftEntries(t *testing.T) {
	check.E2E(t)

	c := newCrashed(t)
	cfg := c.afterPowerLoss(t)
	first := len(c.entries) - 6
	c.damageCommand(t, cfg.DataDir, first)

	report := check.Must(runRecovery(t.Context(), cfg))
	if report.UnreadLogEntries == 0 || len(report.KeptTexts) == 0 {
		t.Errorf("the report is %+v, want unread entries and kept texts", report)
	}
	maps.DeleteFunc(c.texts, func(index int64, _ string) bool { return index >= int64(first) })
	check.Equal(t, c.requireEntries(t, cfg.DataDir, first), c.texts)
}

func TestRepair_ReplaysUnflushedEntries(t *testing.T) {
	check.E2E(t)

	c := newCrashed(t)
	t.Run("one damaged Raft entry on a workstation", func(t *testing.T) {
		cfg := Config{DataDir: c.afterKill(t).DataDir}
		c.damageCommand(t, cfg.DataDir, len(c.entries)-6)

		check.Must(runRecovery(t.Context(), cfg))
		check.Equal(t, c.requireEntries(t, cfg.DataDir, len(c.entries)), c.texts)
	})

	t.Run("no Raft log and no backup", func(t *testing.T) {
		cfg := c.afterKill(t)
		cfg.Backup = ""
		destroyLog(t, cfg.DataDir)

		report := check.Must(runRecovery(t.Context(), cfg))
		check.Equal(t, report.Loss, &Loss{First: int64(len(c.entries))})
		check.Equal(t, c.requireEntries(t, cfg.DataDir, len(c.entries)), c.texts)
		wantRecoveredOnce(t, cfg.DataDir)
	})

	t.Run("the same entry damaged in both", func(t *testing.T) {
		cfg := c.afterKill(t)
		c.damageCommand(t, cfg.DataDir, c.flushed)
		damageEntry(t, cfg.DataDir, c.entries[c.flushed])
		path := check.Must(filepath.Glob(filepath.Join(cfg.DataDir, datadir.DirState, "series-45-values*")))[0]
		damaged := map[[32]byte]string{sha256.Sum256(check.Must(os.ReadFile(path))): path}

		report := check.Must(runRecovery(t.Context(), cfg))
		requireKept(t, damaged, report.DamagedFiles)
	})
}

func TestRepair_RefusesWorkstationWithoutLogAndMarks(t *testing.T) {
	check.E2E(t)

	dir := newCrashed(t).afterPowerLoss(t).DataDir
	destroyLog(t, dir)
	check.NoError(t, os.Remove(filepath.Join(dir, datadir.DirRaft, "marks")))

	_, err := runRecovery(t.Context(), Config{DataDir: dir})
	wantError(t, "the repair of a workstation", err, "may have destroyed entries")
}

func TestRepair_RepeatsAfterCrashBeforeLogIsReplaced(t *testing.T) {
	check.E2E(t)

	s := newSurvivor(t, nil)
	cfg := Config{DataDir: s.copyDataDir(t).DataDir}
	destroyLog(t, cfg.DataDir)
	raftDir, damaged := filepath.Join(cfg.DataDir, datadir.DirRaft), t.TempDir()
	check.NoError(t, copyPrivate(damaged, raftDir))

	check.Must(runRecovery(t.Context(), cfg))
	check.NoError(t, os.RemoveAll(raftDir), copyPrivate(raftDir, damaged))

	check.Must(runRecovery(t.Context(), cfg))
	s.requireEntries(t, cfg.DataDir, len(s.entries))
}

// A text is synced with its Raft entry, and reaches the attachment store later.
func TestRepair_KeepsStagedTextsOfDamagedRaftEntry(t *testing.T) {
	check.E2E(t)

	s := newSurvivor(t, nil)
	synced := s.copyDataDir(t).DataDir
	check.NoError(t, s.Up(t.Context()))
	s.openSessions(t, 2)
	check.Must(s.Prune(t.Context()))
	check.NoError(t, s.Down())
	s.entries, _ = readLedger(t, s.DataDir())
	last := len(s.entries) - 1

	cfg := s.copyDataDir(t)
	for _, file := range check.Must(os.ReadDir(region.AttachmentDir(cfg.DataDir))) {
		if file.IsDir() {
			continue
		}
		path := filepath.Join(region.AttachmentDir(cfg.DataDir), file.Name())
		check.NoError(t, os.Remove(path))
		if content, err := os.ReadFile(filepath.Join(region.AttachmentDir(synced), file.Name())); err == nil {
			check.NoError(t, os.WriteFile(path, content, 0o600))
		}
	}
	s.damageCommand(t, cfg.DataDir, last)

	report := check.Must(runRecovery(t.Context(), cfg))
	kept := check.Must(os.ReadFile(filepath.Join(region.AttachmentDir(report.DamagedFiles), "staged")))
	check.Equal(t, bytes.Contains(kept, []byte(s.texts[int64(last)])), true)
}

// Nothing shows whether the Raft log had entries beyond the entry files.
func TestRepair_ReportsPossibleLossWithoutStateAndLog(t *testing.T) {
	check.E2E(t)

	c := newCrashed(t)
	cfg := c.afterPowerLoss(t)
	destroyLog(t, cfg.DataDir)
	damageEntry(t, cfg.DataDir, c.entries[10])

	workstation := cfg
	workstation.Operator = nil
	_, err := runRecovery(t.Context(), workstation)
	wantError(t, "the repair of a workstation", err, "may have destroyed entries")

	report := check.Must(runRecovery(t.Context(), cfg))
	check.Equal(t, report.Loss, &Loss{First: int64(c.flushed)})
	c.requireEntries(t, cfg.DataDir, c.flushed)
	wantRecoveredOnce(t, cfg.DataDir)
}

func TestRepair_ReleasesStagedTexts(t *testing.T) {
	check.E2E(t)

	c := newCrashed(t)
	cfg := c.afterPowerLoss(t)
	c.damageCommand(t, cfg.DataDir, c.flushed)

	check.Must(runRecovery(t.Context(), cfg))
	lost := c.texts[int64(len(c.entries)-1)]
	for _, path := range contentDigests(t, region.AttachmentDir(cfg.DataDir)) {
		if bytes.Contains(check.Must(os.ReadFile(path)), []byte(lost)) {
			t.Errorf("%s has the text of a lost entry", path)
		}
	}
}

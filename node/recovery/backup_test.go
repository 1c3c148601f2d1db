package recovery

import (
	"bytes"
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
)

func TestAudit_ReportsUnusableDirectory(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	check.NoError(t, os.WriteFile(file, nil, 0o600))

	_, _, err := Audit(t.Context(), file, audit.Config{})
	wantError(t, "--progress-dir", err, "open audit directory")
	_, err = CallAudit{Scratch: file}.Run(t.Context())
	check.ErrorIs(t, err, syscall.ENOTDIR)

	t.Setenv("TMPDIR", file)
	_, _, err = Audit(t.Context(), "", audit.Config{})
	check.ErrorIs(t, err, syscall.ENOTDIR)
}

// The voter has pruned and has no archive, so only a snapshot can begin a replay.
func TestAudit_RequiresIntactBaseOfPrunedLedger(t *testing.T) {
	check.E2E(t)

	voter, archive := newPrunedVoter(t)
	check.NoError(t, os.RemoveAll(string(archive)), voter.Up(t.Context()))
	source := check.Must(client.New(client.Config{URLs: []string{voter.URL}}))
	defer source.Close()
	_, err := backup.Run(t.Context(), backup.Config{Source: source, Dir: archive, AllowPartial: true})
	check.NoError(t, err, voter.Down())

	options := RestoreOptions{Progress: func(int64, int64) {}, Damaged: func(error) {}}
	restore := func(from backup.Dir, prepare func(storeDir string)) error {
		dir := t.TempDir()
		check.NoError(t, setup.NewReadReplica(voter.Document, voter.Operator.Public(), dir))
		prepare(filepath.Join(dir, datadir.DirRestoring))
		_, err := Restore(t.Context(), dir, Backup{Dir: from, Source: from, RestoreOptions: options})
		if _, statErr := os.Stat(filepath.Join(dir, datadir.DirFollow)); (statErr == nil) != (err == nil) {
			t.Errorf("the restore gives %v, and its state %v; want a state only after a success", err, statErr)
		}
		return err
	}

	for name, damage := range map[string]func(dir backup.Dir) error{
		"no checkpoint":      func(dir backup.Dir) error { return os.Remove(filepath.Join(string(dir), "checkpoint")) },
		"damaged checkpoint": func(dir backup.Dir) error { return os.Truncate(filepath.Join(string(dir), "checkpoint"), 5) },
		"no entries":         func(dir backup.Dir) error { return os.RemoveAll(filepath.Join(string(dir), "tile", "entries")) },
		"damaged snapshots": func(dir backup.Dir) error {
			truncateSnapshots(t, dir.Snapshots())
			truncateSnapshots(t, dir.BaseSnapshots())
			return nil
		},
	} {
		damaged := backup.Dir(t.TempDir())
		check.NoError(t, copyPrivate(string(damaged), string(archive)), damage(damaged))
		_, _, auditErr := Audit(t.Context(), "", audit.Config{Source: damaged})
		if restoreErr := restore(damaged, func(string) {}); auditErr == nil || restoreErr == nil {
			t.Errorf("%s: the audit gives %v and the restore %v, want two errors", name, auditErr, restoreErr)
		}
	}

	// An import has ended among the snapshot's records. An audit refuses its store, and a restore begins again.
	halfImport := func(dir string) {
		check.NoError(t, withStore(osEnv{}, dir, func(st store.Store) error {
			return st.Commit([]store.Write{{Key: []byte("\xffrecord"), Value: []byte("x")}})
		}))
	}
	progressDir := t.TempDir()
	halfImport(progressDir)
	_, _, err = Audit(t.Context(), progressDir, audit.Config{Source: archive})
	check.ErrorIs(t, err, errHalfImported)
	check.NoError(t, restore(archive, halfImport))

	check.NoError(t, os.RemoveAll(snapshot.PathOf(filepath.Join(voter.DataDir(), datadir.DirState))))
	_, err = CallAudit{DataDir: voter.DataDir()}.Run(t.Context())
	wantError(t, "the audit of a disk without snapshots", err, "audit a backup instead")
	_, err = Fsck(t.Context(), voter.DataDir(), filepath.Join(t.TempDir(), "missing"), nil)
	check.ErrorIs(t, err, os.ErrNotExist)
}

func truncateSnapshots(t *testing.T, dir *snapshot.Dir) {
	for _, info := range check.Must(dir.List()) {
		file := check.Must(dir.Open(info.Size))
		check.NoError(t, file.Close(), os.Truncate(file.Name(), 2000))
	}
}

// The second audit replays none of the entries.
func TestAudit_ResumedFindsChangedEntry(t *testing.T) {
	check.E2E(t)

	_, archive := newPrunedVoter(t)
	progressDir := t.TempDir()
	_, _, err := Audit(t.Context(), progressDir, audit.Config{Source: archive})
	check.NoError(t, err)

	path := filepath.Join(string(archive), "tile", "entries", "000")
	tile := check.Must(io.ReadAll(check.Must(gzip.NewReader(bytes.NewReader(check.Must(os.ReadFile(path)))))))
	at := bytes.LastIndex(tile, []byte(`"agent_id":"`)) + len(`"agent_id":"`)
	tile[at]++
	check.NoError(t, os.WriteFile(path, backup.Compress(tile), 0o600))

	_, _, err = Audit(t.Context(), progressDir, audit.Config{Source: archive})
	if !isDamage(err) {
		t.Errorf("got %v, want that the backup is damaged", err)
	}
}

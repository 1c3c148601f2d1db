package recovery

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/histories"
)

// newPrunedVoter returns a stopped voter that has pruned one tile, and its archive with two snapshots.
func newPrunedVoter(t *testing.T) (*nodetest.Node, backup.Dir) {
	archive := backup.Dir(t.TempDir())
	n, err := nodetest.StartWith(t.Context(), nodetest.Options{DaysAgo: 6, Configure: func(cfg *node.Config) {
		cfg.Keep = 2
		cfg.Archive = string(archive)
	}}, fsmtest.ShortHistory)
	check.NoError(t, err)
	t.Cleanup(func() { check.NoError(t, n.Stop()) })

	source, err := client.New(client.Config{URLs: []string{n.URL}})
	check.NoError(t, err)
	defer source.Close()

	for _, sessions := range []int{ledger.TileWidth, 2, 2, 2, 2} {
		_, err := n.PassDay(t.Context(), sessions)
		check.NoError(t, err)
		_, err = backup.Run(t.Context(), backup.Config{Source: source, Dir: archive})
		check.NoError(t, err)
	}
	check.NoError(t, n.Down())
	return n, archive
}

func mustFsck(t *testing.T, dir string) FsckReport {
	t.Helper()
	report, err := Fsck(t.Context(), dir, t.TempDir(), func(string, int64, int64) {})
	check.NoError(t, err)
	return report
}

// recoverAndRun continues the region from a data directory, until its node is ready.
func recoverAndRun(t *testing.T, dir string, operator pci.Signer) {
	t.Helper()
	recovery, err := Open(t.Context(), Config{DataDir: dir, Operator: operator})
	check.NoError(t, err)
	check.NoError(t, recovery.Commit(t.Context()), recovery.Close())

	n, err := node.Start(t.Context(), node.Config{DataDir: dir})
	check.NoError(t, err)
	check.NoError(t, node.AwaitReady(t.Context(), n), n.Close())
	mustFsck(t, dir)
}

func TestRestore_RecoversPrunedRegion(t *testing.T) {
	check.E2E(t)

	voter, archive := newPrunedVoter(t)
	want := mustFsck(t, voter.DataDir())
	if want.From <= ledger.TileWidth || want.From >= want.Entries {
		t.Fatalf("the check began at entry %d of %d, want the older snapshot", want.From, want.Entries)
	}

	newDataDir := func() string {
		dir := filepath.Join(t.TempDir(), "a-2")
		check.NoError(t, setup.NewReadReplica(voter.Document, voter.Operator.Public(), dir))
		return dir
	}
	quiet := RestoreOptions{Progress: func(int64, int64) {}, Damaged: func(error) {}}
	restore := func(dir string, wantFrom int64, wantDamaged int) {
		t.Helper()
		damaged := 0
		counting := quiet
		counting.Damaged = func(error) { damaged++ }
		report, err := RestoreOrSalvage(t.Context(), dir, archive, counting)
		check.NoError(t, err)
		if (report.First == ledger.TileWidth) != (wantFrom > 0) {
			t.Errorf("restored from entry %d: the first entry is %d, want a tile left out only with a snapshot",
				wantFrom, report.First)
		}
		isOtherStart := wantFrom > 0 && report.Resumed != wantFrom
		if state := mustFsck(t, dir).State; isOtherStart || damaged != wantDamaged || state != want.State {
			t.Fatalf("restored state %x from entry %d, with %d damaged files; want %x, %d and %d",
				state, report.Resumed, damaged, want.State, wantFrom, wantDamaged)
		}
	}

	// An interrupted restore continues.
	dir := newDataDir()
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	_, err := RestoreOrSalvage(ctx, dir, archive, RestoreOptions{Progress: func(int64, int64) { interrupt() }})
	check.ErrorIs(t, err, context.Canceled)
	restore(dir, 0, 0)
	if got := mustFsck(t, dir); got.From != 0 {
		t.Errorf("the restored ledger begins at entry %d, want every entry", got.From)
	}
	recoverAndRun(t, dir, voter.Operator)

	foreign := fsmtest.NewSeeded("foreign", 1, 1).Document
	_, err = RestoreOrSalvage(t.Context(), newDataDir(), archive, quiet, foreign)
	if err == nil {
		t.Error("restored a backup that the trusted document does not vouch for")
	}

	_, err = Open(t.Context(), Config{
		DataDir: newDataDir(), Backup: archive, Trusted: foreign, Operator: voter.Operator,
		Notef: func(format string, args ...any) {
			t.Errorf("another federation's backup counts as damaged: "+format, args...)
		},
	})
	if err == nil {
		t.Error("recovered from another federation's backup")
	}

	newer := *voter.Document
	newer.Version++
	intact := quiet
	intact.Damaged = func(err error) { t.Errorf("an old backup counts as damaged: %v", err) }
	_, err = RestoreOrSalvage(t.Context(), newDataDir(), archive, intact, &newer)
	if err == nil || !strings.Contains(err.Error(), "use a newer backup") {
		t.Errorf("a backup from before the trusted document: got %v, want advice", err)
	}

	// If old entries are damaged, the latest intact snapshot serves.
	check.NoError(t, os.Truncate(filepath.Join(string(archive), "tile", "entries", "000"), 100))
	restore(newDataDir(), want.Entries, 1)

	// That can be interrupted too.
	dir = newDataDir()
	ctx, interrupt = context.WithCancel(t.Context())
	defer interrupt()
	_, err = Restore(ctx, dir, Backup{
		Dir: archive, Source: archive, FromSnapshot: true,
		RestoreOptions: RestoreOptions{Progress: func(int64, int64) { interrupt() }},
	})
	check.ErrorIs(t, err, context.Canceled)
	check.Must(RestoreOrSalvage(t.Context(), dir, archive, quiet))

	file := check.Must(archive.Snapshots().Open(want.Entries))
	check.NoError(t, os.Truncate(file.Name(), 2000), file.Close())
	restore(newDataDir(), want.From, 1)
}

func TestRestore_AcceptsBackupStartingAtSnapshot(t *testing.T) {
	check.E2E(t)

	voter, archive := newPrunedVoter(t)
	check.NoError(t, os.RemoveAll(string(archive)), voter.Up(t.Context()))
	source, err := client.New(client.Config{URLs: []string{voter.URL}})
	check.NoError(t, err)
	defer source.Close()

	made, err := backup.Run(t.Context(), backup.Config{Source: source, Dir: archive, AllowPartial: true})
	check.NoError(t, err, voter.Down())
	want := mustFsck(t, voter.DataDir())

	cfg := audit.Config{Source: archive, Document: voter.Document}
	progressDir := t.TempDir()
	for range 2 {
		report, contents, err := Audit(t.Context(), progressDir, cfg)
		check.NoError(t, err)
		if report.Entries != made.Entries || contents.First != ledger.TileWidth || contents.ReplayedFrom != want.From {
			t.Fatalf("the audit reports %+v and %+v, want %d entries, replayed from %d on",
				report, contents, made.Entries, want.From)
		}
	}

	cfg.Document = fsmtest.NewSeeded("foreign", 1, 1).Document
	if _, _, err := Audit(t.Context(), "", cfg); err == nil {
		t.Error("the audit accepts a backup that the trusted document does not vouch for")
	}

	dir := filepath.Join(t.TempDir(), "a-2")
	check.NoError(t, setup.NewReadReplica(voter.Document, voter.Operator.Public(), dir))
	options := RestoreOptions{Progress: func(int64, int64) {}, Damaged: func(err error) { t.Error(err) }}
	check.Must(RestoreOrSalvage(t.Context(), dir, archive, options))
	check.Equal(t, mustFsck(t, dir).State, want.State)

	// Without start.json, the tiles show where the backup begins.
	start := filepath.Join(string(archive), "start.json")
	for i, damage := range []func() error{
		func() error { return os.Truncate(start, 5) },
		func() error { return os.Remove(start) },
	} {
		dir := filepath.Join(t.TempDir(), "a-2")
		check.NoError(t, damage(), setup.NewReadReplica(voter.Document, voter.Operator.Public(), dir))
		options := RestoreOptions{Progress: func(int64, int64) {}, Damaged: func(error) {}}
		_, err := RestoreOrSalvage(t.Context(), dir, archive, options)
		check.NoError(t, err)
		if got := mustFsck(t, dir).State; got != want.State {
			t.Errorf("a restore after damage %d to start.json has the state %x, want %x", i, got, want.State)
		}
	}
}

// The data directory has the last document of each history, so only the other trusted document exposes a forgery.
func TestRestore_RejectsForgedHistories(t *testing.T) {
	for _, c := range histories.Table(t) {
		dir := filepath.Join(t.TempDir(), "a-2")
		check.NoError(t, setup.NewReadReplica(c.Last, c.Last.Regions[0].Operators[0], dir))

		_, err := Restore(t.Context(), dir, Backup{Dir: backup.Dir(t.TempDir()), Source: c}, c.Trusted)
		if c.Valid() && err != nil || !c.Valid() && !errors.Is(err, audit.ErrInvalid) {
			t.Errorf("%s: got %v, want it valid: %t", c.Name, err, c.Valid())
		}
		if _, err := os.Stat(filepath.Join(dir, datadir.DirFollow)); (err == nil) != c.Valid() {
			t.Errorf("%s: the restored state: %v, want it to exist: %t", c.Name, err, c.Valid())
		}
	}
}

func TestRestore_RefusesUnsuitableDataDir(t *testing.T) {
	from := backup.Dir(t.TempDir())
	followed := newUnjoinedDataDir(t)
	check.NoError(t, os.Mkdir(filepath.Join(followed, datadir.DirFollow), 0o700))

	for dir, says := range map[string]string{
		t.TempDir():                          datadir.ErrNotDataDir.Error(),
		fsmtest.New(1, 1).DataDir(t, "a", 0): "could vote twice",
		followed:                             "already contains a ledger",
	} {
		_, err := Restore(t.Context(), dir, Backup{Dir: from, Source: from})
		wantError(t, "restore", err, says)
		_, err = os.Stat(filepath.Join(dir, datadir.DirRestoring))
		check.ErrorIs(t, err, os.ErrNotExist)
	}
}

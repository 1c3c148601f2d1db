package snapshot

import (
	"bytes"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store/storetest"
	"github.com/bizra/bizra/test/kit/check"
)

// TestSnapshot_ReportsStoreFaults fails each store operation of an export, an import, a pruning and a check.
func TestSnapshot_ReportsStoreFaults(t *testing.T) {
	check.E2E(t)
	o := newOriginWithHistory(t)
	older, file := o.certify()[0], o.snapshotFile()

	var faults storetest.Faults
	st := faults.Wrap(o.st)
	m := check.Must(fsm.Open(st, o.cfg))
	retry := func(op func() error) {
		t.Helper()
		before := faults.Count()
		check.NoError(t, faults.Retry(t, op))
		if faults.Count() == before {
			t.Error("no fault was injected")
		}
	}

	dir := NewDir(t.TempDir())
	for range 2 { // the second time, there is a file to compare with the ledger
		retry(func() error { _, err := dir.Update(t.Context(), m); return err })
	}
	if written := check.Must(os.ReadFile(filepath.Join(dir.path, fileName(o.Size())))); !bytes.Equal(written, file) {
		t.Error("the snapshot that was written after faults differs")
	}

	imported := newStore()
	retry(func() error {
		imported = newStore()
		return dir.Import(t.Context(), o.Size(), faults.Wrap(imported), o.cfg, ledger.View{Reader: st}, ignoreProgress)
	})
	o.requireEqual(imported)

	retry(func() error { return m.Prune(t.Context(), older.First()) })
	if first := check.Must(o.ledgerView().First()); first != older.First() {
		t.Errorf("pruned up to entry %d, want %d", first, older.First())
	}

	retry(func() error { return fsm.Check(t.Context(), st, o.cfg, ignoreProgress) })
	retry(func() error { return o.dir.importOldest(t.Context(), st, newStore(), o.cfg, ignoreProgress) })
}

func TestDir_ReportsUnusablePath(t *testing.T) {
	o := newOrigin(t)
	o.certify()
	file := o.snapshotFile()

	dir := NewDir(filepath.Join(o.dir.path, fileName(o.Size()))) // a file
	_, err := dir.Update(t.Context(), o)
	check.ErrorIs(t, err, syscall.ENOTDIR)
	_, err = dir.Add(bytes.NewReader(file))
	check.ErrorIs(t, err, syscall.ENOTDIR)
	check.ErrorIs(t, dir.Import(t.Context(), 1, newStore(), o.cfg, o.ledgerView(), ignoreProgress), syscall.ENOTDIR)

	check.NoError(t, os.Mkdir(filepath.Join(o.dir.path, tempFileName), 0o700))
	_, err = o.dir.Add(bytes.NewReader(file))
	check.ErrorIs(t, err, syscall.EISDIR)
}

func TestImport_RefusesStoreWithRecords(t *testing.T) {
	o := newOrigin(t)
	o.certify()
	before := storetest.Records(t, o.st, nil, nil)
	err := o.importInto(o.st, o.cfg, o.snapshotFile())
	if err == nil || !strings.Contains(err.Error(), "the store is not empty") {
		t.Errorf("got %v, want a refusal", err)
	}
	if !reflect.DeepEqual(storetest.Records(t, o.st, nil, nil), before) {
		t.Error("the import changed the store")
	}
}

package pebblestore_test

import (
	"errors"
	"io"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/test/kit/check"
)

var errDisk = errors.New("the disk is gone")

// TestStore_FailsOnDiskError breaks the disk under a store in each way. The store must report that once and refuse further commits.
// With a working disk, it must open again with everything that was synced.
func TestStore_FailsOnDiskError(t *testing.T) {
	written := func(suffix string) func(errorfs.Op) bool {
		return func(op errorfs.Op) bool {
			return strings.Contains(op.Path, suffix) && op.Kind.ReadOrWrite() == errorfs.OpIsWrite
		}
	}
	for _, test := range []struct {
		name   string
		breaks func(errorfs.Op) bool
	}{
		{"series cannot be written", func(op errorfs.Op) bool {
			return strings.Contains(op.Path, "series-") && op.Kind == errorfs.OpFileWriteAt
		}},
		{"series cannot be synced", func(op errorfs.Op) bool {
			return strings.Contains(op.Path, "series-") && op.Kind == errorfs.OpFileSyncData
		}},
		{"segment cannot be made", func(op errorfs.Op) bool {
			return strings.Contains(op.Path, "series-") && op.Kind == errorfs.OpOpen
		}},
		{"table cannot be written", written(".sst")},
		{"manifest cannot be written", written("MANIFEST")},
		{"nothing can be written", written("")},
	} {
		t.Run(test.name, func(t *testing.T) { testFailure(t, test.breaks) })
	}
}

func testFailure(t *testing.T, breaks func(errorfs.Op) bool) {
	mem := newCrashableMem()
	var broken, fatalCalls atomic.Int64
	var fatalErr atomic.Pointer[error]
	fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if broken.Load() > 0 && breaks(op) {
			return errDisk
		}
		return nil
	}))

	o := newOptions(fs)
	o.OnFatal = func(err error) {
		fatalCalls.Add(1)
		fatalErr.Store(&err)
	}
	st, err := pebblestore.Open("/data/state", o)
	if err != nil {
		t.Fatal(err)
	}

	w := &workload{store: st}
	for range 10 {
		if err := w.commit(); err != nil {
			t.Fatal(err)
		}
	}

	if err := w.sync(); err != nil {
		t.Fatal(err)
	}

	broken.Store(1)
	for deadline := time.Now().Add(check.Patience); st.Err() == nil; {
		if time.Now().After(deadline) {
			t.Fatal("the store does not notice that its disk is gone")
		}
		if w.commit() == nil && w.committed%40 == 0 {
			_ = w.sync() // the loop checks whether the store has failed
		}
	}

	for _, call := range []func() error{
		w.commit, w.sync,
		func() error { _, err := st.Get([]byte("last")); return err },
		func() error { return st.Scan(nil, nil, nil) },
		func() error { _, err := st.Snapshot(); return err },
		func() error { return st.Checkpoint("/data/checkpoint") },
		st.Err,
		st.Close,
	} {
		if err := call(); !errors.Is(err, pebblestore.ErrFailed) || !strings.Contains(err.Error(), errDisk.Error()) {
			t.Fatalf("after the failure: %v, want %v because %v", err, pebblestore.ErrFailed, errDisk)
		}
	}

	if err := st.Close(); !errors.Is(err, store.ErrClosed) {
		t.Fatalf("closing again: %v", err)
	}
	if fatalCalls.Load() != 1 || !errors.Is(*fatalErr.Load(), pebblestore.ErrFailed) {
		t.Fatalf("OnFatal was called %d times", fatalCalls.Load())
	}

	last, err := reopenAndVerify(mem.CrashClone(vfs.CrashCloneCfg{}), "/data/state")
	if err != nil || last < w.synced || last > w.committed+1 {
		t.Fatalf("on a sound disk it holds %d batches, %v; %d were synced, %d committed",
			last, err, w.synced, w.committed)
	}
}

// TestStore_FailsOnCorruptTable flips bits in a table on disk. A read of the damaged part must fail, and the store with it.
func TestStore_FailsOnCorruptTable(t *testing.T) {
	fs := vfs.NewMem()
	st, err := openStore(fs, "/state")
	if err != nil {
		t.Fatal(err)
	}

	w := &workload{store: st}
	for range 60 {
		if err := w.commit(); err != nil {
			t.Fatal(err)
		}
	}

	if err := st.Close(); err != nil {
		t.Fatal(err)
	}

	corruptTables(t, fs)
	var fatalCalls atomic.Int64
	o := newOptions(fs)
	o.OnFatal = func(error) { fatalCalls.Add(1) }
	broken, err := pebblestore.Open("/state", o)
	if err == nil {
		_, err = verifyWorkload(broken)
		if err == nil || !errors.Is(broken.Err(), pebblestore.ErrFailed) {
			t.Fatalf("reading a corrupt table: %v; the store says %v", err, broken.Err())
		}
		if err := broken.Close(); !errors.Is(err, pebblestore.ErrFailed) {
			t.Fatalf("closing: %v", err)
		}
	}

	if fatalCalls.Load() != 1 {
		t.Fatalf("OnFatal was called %d times", fatalCalls.Load())
	}
}

func corruptTables(t *testing.T, fs *vfs.MemFS) {
	t.Helper()
	names, err := fs.List("/state")
	if err != nil {
		t.Fatal(err)
	}

	flipped := 0
	for _, name := range names {
		if !strings.HasSuffix(name, ".sst") {
			continue
		}

		f, err := fs.OpenReadWrite("/state/"+name, vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}

		b, err := io.ReadAll(f)
		if err != nil {
			t.Fatal(err)
		}

		for i := 8; i < len(b)/2; i += 64 {
			b[i] ^= 0x10
		}

		if _, err := f.WriteAt(b, 0); err != nil {
			t.Fatal(err)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}

		flipped++
	}

	if flipped == 0 {
		t.Fatal("there is no table to corrupt")
	}
}

// TestStore_ReportsEachFileError fails each operation on the store's own files and directories in turn, while a store
// is created, and while another is opened, read and copied. Nothing may be lost.
func TestStore_ReportsEachFileError(t *testing.T) {
	check.E2E(t)
	const batches = 8
	populated := newCrashableMem()
	st := check.Must(pebblestore.Open("/data/state", newOptions(populated)))
	for w := (&workload{store: st}); w.committed < batches; {
		check.NoError(t, w.commit())
	}
	check.NoError(t, st.Tidy(t.Context()), st.Close())

	for dir, want := range map[string]uint64{"/new/state": 0, "/data/state": batches} {
		for k := int64(1); ; k++ {
			mem := populated.CrashClone(vfs.CrashCloneCfg{})
			var operations atomic.Int64
			var failed errorfs.Op
			err := readAndCopy(errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if isOwnOperation() && operations.Add(1) == k {
					failed = op
					return errDisk
				}
				return nil
			})), dir)

			if operations.Load() < k {
				if err != nil || k == 1 {
					t.Errorf("%s: after %d faults: %v", dir, k-1, err)
				}
				break
			}

			// A file that cannot be linked is copied.
			if failed.Kind != errorfs.OpLink && (err == nil || !strings.Contains(err.Error(), errDisk.Error())) {
				t.Errorf("%s: %+v failed: got %v, want that error", dir, failed, err)
			}
			if last, err := reopenAndVerify(mem, dir); err != nil || last != want {
				t.Errorf("%s: after %+v failed, the store has %d batches, %v; want %d", dir, failed, last, err, want)
			}
		}
	}
}

// readAndCopy opens a store, reads all of it, and writes a checkpoint.
func readAndCopy(fs vfs.FS, dir string) error {
	st, err := openStore(fs, dir)
	if err != nil {
		return err
	}
	_, err = verifyWorkload(st)
	return errors.Join(err, st.Checkpoint("/data/copy"), st.Close())
}

// isOwnOperation reports whether a file operation comes from [readAndCopy], and not by way of Pebble. Their order is
// the same in each run.
func isOwnOperation() bool {
	stack := string(debug.Stack())
	return strings.Contains(stack, ".readAndCopy(") && !strings.Contains(stack, "cockroachdb/pebble/v2.")
}

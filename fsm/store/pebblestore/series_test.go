package pebblestore_test

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/fsm/store/storetest"
)

// made creates a store with some batches and segments of 10,000 bytes. It returns the directory.
func made(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "state")
	st, err := pebblestore.Open(dir, options(vfs.Default))
	if err != nil {
		t.Fatal(err)
	}

	w := &workload{store: st}
	for range 12 {
		if err := w.commit(); err != nil {
			t.Fatal(err)
		}
	}

	if err := errors.Join(st.Tidy(t.Context()), st.Close()); err != nil {
		t.Fatal(err)
	}
	return dir
}

// TestDamageIsNamed damages one file of a series at a time. Opening or reading the store must return an error that
// names the file.
func TestDamageIsNamed(t *testing.T) {
	const values, packed = "series-50-values.*0", "series-50-values.*20000.packed"
	const index, numbers = "series-50-index.*", "series-51-values.*"
	flip := func(at int) func([]byte) []byte { return func(b []byte) []byte { b[at] ^= 1; return b } }
	cut := func(b []byte) []byte { return b[:len(b)-1] }
	missing := func([]byte) []byte { return nil }
	for _, test := range []struct {
		name, file string
		change     func([]byte) []byte
	}{
		{"bit of a value", values, flip(700)},
		{"bit at the end of a segment", values, flip(9999)},
		{"bit of a short value", numbers, flip(1)},
		{"bit of a checksum", numbers, flip(5)},
		{"bit of the index", index, flip(17)},
		{"length in the index", index, flip(24)},
		{"zeros", values, func(b []byte) []byte { clear(b[5000:6000]); return b }},
		{"segment cut short", values, cut},
		{"last segment cut short", numbers, cut},
		{"index cut short", index, cut},
		{"segment missing", values, missing},
		{"size of frames", packed, flip(0)},
		{"offset of a frame", packed, flip(5)},
		{"bit of a frame", packed, flip(30)},
		{"packed segment cut short", packed, cut},
		{"packed segment missing", packed, missing},
		{"index missing", index, missing},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := made(t)
			path := files(t, dir, test.file)[0]
			b, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if b = test.change(b); b == nil {
				err = os.Remove(path)
				path, _, _ = strings.Cut(path, ".000") // only its name said where it ends
			} else {
				err = os.WriteFile(path, b, 0o600)
			}

			if err != nil {
				t.Fatal(err)
			}

			st, err := open(vfs.Default, dir)
			if err == nil {
				_, err = survived(st)
				if again := st.Close(); !errors.Is(again, pebblestore.ErrFailed) {
					t.Errorf("closing the damaged store: %v", again)
				}
			}

			if !errors.Is(err, pebblestore.ErrDamaged) || !strings.Contains(err.Error(), path) {
				t.Fatalf("error is %v, want %v and %s", err, pebblestore.ErrDamaged, path)
			}
		})
	}
}

// TestReadOnlyAfterCrash opens a disk whose files of series are longer than Pebble knows. Nothing on the disk may
// change.
func TestReadOnlyAfterCrash(t *testing.T) {
	fs := newCrashableMem()
	st, err := open(fs, "/home/state")
	if err != nil {
		t.Fatal(err)
	}

	w := &workload{store: st}
	for range 3 {
		if err := w.commit(); err != nil {
			t.Fatal(err)
		}
	}

	if err := w.sync(); err != nil {
		t.Fatal(err)
	}
	if err := w.commit(); err != nil {
		t.Fatal(err)
	}

	o := options(errorfs.Wrap(fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 0))}), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFileClose && op.Kind != errorfs.OpLock {
			t.Errorf("a read-only store did %v on %s, want no write", op.Kind, op.Path)
		}
		return nil
	})))

	o.ReadOnly = true
	copied, err := pebblestore.Open("/home/state", o)
	if err != nil {
		t.Fatal(err)
	}
	if last, err := survived(copied); err != nil || last != w.synced {
		t.Errorf("it holds %d batches, %v, want %d", last, err, w.synced)
	}

	write := []store.Write{{Key: storetest.Series()[1].AppendKey(nil, 3), Value: number(4)}}
	for _, err := range []error{copied.Commit(write), copied.Sync(), copied.Checkpoint("/home/copy")} {
		if !errors.Is(err, pebble.ErrReadOnly) {
			t.Errorf("a change of a store that is only read: %v", err)
		}
	}

	if err := errors.Join(copied.Close(), st.Close()); err != nil {
		t.Fatal(err)
	}
}

// TestCheckpointSharesFullSegments checks that a checkpoint shares only full segments with the store.
func TestCheckpointSharesFullSegments(t *testing.T) {
	dir := made(t)
	st, err := open(vfs.Default, dir)
	if err != nil {
		t.Fatal(err)
	}

	to := filepath.Join(t.TempDir(), "checkpoint")
	if err := errors.Join(st.Checkpoint(to), st.Close()); err != nil {
		t.Fatal(err)
	}

	shared, copied := 0, 0
	for _, path := range files(t, dir, "series-*") {
		own, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}

		other, err := os.Stat(filepath.Join(to, filepath.Base(path)))
		if err != nil {
			t.Fatal(err)
		}
		if full := own.Size() == 10_000 || strings.HasSuffix(path, ".packed"); full != os.SameFile(own, other) {
			t.Errorf("%s of %d bytes: shared is %v", path, own.Size(), os.SameFile(own, other))
		}
		if os.SameFile(own, other) {
			shared++
		} else {
			copied++
		}
	}

	if shared < 3 || copied != 3 {
		t.Errorf("%d segments are shared, %d copied", shared, copied)
	}
}

func files(t *testing.T, dir, pattern string) []string {
	t.Helper()
	list, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil || len(list) == 0 {
		t.Fatalf("no files %s in %s, %v", pattern, dir, err)
	}
	return list
}

// countingFS counts files that are open for reading.
type countingFS struct {
	vfs.FS
	open, most atomic.Int64
}

type countedFile struct {
	vfs.File
	fs *countingFS
}

func (c *countingFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	file, err := c.FS.Open(name, opts...)
	if err != nil || !strings.Contains(name, "series-") {
		return file, err
	}
	c.most.Store(max(c.most.Load(), c.open.Add(1)))
	return countedFile{file, c}, nil
}

func (f countedFile) Close() error {
	f.fs.open.Add(-1)
	return f.File.Close()
}

// TestOpenSegmentsAreLimited reads more segments than may be open, forwards and backward.
func TestOpenSegmentsAreLimited(t *testing.T) {
	fs := &countingFS{FS: vfs.NewMem()}
	st, err := pebblestore.Open("/state", options(fs).WithSegments(100))
	if err != nil {
		t.Fatal(err)
	}

	const records = 400
	threes := storetest.Series()[1]
	var writes []store.Write
	for n := range uint64(records * 14) { // records of 7 bytes with their checksums
		writes = append(writes, store.Write{Key: threes.AppendKey(nil, n), Value: number(n)})
	}

	if err := st.Commit(writes); err != nil {
		t.Fatal(err)
	}

	for range 2 {
		slices.Reverse(writes)
		for _, w := range writes {
			if got, err := st.Get(w.Key); err != nil || string(got) != string(w.Value) {
				t.Fatalf("%x is %q, %v, want %q", w.Key, got, err, w.Value)
			}
		}
	}

	if err := st.Close(); err != nil {
		t.Fatal(err)
	}
	if fs.open.Load() != 0 || fs.most.Load() != pebblestore.SegmentsOpenMax {
		t.Errorf("%d segments were open at a time and %d are still, want %d and none",
			fs.most.Load(), fs.open.Load(), pebblestore.SegmentsOpenMax)
	}
}

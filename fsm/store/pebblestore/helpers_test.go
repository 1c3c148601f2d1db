package pebblestore_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/fsm/store/storetest"
)

// crashableMem is a disk in memory that can be cloned as after a crash. MemFS.Link takes the lock for clones twice, so
// a concurrent clone could cause a deadlock.
type crashableMem struct {
	*vfs.MemFS
	link sync.Mutex
}

func newCrashableMem() *crashableMem { return &crashableMem{MemFS: vfs.NewCrashableMem()} }

func (m *crashableMem) Link(oldname, newname string) error {
	m.link.Lock()
	defer m.link.Unlock()
	return m.MemFS.Link(oldname, newname)
}

func (m *crashableMem) CrashClone(cfg vfs.CrashCloneCfg) *vfs.MemFS {
	m.link.Lock()
	defer m.link.Unlock()
	return m.MemFS.CrashClone(cfg)
}

func discardLogger() *slog.Logger { return slog.New(slog.DiscardHandler) }

// newOptions returns options with segments that are small enough for tests to fill.
func newOptions(fs vfs.FS) pebblestore.Options {
	return pebblestore.Options{FS: fs, Logger: discardLogger(), CacheBytes: 1 << 20, Series: storetest.Series()}.WithSegments(10_000)
}

func openStore(fs vfs.FS, dir string) (store.Store, error) {
	return pebblestore.Open(dir, newOptions(fs))
}

// workload commits numbered batches. Batch n writes its number under "last", and batchWidthMax keys with values whose
// lengths follow from n. It deletes the keys of batch n−1. It also appends the same values to one series, and its
// number to another. So a store must contain exactly the result of some batch.
type workload struct {
	store     store.Store
	committed uint64
	appended  uint64 // records of the first series
	synced    uint64 // the last batch that was committed before a successful Sync
}

func (w *workload) commit() error {
	n := w.committed + 1
	writes := []store.Write{{Key: []byte("last"), Value: binary.BigEndian.AppendUint64(nil, n)}}
	grown, numbers := storetest.Series()[0], storetest.Series()[1]
	for i := range batchWidth(n) {
		writes = append(writes, store.Write{Key: batchKey(n, i), Value: batchValue(n, i)},
			store.Write{Key: grown.AppendKey(nil, w.appended+uint64(i)), Value: batchValue(n, i)})
	}

	writes = append(writes, store.Write{Key: numbers.AppendKey(nil, n-1), Value: fixedValue(n)})
	if n > 1 {
		for i := range batchWidth(n - 1) {
			writes = append(writes, store.Write{Key: batchKey(n-1, i), Delete: true})
		}
	}

	if err := w.store.Commit(writes); err != nil {
		return err
	}

	w.committed = n
	w.appended += uint64(batchWidth(n))
	return nil
}

func (w *workload) sync() error {
	if err := w.store.Sync(); err != nil {
		return err
	}
	w.synced = w.committed
	return nil
}

const batchWidthMax = 5

func batchWidth(n uint64) int { return 1 + int(n%batchWidthMax) }

// batchValue returns values that are large enough to fill segments and cause flushes during the test.
func batchValue(n uint64, i int) []byte {
	v := make([]byte, 10+(n*7919+uint64(i)*104729)%3000)
	binary.BigEndian.PutUint64(v, n)
	return v
}

// fixedValue returns a value for the series with 3-byte values.
func fixedValue(n uint64) []byte { return fmt.Appendf(nil, "%03d", n%1000) }

func batchKey(n uint64, i int) []byte { return fmt.Appendf(nil, "batch %08d key %d", n, i) }

// verifyWorkload returns the number of the last batch in r. It checks that r contains exactly the result of that batch.
func verifyWorkload(r store.Reader) (last uint64, err error) {
	got, err := r.Get([]byte("last"))
	switch {
	case errors.Is(err, store.ErrNotFound):
	case err != nil:
		return 0, err
	default:
		last = binary.BigEndian.Uint64(got)
	}

	if err := verifyWorkloadSeries(r, last); err != nil {
		return 0, err
	}

	i := 0
	err = r.Scan([]byte("batch "), []byte("batch!"), func(k, v []byte) error {
		if last == 0 || i >= batchWidth(last) || string(k) != string(batchKey(last, i)) || string(v) != string(batchValue(last, i)) {
			return fmt.Errorf("after batch %d there is key %q with %d bytes", last, k, len(v))
		}
		i++
		return nil
	})
	if want := batchWidth(last); err == nil && last > 0 && i != want {
		return 0, fmt.Errorf("after batch %d there are %d keys, want %d", last, i, want)
	}
	return last, err
}

// verifyWorkloadSeries checks that both series contain exactly what the batches up to last appended.
func verifyWorkloadSeries(r store.Reader, last uint64) (err error) {
	var want [][]byte
	for n := uint64(1); n <= last; n++ {
		for i := range batchWidth(n) {
			want = append(want, batchValue(n, i))
		}
	}

	for n := uint64(1); n <= last; n++ {
		want = append(want, fixedValue(n))
	}

	found := 0
	err = r.Scan([]byte{storetest.Series()[0].Prefix}, []byte{storetest.Series()[1].Prefix + 1}, func(k, v []byte) error {
		if found == len(want) || !bytes.Equal(v, want[found]) {
			return fmt.Errorf("after batch %d the series have %d bytes under key %x", last, len(v), k)
		}
		found++
		return nil
	})
	if err == nil && found != len(want) {
		return fmt.Errorf("after batch %d the series have %d records, want %d", last, found, len(want))
	}
	return err
}

// reopenAndVerify opens the store after a crash and returns its last batch.
func reopenAndVerify(fs vfs.FS, dir string) (last uint64, err error) {
	st, err := openStore(fs, dir)
	if err != nil {
		return 0, err
	}
	last, err = verifyWorkload(st)
	return last, errors.Join(err, st.Close())
}

type crashPoint struct {
	fs              vfs.FS
	nextOp          string
	atLeast, atMost uint64
}

// createPopulatedStore creates a store with some batches and segments of 10,000 bytes. It returns the directory.
func createPopulatedStore(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "state")
	st, err := pebblestore.Open(dir, newOptions(vfs.Default))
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

func mustGlob(t *testing.T, dir, pattern string) []string {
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
	open, maxOpen atomic.Int64
}

func (c *countingFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	file, err := c.FS.Open(name, opts...)
	if err != nil || !strings.Contains(name, "series-") {
		return file, err
	}
	c.maxOpen.Store(max(c.maxOpen.Load(), c.open.Add(1)))
	return countedFile{file, c}, nil
}

type countedFile struct {
	vfs.File
	fs *countingFS
}

func (f countedFile) Close() error {
	f.fs.open.Add(-1)
	return f.File.Close()
}

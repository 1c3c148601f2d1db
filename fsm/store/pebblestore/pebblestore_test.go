package pebblestore_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/fsm/store/storetest"
	"github.com/bizra/bizra/test/kit/check"
)

// newBackend creates stores below root.
func newBackend(fs vfs.FS, root string) storetest.Backend {
	made := 0
	newDir := func() string { made++; return fs.PathJoin(root, fmt.Sprint(made)) }
	dirs := map[store.Store]string{}
	at := func(dir string) (store.Store, error) {
		st, err := pebblestore.Open(dir, newOptions(fs).WithSegments(2000)) // smaller than a large record
		if err != nil {
			return nil, err
		}
		dirs[st] = dir
		return st, nil
	}

	return storetest.Backend{
		Open: func() (store.Store, error) { return at(newDir()) },
		Reopen: func(st store.Store) (store.Store, error) {
			dir := dirs[st]
			delete(dirs, st)
			if err := st.Close(); err != nil {
				return nil, err
			}
			return at(dir)
		},
		OpenCheckpoint: at,
		NewDir:         newDir,
	}
}

func TestStore_Conformance(t *testing.T) {
	fs := vfs.NewMem()
	if err := fs.MkdirAll("/stores", 0o700); err != nil {
		t.Fatal(err)
	}
	storetest.Run(t, newBackend(fs, "/stores"))
}

func TestStore_LocksAndPersistsOnRealDisk(t *testing.T) {
	check.E2E(t)

	dir := filepath.Join(t.TempDir(), "data", "state")
	opts := pebblestore.Options{Logger: discardLogger()}
	st, err := pebblestore.Open(dir, opts)
	if err != nil {
		t.Fatal(err)
	}
	if err := st.Commit([]store.Write{{Key: []byte("a"), Value: []byte("1")}}); err != nil {
		t.Fatal(err)
	}
	if err := st.Sync(); err != nil {
		t.Fatal(err)
	}
	if err := st.Checkpoint(filepath.Join(t.TempDir(), "checkpoint")); err != nil {
		t.Fatal(err)
	}
	if _, err := pebblestore.Open(dir, opts); !errors.Is(err, pebblestore.ErrLocked) {
		t.Fatalf("opening it twice: %v, want %v", err, pebblestore.ErrLocked)
	}

	openFromOtherProcess(t, dir)
	if err := st.Close(); err != nil {
		t.Fatal(err)
	}
	if st, err = pebblestore.Open(dir, opts); err != nil {
		t.Fatal(err)
	}
	if v, err := st.Get([]byte("a")); err != nil || string(v) != "1" {
		t.Fatalf("a is %q, %v", v, err)
	}
	if err := st.Close(); err != nil {
		t.Fatal(err)
	}
}

const otherProcessDir = "PEBBLESTORE_TEST_DIR"

// openFromOtherProcess runs this test binary again as TestOpen_LockedInChildProcess.
func openFromOtherProcess(t *testing.T, dir string) {
	t.Helper()
	cmd := exec.Command(os.Args[0], "-test.run=^TestOpen_LockedInChildProcess$", "-test.v") // this test binary
	cmd.Env = append(os.Environ(), otherProcessDir+"="+dir)
	out, err := cmd.CombinedOutput()
	if err != nil || !bytes.Contains(out, []byte("refused, as it should")) {
		t.Fatalf("another process, asked to open the store: %v\n%s", err, out)
	}
}

func TestOpen_LockedInChildProcess(t *testing.T) {
	dir := os.Getenv(otherProcessDir)
	if dir == "" {
		return // runs only as a child of TestStore_LocksAndPersistsOnRealDisk
	}
	_, err := pebblestore.Open(dir, pebblestore.Options{Logger: discardLogger()})
	if !errors.Is(err, pebblestore.ErrLocked) {
		t.Fatalf("error is %v, want %v", err, pebblestore.ErrLocked)
	}
	t.Log("refused, as it should")
}

func TestOpen_ChecksDirectoryFormat(t *testing.T) {
	file := func(name, text string) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			if err := os.MkdirAll(dir, 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}

	made := func(t *testing.T, dir string) {
		st, err := openStore(vfs.Default, dir)
		if err != nil {
			t.Fatal(err)
		}
		if err := st.Close(); err != nil {
			t.Fatal(err)
		}
	}

	both := func(steps ...func(*testing.T, string)) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			for _, step := range steps {
				step(t, dir)
			}
		}
	}

	for _, test := range []struct {
		name    string
		prepare func(*testing.T, string)
		is      error // nil: it opens
		says    string
	}{
		{"absent", func(*testing.T, string) {}, nil, ""},
		{"interrupted while it was made", both(file("LOCK", ""), file("BIZRA-STORE.tmp", "biz")), nil, ""},
		{"made before", made, nil, ""},
		{"someone's directory", file("thesis.tex", "x"), pebblestore.ErrFormat, "thesis.tex"},
		{"newer format", file("BIZRA-STORE", "bizra-store 2\n"), pebblestore.ErrFormat, "bizra-store 2"},
		{"garbage format", file("BIZRA-STORE", strings.Repeat("x", 1<<20)), pebblestore.ErrFormat, "xxx"},
		{
			"other series", both(made, file("BIZRA-STORE", "bizra-store 1\nseries 50 0\n")), pebblestore.ErrFormat,
			"series 50 0\\nseries 51 3",
		},
		{
			"format of a store changed", both(made, file("BIZRA-STORE", "bizra-store 9\n")), pebblestore.ErrFormat,
			"bizra-store 9",
		},
		{"format of a store lost", both(made, func(t *testing.T, dir string) {
			if err := os.Remove(filepath.Join(dir, "BIZRA-STORE")); err != nil {
				t.Fatal(err)
			}
		}), pebblestore.ErrFormat, "no BIZRA-STORE file"},
		{"a file", func(t *testing.T, dir string) {
			if err := os.WriteFile(dir, nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}, os.ErrInvalid, "not a directory"},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "state")
			test.prepare(t, dir)
			st, err := openStore(vfs.Default, dir)
			if test.is == nil {
				if err != nil {
					t.Fatal(err)
				}
				if err := st.Close(); err != nil {
					t.Fatal(err)
				}
				return
			}

			if err == nil || !errors.Is(err, test.is) && !errors.Is(test.is, os.ErrInvalid) || len(err.Error()) > 1000 {
				t.Fatalf("error is %v, want %v", err, test.is)
			}
			if !strings.Contains(err.Error(), test.says) || !strings.Contains(err.Error(), dir) {
				t.Fatalf("error %q does not say %q and %q", err, test.says, dir)
			}
		})
	}
}

func TestOpen_ValidatesOptions(t *testing.T) {
	_, err := pebblestore.Open("/state", pebblestore.Options{FS: vfs.NewMem(), CacheBytes: 100})
	if err == nil || !strings.Contains(err.Error(), "CacheBytes: 100") {
		t.Fatalf("error is %v, want one about CacheBytes", err)
	}

	for _, series := range [][]store.Series{
		{{Prefix: 'a'}, {Prefix: 'a'}},
		{{Prefix: 255}},
		{{ValueBytes: -1}},
		{{ValueBytes: store.ValueBytesMax + 1}},
	} {
		if _, err := pebblestore.Open("/state", pebblestore.Options{FS: vfs.NewMem(), Series: series}); err == nil || !strings.Contains(err.Error(), "Series: ") {
			t.Errorf("series %v: %v", series, err)
		}
	}

	for _, c := range []struct {
		bytes int64
		fits  bool
	}{{1<<20 - 1, false}, {1 << 20, true}, {1 << 30, true}, {1<<30 + 1, false}, {-1, false}} {
		st, err := pebblestore.Open("/state", pebblestore.Options{
			FS:            vfs.NewMem(),
			Logger:        discardLogger(),
			MemTableBytes: c.bytes,
		})
		if (err == nil) != c.fits || err != nil && !strings.Contains(err.Error(), "MemTableBytes: ") {
			t.Errorf("memtables of %d bytes: %v", c.bytes, err)
		}
		if err == nil {
			if err := st.Close(); err != nil {
				t.Error(err)
			}
		}
	}
}

func benchmarkStore(b *testing.B) store.Store {
	b.Helper()
	st, err := pebblestore.Open(filepath.Join(b.TempDir(), "state"), pebblestore.Options{Logger: discardLogger()})
	if err != nil {
		b.Fatal(err)
	}

	b.Cleanup(func() {
		if err := st.Close(); err != nil {
			b.Fatal(err)
		}
	})

	return st
}

// scatteredKey returns keys that are spread over the key space, like digests.
func scatteredKey(n uint64) []byte {
	k := make([]byte, 33)
	k[0] = 'D'
	binary.BigEndian.PutUint64(k[1:], n*0x9e3779b97f4a7c15)
	return k
}

// BenchmarkPebbleCommit commits the sorted writes of a batch of 512 proofs.
func BenchmarkPebbleCommit(b *testing.B) {
	const writes, valueBytes = 512 * 12, 200
	st, n := benchmarkStore(b), uint64(0)
	value := make([]byte, valueBytes)
	batch := make([]store.Write, writes)
	b.ReportAllocs()
	b.SetBytes(writes * (33 + valueBytes))
	for b.Loop() {
		b.StopTimer()
		for i := range batch {
			n++
			batch[i] = store.Write{Key: scatteredKey(n), Value: value}
		}
		slices.SortFunc(batch, func(x, y store.Write) int { return bytes.Compare(x.Key, y.Key) })
		b.StartTimer()
		if err := st.Commit(batch); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkCommitProofs commits the writes of 64 new sessions to a store with a million of them. Each session has an
// entry, a row and two hashes in files, and a small record under a random key.
func BenchmarkCommitProofs(b *testing.B) {
	const proofs, sessions = 64, 1_000_000
	series := []store.Series{{Prefix: 'e'}, {Prefix: 'h', ValueBytes: 32}, {Prefix: 'r', ValueBytes: 64}}
	st, err := pebblestore.Open(filepath.Join(b.TempDir(), "state"), pebblestore.Options{
		Logger:        discardLogger(),
		MemTableBytes: 64 << 20,
		Series:        series,
	})
	if err != nil {
		b.Fatal(err)
	}

	fillStore(b, st, sessions)
	entry, n := make([]byte, 1460), uint64(0)
	b.ReportAllocs()
	for b.Loop() {
		var batch []store.Write
		for range proofs {
			batch = append(batch, store.Write{Key: series[0].AppendKey(nil, n), Value: entry},
				store.Write{Key: series[1].AppendKey(nil, 2*n), Value: entry[:32]}, store.Write{Key: series[1].AppendKey(nil, 2*n+1), Value: entry[:32]},
				store.Write{Key: series[2].AppendKey(nil, n), Value: entry[:64]}, store.Write{
					Key:   scatteredKey(sessions + n),
					Value: entry[:8],
				})
			n++
		}

		if err := st.Commit(batch); err != nil {
			b.Fatal(err)
		}
	}

	if err := st.Close(); err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(n), "ns/proof")
}

// BenchmarkIterateRows reads short records of a series in order.
func BenchmarkIterateRows(b *testing.B) {
	rows := store.Series{Prefix: 'r', ValueBytes: 64}
	st, err := pebblestore.Open(filepath.Join(b.TempDir(), "state"), pebblestore.Options{
		Logger: discardLogger(),
		Series: []store.Series{rows},
	})
	if err != nil {
		b.Fatal(err)
	}

	var batch []store.Write
	for n := range uint64(100_000) {
		batch = append(batch, store.Write{Key: rows.AppendKey(nil, n), Value: make([]byte, 64)})
	}

	if err := st.Commit(batch); err != nil {
		b.Fatal(err)
	}

	for b.Loop() {
		if err := st.Scan([]byte{'r'}, []byte{'s'}, func(_, _ []byte) error { return nil }); err != nil {
			b.Fatal(err)
		}
	}

	if err := st.Close(); err != nil {
		b.Fatal(err)
	}
}

// BenchmarkPebbleGetMiss looks for missing keys among a million, like the digests of new proofs.
func BenchmarkPebbleGetMiss(b *testing.B) {
	const keys = 1_000_000
	st := benchmarkStore(b)
	fillStore(b, st, keys)
	b.ReportAllocs()
	n := uint64(keys)
	for b.Loop() {
		n++
		if _, err := st.Get(scatteredKey(n)); !errors.Is(err, store.ErrNotFound) {
			b.Fatal(err)
		}
	}
}

// BenchmarkPebbleGetHit reads a few of a million keys repeatedly, like the heads of active sessions.
func BenchmarkPebbleGetHit(b *testing.B) {
	const keys, hot = 1_000_000, 5000
	st := benchmarkStore(b)
	fillStore(b, st, keys)
	b.ReportAllocs()
	n := uint64(0)
	for b.Loop() {
		n++
		if _, err := st.Get(scatteredKey(n % hot)); err != nil {
			b.Fatal(err)
		}
	}
}

func fillStore(b *testing.B, st store.Store, keys uint64) {
	b.Helper()
	const perCommit = 10_000
	batch := make([]store.Write, 0, perCommit)
	for n := range keys {
		if batch = append(batch, store.Write{Key: scatteredKey(n), Value: make([]byte, 8)}); len(batch) == perCommit {
			if err := st.Commit(batch); err != nil {
				b.Fatal(err)
			}
			batch = batch[:0]
		}
	}
}

// TestOpen_ReadOnlyWritesNothingAfterCrash opens a disk whose files of series are longer than Pebble knows. Nothing on the disk may
// change.
func TestOpen_ReadOnlyWritesNothingAfterCrash(t *testing.T) {
	fs := newCrashableMem()
	st, err := openStore(fs, "/data/state")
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

	o := newOptions(errorfs.Wrap(fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 0))}), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFileClose && op.Kind != errorfs.OpLock {
			t.Errorf("a read-only store did %v on %s, want no write", op.Kind, op.Path)
		}
		return nil
	})))

	o.ReadOnly = true
	copied, err := pebblestore.Open("/data/state", o)
	if err != nil {
		t.Fatal(err)
	}
	if last, err := verifyWorkload(copied); err != nil || last != w.synced {
		t.Errorf("it holds %d batches, %v, want %d", last, err, w.synced)
	}

	write := []store.Write{{Key: storetest.Series()[1].AppendKey(nil, 3), Value: fixedValue(4)}}
	for _, err := range []error{copied.Commit(write), copied.Sync(), copied.Checkpoint("/data/copy")} {
		if !errors.Is(err, pebble.ErrReadOnly) {
			t.Errorf("a change of a store that is only read: %v", err)
		}
	}

	if err := errors.Join(copied.Close(), st.Close()); err != nil {
		t.Fatal(err)
	}
}

func TestOpen_ReportsTruncatedOrMissingTableAsDamage(t *testing.T) {
	for name, damage := range map[string]func(path string) error{
		"truncated": func(path string) error { return os.Truncate(path, 100) },
		"missing":   os.Remove,
	} {
		t.Run(name, func(t *testing.T) {
			dir := createPopulatedStore(t)
			for _, table := range mustGlob(t, dir, "*.sst") {
				if err := damage(table); err != nil {
					t.Fatal(err)
				}
			}

			if _, err := openStore(vfs.Default, dir); !pebblestore.IsDamaged(err) {
				t.Errorf("Open returned %v, want an error that reports damage", err)
			}
		})
	}
}

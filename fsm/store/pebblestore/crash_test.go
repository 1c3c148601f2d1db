package pebblestore_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/fsm/store/storetest"
	"github.com/bizra/bizra/test/kit/check"
)

// workload commits numbered batches. Batch n writes its number under "last", and widthMax keys with values whose
// lengths follow from n. It deletes the keys of batch n−1. It also appends the same values to one series, and its
// number to another. So a store must contain exactly the result of some batch.
type workload struct {
	store     store.Store
	committed uint64
	appended  uint64 // records of the first series
	synced    uint64 // the last batch that was committed before a successful Sync
}

const widthMax = 5

func width(n uint64) int { return 1 + int(n%widthMax) }

// value returns values that are large enough to fill segments and cause flushes during the test.
func value(n uint64, i int) []byte {
	v := make([]byte, 10+(n*7919+uint64(i)*104729)%3000)
	binary.BigEndian.PutUint64(v, n)
	return v
}

// number returns a value for the series with 3-byte values.
func number(n uint64) []byte { return fmt.Appendf(nil, "%03d", n%1000) }

func ownKey(n uint64, i int) []byte { return fmt.Appendf(nil, "batch %08d key %d", n, i) }

func (w *workload) commit() error {
	n := w.committed + 1
	writes := []store.Write{{Key: []byte("last"), Value: binary.BigEndian.AppendUint64(nil, n)}}
	grown, numbers := storetest.Series()[0], storetest.Series()[1]
	for i := range width(n) {
		writes = append(writes, store.Write{Key: ownKey(n, i), Value: value(n, i)},
			store.Write{Key: grown.AppendKey(nil, w.appended+uint64(i)), Value: value(n, i)})
	}

	writes = append(writes, store.Write{Key: numbers.AppendKey(nil, n-1), Value: number(n)})
	if n > 1 {
		for i := range width(n - 1) {
			writes = append(writes, store.Write{Key: ownKey(n-1, i), Delete: true})
		}
	}

	if err := w.store.Commit(writes); err != nil {
		return err
	}

	w.committed = n
	w.appended += uint64(width(n))
	return nil
}

func (w *workload) sync() error {
	if err := w.store.Sync(); err != nil {
		return err
	}
	w.synced = w.committed
	return nil
}

// survived returns the number of the last batch in r. It checks that r contains exactly the result of that batch.
func survived(r store.Reader) (last uint64, err error) {
	got, err := r.Get([]byte("last"))
	switch {
	case errors.Is(err, store.ErrNotFound):
	case err != nil:
		return 0, err
	default:
		last = binary.BigEndian.Uint64(got)
	}

	if err := survivedInSeries(r, last); err != nil {
		return 0, err
	}

	i := 0
	err = r.Scan([]byte("batch "), []byte("batch!"), func(k, v []byte) error {
		if last == 0 || i >= width(last) || string(k) != string(ownKey(last, i)) || string(v) != string(value(last, i)) {
			return fmt.Errorf("after batch %d there is key %q with %d bytes", last, k, len(v))
		}
		i++
		return nil
	})
	if want := width(last); err == nil && last > 0 && i != want {
		return 0, fmt.Errorf("after batch %d there are %d keys, want %d", last, i, want)
	}
	return last, err
}

// survivedInSeries checks that both series contain exactly what the batches up to last appended.
func survivedInSeries(r store.Reader, last uint64) (err error) {
	var want [][]byte
	for n := uint64(1); n <= last; n++ {
		for i := range width(n) {
			want = append(want, value(n, i))
		}
	}

	for n := uint64(1); n <= last; n++ {
		want = append(want, number(n))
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

// afterCrash opens the store after a crash and returns its last batch.
func afterCrash(fs vfs.FS, dir string) (last uint64, err error) {
	st, err := open(fs, dir)
	if err != nil {
		return 0, err
	}
	last, err = survived(st)
	return last, errors.Join(err, st.Close())
}

// TestCrashKeepsAPrefix runs the workload with many seeds and crashes the disk. None, half or nine tenths of the
// unsynced data survives.
func TestCrashKeepsAPrefix(t *testing.T) {
	const seeds, stepsMax = 60, 60
	lostSome := 0
	keptUnsynced := 0
	crashes := 0
	for seed := range uint64(seeds) {
		rng := rand.New(rand.NewPCG(seed, 0))
		fs := newCrashableMem()
		st, err := open(fs, "/home/state")
		if err != nil {
			t.Fatal(err)
		}

		w := &workload{store: st}
		for range 1 + rng.IntN(stepsMax) {
			if rng.IntN(8) == 0 {
				err = w.sync()
			} else {
				err = w.commit()
			}

			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			if rng.IntN(10) > 0 {
				continue
			}

			percent := []int{0, 50, 90}[rng.IntN(3)]
			crashed := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng})
			last, err := afterCrash(crashed, "/home/state")
			if err != nil {
				t.Fatalf("seed %d: after a crash with %d%% kept, %d committed, %d synced: %v",
					seed, percent, w.committed, w.synced, err)
			}
			if last < w.synced || last > w.committed {
				t.Fatalf("seed %d: after a crash with %d%% kept there are %d batches of %d committed, %d synced",
					seed, percent, last, w.committed, w.synced)
			}

			crashes++
			if last < w.committed {
				lostSome++
			}
			if last > w.synced {
				keptUnsynced++
			}
		}

		if err := st.Close(); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}

	if lostSome == 0 || keptUnsynced == 0 {
		t.Fatalf("of %d crashes %d lost a commit and %d kept one that was not synced: the test tested nothing",
			crashes, lostSome, keptUnsynced)
	}
	t.Logf("of %d crashes %d lost a commit, %d kept one that was not synced", crashes, lostSome, keptUnsynced)
}

// TestCrashAtEachOperation crashes before each file operation of a run, including the creation of the directory. The
// store must then open and contain everything that was synced.
func TestCrashAtEachOperation(t *testing.T) {
	const batches, syncEvery = 24, 6
	var taken []crash
	var synced, committed atomic.Uint64
	fs := newCrashableMem()
	serial := make(chan struct{}, 1) // Pebble also works in the background
	wrapped := errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		serial <- struct{}{}
		defer func() { <-serial }()
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			atLeast := synced.Load() // load it before the clone, because later batches may be missing there
			clone := fs.CrashClone(vfs.CrashCloneCfg{})
			taken = append(taken, crash{clone, fmt.Sprint(op.Kind, " ", op.Path), atLeast, committed.Load() + 1})
		}
		return nil
	}))

	st, err := open(wrapped, "/home/state")
	if err != nil {
		t.Fatal(err)
	}

	w := &workload{store: st}
	for range batches {
		if err := w.commit(); err != nil {
			t.Fatal(err)
		}

		committed.Store(w.committed)
		if w.committed%syncEvery != 0 {
			continue
		}
		if err := w.sync(); err != nil {
			t.Fatal(err)
		}
		synced.Store(w.synced)
	}

	if err := st.Close(); err != nil {
		t.Fatal(err)
	}
	if len(taken) < 50 {
		t.Fatalf("only %d crashes", len(taken))
	}

	lost := 0
	for i, c := range taken {
		last, err := afterCrash(c.fs, "/home/state")
		if err != nil {
			t.Fatalf("crash %d of %d, before %s: %v", i, len(taken), c.before, err)
		}
		if last < c.atLeast || last > c.atMost {
			t.Fatalf("crash %d of %d, before %s: %d batches, want %d to %d",
				i, len(taken), c.before, last, c.atLeast, c.atMost)
		}
		if last+1 < c.atMost {
			lost++
		}
	}

	if lost == 0 {
		t.Fatalf("none of %d crashes lost a commit: the test tested nothing", len(taken))
	}
	t.Logf("%d of %d crashes lost a commit", lost, len(taken))
}

type crash struct {
	fs              vfs.FS
	before          string
	atLeast, atMost uint64
}

// TestCommitsBecomeDurableByThemselves checks that a small commit survives a crash some seconds later, even if nobody
// called Sync.
func TestCommitsBecomeDurableByThemselves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := newCrashableMem()
		st, err := open(fs, "/home/state")
		if err != nil {
			t.Fatal(err)
		}

		w := &workload{store: st}
		for want := range uint64(3) {
			<-time.After(11 * time.Second)
			synctest.Wait()
			if last, err := afterCrash(fs.CrashClone(vfs.CrashCloneCfg{}), "/home/state"); err != nil || last != want {
				t.Fatalf("after a crash there are %d batches, %v, want %d", last, err, want)
			}
			if err := w.commit(); err != nil {
				t.Fatal(err)
			}
		}

		if err := st.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// TestCheckpointSurvivesCrash checks that a checkpoint with all commits is durable when Checkpoint returns, even
// without an earlier Sync.
func TestCheckpointSurvivesCrash(t *testing.T) {
	for _, batches := range []uint64{1, 3, 60} {
		fs := newCrashableMem()
		st, err := open(fs, "/home/state")
		if err != nil {
			t.Fatal(err)
		}

		w := &workload{store: st}
		for w.committed < batches {
			if err := w.commit(); err != nil {
				t.Fatal(err)
			}
		}

		if err := st.Checkpoint("/home/checkpoint"); err != nil {
			t.Fatal(err)
		}

		crashed := fs.CrashClone(vfs.CrashCloneCfg{})
		for _, dir := range []string{"/home/checkpoint", "/home/state"} {
			if last, err := afterCrash(crashed, dir); err != nil || last != batches {
				t.Fatalf("%s after a crash holds %d batches, %v, want %d", dir, last, err, batches)
			}
		}

		if err := st.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestCheckpointIsDurableBeforeItsFormatFile simulates a power failure that keeps the rename of the format file, but
// nothing else that was not synced. Random crashes rarely hit this case.
func TestCheckpointIsDurableBeforeItsFormatFile(t *testing.T) {
	const format = "/home/checkpoint/BIZRA-STORE"
	fs := newCrashableMem()
	var crashed vfs.FS
	st, err := open(errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpRename && op.Path == format+".tmp" {
			crashed = fs.CrashClone(vfs.CrashCloneCfg{})
		}
		return nil
	})), "/home/state")
	check.NoError(t, err)

	w := &workload{store: st}
	check.NoError(t, w.commit(), st.Checkpoint("/home/checkpoint"), st.Close())
	if crashed == nil {
		t.Fatal("the checkpoint did not rename its format file: update this test")
	}

	check.NoError(t, vfs.CopyAcrossFS(fs, format, crashed, format))
	if last, err := afterCrash(crashed, "/home/checkpoint"); err != nil || last != 1 {
		t.Errorf("after a crash the checkpoint holds %d batches, %v, want 1", last, err)
	}
}

// TestInterruptedCheckpoint checks that an interrupted checkpoint never opens as an incomplete store.
func TestInterruptedCheckpoint(t *testing.T) {
	const batches = 40
	fs := newCrashableMem()
	var clones []vfs.FS
	var armed atomic.Bool
	serial := make(chan struct{}, 1)
	st, err := open(errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		serial <- struct{}{}
		defer func() { <-serial }()
		if armed.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			clones = append(clones, fs.CrashClone(vfs.CrashCloneCfg{
				UnsyncedDataPercent: 50,
				RNG:                 rand.New(rand.NewPCG(uint64(len(clones)), 1)),
			}))
		}
		return nil
	})), "/home/state")
	if err != nil {
		t.Fatal(err)
	}

	w := &workload{store: st}
	for w.committed < batches {
		if err := w.commit(); err != nil {
			t.Fatal(err)
		}
	}

	armed.Store(true)
	if err := st.Checkpoint("/home/checkpoint"); err != nil {
		t.Fatal(err)
	}

	armed.Store(false)
	if err := st.Close(); err != nil {
		t.Fatal(err)
	}

	refused := 0
	for i, clone := range clones {
		names, err := clone.List("/home/checkpoint")
		if err != nil || !slices.ContainsFunc(names, func(n string) bool { return n != "BIZRA-STORE.tmp" }) {
			continue // the directory does not exist yet
		}
		switch last, err := afterCrash(clone, "/home/checkpoint"); {
		case errors.Is(err, pebblestore.ErrFormat):
			refused++
		case err != nil || last != batches:
			t.Fatalf("crash %d of %d: the checkpoint holds %d batches, %v", i, len(clones), last, err)
		}
	}

	if refused == 0 {
		t.Fatalf("none of %d crashes left a checkpoint unfinished", len(clones))
	}
}

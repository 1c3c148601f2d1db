package pebblestore_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/bizra/bizra/fsm/store/pebblestore"
)

// TestCrash_KeepsPrefixOfCommits runs the workload with many seeds and crashes the disk. None, half or nine tenths of the
// unsynced data survives.
func TestCrash_KeepsPrefixOfCommits(t *testing.T) {
	const seeds, stepsMax = 60, 60
	lostSome := 0
	keptUnsynced := 0
	crashes := 0
	for seed := range uint64(seeds) {
		rng := rand.New(rand.NewPCG(seed, 0))
		fs := newCrashableMem()
		st, err := openStore(fs, "/data/state")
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
			last, err := reopenAndVerify(crashed, "/data/state")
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

// TestCrash_KeepsSyncedCommitsAtEachOperation crashes before each file operation of a run, including the creation of the directory. The
// store must then open and contain everything that was synced.
func TestCrash_KeepsSyncedCommitsAtEachOperation(t *testing.T) {
	const batches, syncEvery = 24, 6
	var crashes []crashPoint
	var synced, committed atomic.Uint64
	fs := newCrashableMem()
	serial := make(chan struct{}, 1) // Pebble also works in the background
	wrapped := errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		serial <- struct{}{}
		defer func() { <-serial }()
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			atLeast := synced.Load() // load it before the clone, because later batches may be missing there
			clone := fs.CrashClone(vfs.CrashCloneCfg{})
			crashes = append(crashes, crashPoint{clone, fmt.Sprint(op.Kind, " ", op.Path), atLeast, committed.Load() + 1})
		}
		return nil
	}))

	st, err := openStore(wrapped, "/data/state")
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
	if len(crashes) < 50 {
		t.Fatalf("only %d crashes", len(crashes))
	}

	lost := 0
	for i, c := range crashes {
		last, err := reopenAndVerify(c.fs, "/data/state")
		if err != nil {
			t.Fatalf("crash %d of %d, before %s: %v", i, len(crashes), c.nextOp, err)
		}
		if last < c.atLeast || last > c.atMost {
			t.Fatalf("crash %d of %d, before %s: %d batches, want %d to %d",
				i, len(crashes), c.nextOp, last, c.atLeast, c.atMost)
		}
		if last+1 < c.atMost {
			lost++
		}
	}

	if lost == 0 {
		t.Fatalf("none of %d crashes lost a commit: the test tested nothing", len(crashes))
	}
	t.Logf("%d of %d crashes lost a commit", lost, len(crashes))
}

// TestCrash_KeepsCommitsAfterFlushDelay checks that a small commit survives a crash some seconds later, even if nobody
// called Sync.
func TestCrash_KeepsCommitsAfterFlushDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := newCrashableMem()
		st, err := openStore(fs, "/data/state")
		if err != nil {
			t.Fatal(err)
		}

		w := &workload{store: st}
		for want := range uint64(3) {
			<-time.After(11 * time.Second)
			synctest.Wait()
			if last, err := reopenAndVerify(fs.CrashClone(vfs.CrashCloneCfg{}), "/data/state"); err != nil || last != want {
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

// TestCrash_PebbleNeverCountsLostRecords crashes a store at random moments, also during flushes. A random part of the
// unsynced data survives. Pebble must never refer to records that the files of series lack. The test must fail if
// either of the two safeguards is turned off.
func TestCrash_PebbleNeverCountsLostRecords(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(pebblestore.Options) pebblestore.Options
		sound  bool
	}{
		{"as it is", func(o pebblestore.Options) pebblestore.Options { return o }, true},
		{"control: Pebble has a log", pebblestore.Options.WithWAL, false},
		{"control: files are not synced before a table", pebblestore.Options.WithoutSync, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			crashes, damaged := 0, 0
			for seed := range uint64(25) {
				for _, disk := range collectCrashedDisks(t, seed, test.change) {
					crashes++
					_, err := reopenAndVerify(disk, "/data/state")
					switch {
					case errors.Is(err, pebblestore.ErrDamaged):
						damaged++
					case err != nil:
						t.Fatalf("seed %d, crash %d: %v", seed, crashes, err)
					}
				}
			}

			t.Logf("Pebble knew more than the files after %d of %d crashes", damaged, crashes)
			if crashes < 100 || test.sound != (damaged == 0) {
				t.Errorf("want none: %v", test.sound)
			}
		})
	}
}

// collectCrashedDisks runs the workload and returns the disks that several crashes leave.
func collectCrashedDisks(t *testing.T, seed uint64, change func(pebblestore.Options) pebblestore.Options) (disks []vfs.FS) {
	rng := rand.New(rand.NewPCG(seed, 2))
	fs := newCrashableMem()
	serial := make(chan struct{}, 1) // Pebble also works in the background; this guards rng and disks
	wrapped := errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		serial <- struct{}{}
		defer func() { <-serial }()
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && rng.IntN(25) == 0 {
			disks = append(disks, fs.CrashClone(vfs.CrashCloneCfg{
				UnsyncedDataPercent: []int{0, 50, 90}[rng.IntN(3)],
				RNG:                 rng,
			}))
		}
		return nil
	}))

	st, err := pebblestore.Open("/data/state", change(newOptions(wrapped)))
	if err != nil {
		t.Fatal(err)
	}

	w := &workload{store: st}
	for range 30 {
		if err := w.commit(); err != nil {
			t.Fatal(err)
		}
	}

	if err := st.Close(); err != nil {
		t.Fatal(err)
	}
	return disks
}

package pebblestore_test

import (
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/bizra/bizra/fsm/store/pebblestore"
)

// TestPebbleNeverKnowsMoreThanTheFiles crashes a store at random moments, also during flushes. A random part of the
// unsynced data survives. Pebble must never refer to records that the files of series lack. The test must fail if
// either of the two safeguards is turned off.
func TestPebbleNeverKnowsMoreThanTheFiles(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(pebblestore.Options) pebblestore.Options
		sound  bool
	}{
		{"as it is", func(o pebblestore.Options) pebblestore.Options { return o }, true},
		{"control: Pebble has a log", pebblestore.Options.WithLog, false},
		{"control: files are not synced before a table", pebblestore.Options.WithoutSync, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			crashes, damaged := 0, 0
			for seed := range uint64(25) {
				for _, disk := range crashedDisks(t, seed, test.change) {
					crashes++
					_, err := afterCrash(disk, "/home/state")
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

// crashedDisks runs the workload and returns the disks that several crashes leave.
func crashedDisks(t *testing.T, seed uint64, change func(pebblestore.Options) pebblestore.Options) (disks []vfs.FS) {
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

	st, err := pebblestore.Open("/home/state", change(options(wrapped)))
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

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

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/test/kit/check"
)

// TestCheckpoint_SurvivesCrash checks that a checkpoint with all commits is durable when Checkpoint returns, even
// without an earlier Sync.
func TestCheckpoint_SurvivesCrash(t *testing.T) {
	for _, batches := range []uint64{1, 3, 60} {
		fs := newCrashableMem()
		st, err := openStore(fs, "/data/state")
		if err != nil {
			t.Fatal(err)
		}

		w := &workload{store: st}
		for w.committed < batches {
			if err := w.commit(); err != nil {
				t.Fatal(err)
			}
		}

		if err := st.Checkpoint("/data/checkpoint"); err != nil {
			t.Fatal(err)
		}

		crashed := fs.CrashClone(vfs.CrashCloneCfg{})
		for _, dir := range []string{"/data/checkpoint", "/data/state"} {
			if last, err := reopenAndVerify(crashed, dir); err != nil || last != batches {
				t.Fatalf("%s after a crash holds %d batches, %v, want %d", dir, last, err, batches)
			}
		}

		if err := st.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestCheckpoint_IsDurableBeforeFormatFile simulates a power failure that keeps the rename of the format file, but
// nothing else that was not synced. Random crashes rarely hit this case.
func TestCheckpoint_IsDurableBeforeFormatFile(t *testing.T) {
	const format = "/data/checkpoint/BIZRA-STORE"
	fs := newCrashableMem()
	var crashed vfs.FS
	st, err := openStore(errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpRename && op.Path == format+".tmp" {
			crashed = fs.CrashClone(vfs.CrashCloneCfg{})
		}
		return nil
	})), "/data/state")
	check.NoError(t, err)

	w := &workload{store: st}
	check.NoError(t, w.commit(), st.Checkpoint("/data/checkpoint"), st.Close())
	if crashed == nil {
		t.Fatal("the checkpoint did not rename its format file: update this test")
	}

	check.NoError(t, vfs.CopyAcrossFS(fs, format, crashed, format))
	if last, err := reopenAndVerify(crashed, "/data/checkpoint"); err != nil || last != 1 {
		t.Errorf("after a crash the checkpoint holds %d batches, %v, want 1", last, err)
	}
}

// TestCheckpoint_NeverOpensIncomplete checks that an interrupted checkpoint never opens as an incomplete store.
func TestCheckpoint_NeverOpensIncomplete(t *testing.T) {
	const batches = 40
	fs := newCrashableMem()
	var clones []vfs.FS
	var armed atomic.Bool
	serial := make(chan struct{}, 1)
	st, err := openStore(errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		serial <- struct{}{}
		defer func() { <-serial }()
		if armed.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			clones = append(clones, fs.CrashClone(vfs.CrashCloneCfg{
				UnsyncedDataPercent: 50,
				RNG:                 rand.New(rand.NewPCG(uint64(len(clones)), 1)),
			}))
		}
		return nil
	})), "/data/state")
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
	if err := st.Checkpoint("/data/checkpoint"); err != nil {
		t.Fatal(err)
	}

	armed.Store(false)
	if err := st.Close(); err != nil {
		t.Fatal(err)
	}

	refused := 0
	for i, clone := range clones {
		names, err := clone.List("/data/checkpoint")
		if err != nil || !slices.ContainsFunc(names, func(n string) bool { return n != "BIZRA-STORE.tmp" }) {
			continue // the directory does not exist yet
		}
		switch last, err := reopenAndVerify(clone, "/data/checkpoint"); {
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

// TestCheckpoint_SharesOnlyFullSegments checks that a checkpoint shares only full segments with the store.
func TestCheckpoint_SharesOnlyFullSegments(t *testing.T) {
	dir := createPopulatedStore(t)
	st, err := openStore(vfs.Default, dir)
	if err != nil {
		t.Fatal(err)
	}

	to := filepath.Join(t.TempDir(), "checkpoint")
	if err := errors.Join(st.Checkpoint(to), st.Close()); err != nil {
		t.Fatal(err)
	}

	shared, copied := 0, 0
	for _, path := range mustGlob(t, dir, "series-*") {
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

package pebblestore_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/fsm/store/storetest"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
)

// windowStart is the first record of a window, as after a state sync.
const windowStart = 1 << 40

// window appends to two series and cuts them. Each commit also writes which records they must have.
type window struct {
	*pebblestore.Store
	store.Span
}

func openWindow(fs vfs.FS, dir string, segmentBytes int64) (*window, error) {
	st, err := pebblestore.Open(dir, newOptions(fs).WithSegments(segmentBytes))
	if err != nil {
		return nil, err
	}
	span, err := readWindow(st)
	if err != nil {
		return nil, errors.Join(err, st.Close())
	}
	return &window{st, span}, nil
}

func windowValue(series int, n uint64) []byte {
	if series == 1 {
		return fixedValue(n)
	}
	return bytes.Repeat(fixedValue(n), int(n%13))
}

// appendAndCut appends records, and cuts all but the latest keep.
func (w *window) appendAndCut(records, keep uint64) error {
	next := store.Span{First: max(w.First, w.End+records-keep), End: w.End + records}
	writes := []store.Write{{Key: []byte("window"), Value: fmt.Append(nil, next.First, next.End)}}
	for i, s := range storetest.Series()[:2] {
		writes = append(writes, store.Write{Key: s.AppendKey(nil, windowStart), Cut: true})
		for n := w.End; n < next.End; n++ {
			writes = append(writes, store.Write{Key: s.AppendKey(nil, n), Value: windowValue(i, n)})
		}
		writes = append(writes, store.Write{Key: s.AppendKey(nil, next.First), Cut: true})
	}

	w.Span = next
	return w.Commit(writes)
}

// readWindow checks that r has exactly the records that its last commit names.
func readWindow(r store.Reader) (span store.Span, err error) {
	b, err := r.Get([]byte("window"))
	if errors.Is(err, store.ErrNotFound) {
		return store.Span{First: windowStart, End: windowStart}, nil
	}
	if _, errScan := fmt.Sscan(string(b), &span.First, &span.End); errScan != nil {
		return span, errors.Join(err, errScan)
	}

	for i, s := range storetest.Series()[:2] {
		n := span.First
		err := r.Scan([]byte{s.Prefix}, []byte{s.Prefix + 1}, func(key, value []byte) error {
			if !bytes.Equal(key, s.AppendKey(nil, n)) || !bytes.Equal(value, windowValue(i, n)) {
				return fmt.Errorf("found %q under %x, want record %d", value, key, n)
			}
			n++
			return nil
		})
		if err != nil || n != span.End {
			return span, errors.Join(fmt.Errorf("series %d ends at %d, want %d", i, n, span.End), err)
		}
		if _, err := r.Get(s.AppendKey(nil, span.First-1)); !errors.Is(err, merkle.ErrPruned) {
			return span, errors.Join(errors.New("the record before the first is not pruned"), err)
		}
	}
	return span, nil
}

// countFiles counts the files of the store whose names contain part.
func countFiles(t *testing.T, fs vfs.FS, part string) int {
	t.Helper()
	names, err := fs.List("/state")
	check.NoError(t, err)
	return strings.Count(strings.Join(names, " "), part)
}

// checkRecovery checks that the store on fs has all records up to synced, keeps working with another segment size, and
// retains no file that it does not need. after describes the fault in failure messages.
func checkRecovery(t *testing.T, fs vfs.FS, synced uint64, after string) {
	t.Helper()
	for _, keep := range []uint64{100, 0} {
		w, err := openWindow(fs, "/state", 700)
		if err != nil {
			t.Fatalf("opening after %s: %v", after, err)
		}
		if w.End < synced {
			t.Fatalf("after %s the records end at %d, but %d were synced", after, w.End, synced)
		}
		check.NoError(t, w.appendAndCut(20, keep), w.Tidy(t.Context()), w.Close())
		synced = w.End
	}

	if got := countFiles(t, fs, "series-"); got > 3 {
		t.Fatalf("after %s and a cut of all records there are %d segments, want the last of 3 files", after, got)
	}
}

// slideWindow packs and cuts several times. It records the end of the durable records in synced.
func slideWindow(t *testing.T, w *window, synced *atomic.Uint64) error {
	for range 2 {
		if err := errors.Join(w.appendAndCut(30, 50), w.Sync()); err != nil {
			return err
		}
		synced.Store(w.End)

		// This cut is not durable while the store works on the one before.
		if err := errors.Join(w.appendAndCut(1, 40), w.Tidy(t.Context())); err != nil {
			return err
		}
	}
	return nil
}

// TestTidy_SurvivesCrashAtEachWrite loses the power, or kills the process, before each write.
func TestTidy_SurvivesCrashAtEachWrite(t *testing.T) {
	mem := newCrashableMem()
	rng := rand.New(rand.NewPCG(1, 2))
	var mu sync.Mutex
	var crashes []crashPoint
	var synced atomic.Uint64
	removedPacked := 0
	w, err := openWindow(errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if op.Kind.ReadOrWrite() != errorfs.OpIsWrite || op.Kind == errorfs.OpFileClose {
			return nil
		}
		if op.Kind == errorfs.OpRemove && strings.HasSuffix(op.Path, ".packed") {
			removedPacked++
		}

		// This disk never keeps a deletion that was not synced, but a real one may.
		if op.Kind == errorfs.OpRemove {
			_, now := mem.Stat(op.Path + ".packed")
			if _, after := mem.CrashClone(vfs.CrashCloneCfg{}).Stat(op.Path + ".packed"); now == nil && after != nil {
				t.Errorf("%s is deleted before its packed file is durable", op.Path)
			}
		}

		percents := []int{50}
		if op.Kind == errorfs.OpRemove || op.Kind == errorfs.OpRename {
			percents = []int{0, 50, 100}
		}
		for _, percent := range percents {
			c := crashPoint{atLeast: synced.Load(), nextOp: fmt.Sprintf("%v %s, %d%% kept", op.Kind, op.Path, percent)}
			c.fs = mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng})
			crashes = append(crashes, c)
		}
		return nil
	})), "/state", 300)
	check.NoError(t, err)
	check.NoError(t, slideWindow(t, w, &synced), w.Close())

	if removedPacked == 0 {
		t.Fatal("no segment was packed and then cut: the test tested nothing")
	}
	for _, c := range crashes {
		checkRecovery(t, c.fs, c.atLeast, "a crash before "+c.nextOp)
	}
}

// TestTidy_SurvivesFullDiskAtEachWrite fills the disk before each write in turn.
func TestTidy_SurvivesFullDiskAtEachWrite(t *testing.T) {
	for room := int64(0); ; room++ {
		mem := vfs.NewMem()
		var left atomic.Int64
		left.Store(1 << 30)
		w, err := openWindow(errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
			frees := op.Kind == errorfs.OpRemove || op.Kind == errorfs.OpFileClose
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && !frees && left.Add(-1) < 0 {
				return syscall.ENOSPC
			}
			return nil
		})), "/state", 300)
		check.NoError(t, err)

		left.Store(room)
		var synced atomic.Uint64
		err = errors.Join(slideWindow(t, w, &synced), w.Close())
		if err == nil && room > 0 {
			return
		}
		if !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("with room for %d writes: %v, want a full disk", room, err)
		}
		checkRecovery(t, mem, synced.Load(), fmt.Sprintf("a full disk at write %d", room))
	}
}

// TestTidy_FreesSpaceOnIdleStore cuts a store that has no room for packing, and then leaves it alone.
func TestTidy_FreesSpaceOnIdleStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hasRoom atomic.Bool
		fs := &countingFS{FS: errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileWriteAt && strings.HasSuffix(op.Path, ".packing") && !hasRoom.Load() {
				return syscall.ENOSPC
			}
			return nil
		}))}
		w, err := openWindow(fs, "/state", 1000)
		check.NoError(t, err)
		check.NoError(t, w.appendAndCut(2000, 2000))
		all := countFiles(t, fs, "series-")

		longLived, err := w.Snapshot()
		check.NoError(t, err)
		longLived.AllowCuts()
		old, err := w.Snapshot()
		check.NoError(t, err, w.appendAndCut(0, 300))
		<-time.After(time.Minute)
		_, err = readWindow(old)
		check.NoError(t, err, old.Close())
		synctest.Wait()
		left := countFiles(t, fs, "series-")
		if left > all/4 || fs.open.Load() > int64(left) || countFiles(t, fs, ".pack") > 0 {
			t.Fatalf("%d of %d segments are left and %d open, want under a quarter, all plain", left, all, fs.open.Load())
		}

		_, err = longLived.Get(storetest.Series()[0].AppendKey(nil, windowStart))
		if got := len(storetest.Records(t, longLived, nil, nil)); got != 1+2*300 || !errors.Is(err, merkle.ErrPruned) {
			t.Fatalf("a snapshot that allows cuts has %d records, want 601; reading a cut one: %v", got, err)
		}
		check.NoError(t, longLived.Close())

		// The end of a snapshot must not delete what a crash would bring back.
		old, err = w.Snapshot()
		check.NoError(t, err, w.appendAndCut(0, 299), w.Sync(), w.appendAndCut(0, 200))
		synctest.Wait()
		check.NoError(t, old.Close())
		synctest.Wait()
		if got := countFiles(t, fs, "series-"); got != left {
			t.Fatalf("%d of %d segments are left before the cut is durable", got, left)
		}

		hasRoom.Store(true)
		<-time.After(time.Minute)
		if countFiles(t, fs, ".packed") == 0 || countFiles(t, fs, "series-") >= left {
			t.Error("a minute later and with room, the store has not packed and deleted segments")
		}
		check.NoError(t, w.Close())
	})
}

// TestTidy_AllowsConcurrentReadsAndCheckpoints reads, and makes checkpoints, while files are replaced and deleted.
func TestTidy_AllowsConcurrentReadsAndCheckpoints(t *testing.T) {
	fs := vfs.NewMem()
	w, err := openWindow(fs, "/state", 300)
	check.NoError(t, err)

	const rounds = 40
	for round := range rounds {
		first := w.First
		var writer sync.WaitGroup
		var errWrite error
		writer.Go(func() { errWrite = errors.Join(w.appendAndCut(40, 100), w.appendAndCut(40, 100), w.Tidy(t.Context())) })

		snap, err := w.Snapshot()
		check.NoError(t, err, w.Checkpoint(fmt.Sprint("/", round)))
		_, err = readWindow(snap)
		check.NoError(t, err, snap.Close())
		for n := first; round > 0 && n < first+80; n++ {
			if _, err := w.Get(storetest.Series()[0].AppendKey(nil, n)); !errors.Is(err, merkle.ErrPruned) {
				check.NoError(t, err)
			}
		}

		writer.Wait()
		check.NoError(t, errWrite)
	}
	check.NoError(t, w.Close())

	for round := range rounds {
		copied, err := openWindow(fs, fmt.Sprint("/", round), 300)
		check.NoError(t, err)
		check.NoError(t, copied.Close())
	}
}

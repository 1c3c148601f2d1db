package pebblestore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// tidier deletes the segments that were cut, and packs full ones, in the background. It acts only on what Pebble has
// flushed, because a crash undoes later cuts, and later records are then overwritten.
type tidier struct {
	series *seriesSet
	// fs does not freeze on errors. If a packed file cannot be written, the plain one still exists, so the store keeps
	// running.
	fs             vfs.FS
	currentExtents *atomic.Pointer[extents]   // the store's extents after the last commit
	latestFlush    atomic.Pointer[flushState] // the flush that started last
	noPacking      bool
	wakeup         chan struct{}
	stop           func() // ends the goroutine and waits for it

	// workMu is held by tidyOnce, and by Checkpoint, whose files must not be renamed or deleted.
	workMu sync.Mutex

	mu                sync.Mutex
	pins              map[*extents]int // guarded by mu; the number of readers that may need these records
	isBlockedByReader bool             // guarded by mu; a reader has kept cut records from being deleted
}

// flushState tracks a Pebble flush. Once done is closed, its extents are durable, unless the store has failed.
type flushState struct {
	extents extents
	done    <-chan struct{}
}

// newTidier returns a tidier, which compresses full segment files and deletes truncated ones in the background. It is
// not started yet. current points to the store's extents: the range of records in each series after the last commit.
func newTidier(series *seriesSet, opts *Options, current *atomic.Pointer[extents]) *tidier {
	return &tidier{
		series:         series,
		fs:             opts.FS,
		noPacking:      opts.NoPacking,
		currentExtents: current,
		wakeup:         make(chan struct{}, 1),
		stop:           func() {},
		pins:           map[*extents]int{},
	}
}

// start starts the goroutine that compresses and deletes old segment files, which t.stop ends. It acts only on flushed
// states, so the store's current state must be durable.
func (t *tidier) start() {
	// Record that state as a completed flush, so that the first pass runs immediately.
	done := make(chan struct{})
	close(done)
	t.recordFlush(done)

	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { t.run(ctx) })
	t.stop = func() {
		cancel()
		running.Wait()
	}
}

// recordFlush records that a Pebble flush has started, along with the extents (record ranges) that it makes durable,
// and wakes the goroutine. No commit may run between the start of the flush and this call.
func (t *tidier) recordFlush(done <-chan struct{}) {
	t.latestFlush.Store(&flushState{*t.currentExtents.Load(), done})
	t.wake()
}

// wake asks the background goroutine for another pass, without blocking.
func (t *tidier) wake() {
	select {
	case t.wakeup <- struct{}{}:
	default:
	}
}

// run compresses and deletes old segment files after each wakeup, until ctx is done or the store fails. It retries
// other errors at the next wakeup, and logs only the first of consecutive ones.
func (t *tidier) run(ctx context.Context) {
	health := t.series.health
	warned := false
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.wakeup:
		}

		err := t.tidy(ctx)
		if ctx.Err() != nil || health.err() != nil {
			return
		}
		if err != nil && !warned {
			health.log.Warn("The store cannot pack or delete files, and will try again. Check its disk.", "err", err)
		}
		warned = err != nil
	}
}

// tidy deletes the segment files of truncated records and compresses full ones, until nothing is left to do.
func (t *tidier) tidy(ctx context.Context) error {
	for {
		if more, err := t.tidyOnce(ctx); err != nil || !more {
			return err
		}
	}
}

// tidyOnce deletes the segment files whose records were truncated, and packs (compresses) at most one segment of each
// append-only series. It reports whether it packed any, in which case there may be more to do.
func (t *tidier) tidyOnce(ctx context.Context) (packedAny bool, err error) {
	t.workMu.Lock()
	defer t.workMu.Unlock()

	// Act only on the extents (record ranges) of a completed flush, because a crash would undo later appends and
	// truncations.
	flush := t.latestFlush.Load()
	t.series.health.waitForFlush(flush.done)
	if err := errors.Join(t.series.health.err(), ctx.Err()); err != nil {
		return false, err
	}

	// Delete before packing, because deleting also works on a full disk.
	for i, first := range t.oldestNeededRecords(flush.extents) {
		if err := t.series.series[i].removeBefore(flush.extents[i], first); err != nil {
			return false, fmt.Errorf("deleting pruned records: %w", err)
		}
	}

	for i, s := range t.series.series {
		// A series without an index has records of a fixed length. Those are hashes and numbers, which hardly compress.
		if s.index == nil || t.noPacking {
			continue
		}

		e := flush.extents[i]
		seg, ok := s.values.nextToPack(e.length)
		if !ok {
			continue
		}

		// Size the frames for about frameRecords records of average length.
		recordBytes := min(e.length/max(e.position(e.End), 1), frameBytesMax)
		frameBytes := min(max(frameRecords*recordBytes, frameBytesMin), frameBytesMax)
		if err := t.packSegment(ctx, &s.values, seg, frameBytes); err != nil {
			return false, fmt.Errorf("packing %s: %w", s.values.segmentPath(seg), err)
		}
		packedAny = true
	}
	return packedAny, nil
}

// packSegment replaces a plain segment file with a packed (compressed) one. It never writes to the plain file, which
// checkpoints may share.
func (t *tidier) packSegment(ctx context.Context, file *segmentedFile, seg segment, frameBytes int64) error {
	plain := file.segmentPath(seg)
	temp := plain + packingSuffix
	err := t.writePacked(ctx, file, seg, frameBytes)
	if err == nil {
		// If the store has failed meanwhile, its files must stay as they are.
		err = file.health.err()
	}
	if err == nil {
		err = t.fs.Rename(temp, plain+packedSuffix)
	}
	if err != nil {
		return errors.Join(err, removeIfExists(t.fs, temp))
	}

	// The new name must be durable before the plain file is removed, or a crash could lose both.
	if err := errors.Join(syncDir(file.fs, t.series.dir), file.health.err()); err != nil {
		return err
	}
	return errors.Join(file.markPacked(seg), removeIfExists(file.fs, plain))
}

// writePacked compresses seg into a temporary file next to it, and syncs that file.
func (t *tidier) writePacked(ctx context.Context, file *segmentedFile, seg segment, frameBytes int64) (err error) {
	from, err := t.fs.Open(file.segmentPath(seg))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, from.Close()) }()

	to, err := t.fs.Create(file.segmentPath(seg)+packingSuffix, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, to.Close()) }()

	if err := file.codec.packSegment(ctx, to, from, seg.size(), frameBytes); err != nil {
		return err
	}
	return to.Sync()
}

// removeIfExists removes a file if it exists.
func removeIfExists(fs vfs.FS, path string) error {
	if err := fs.Remove(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// pin keeps the records in some extents (the record ranges of the append-only series), and all later records, from
// being deleted until unpin is called with its result. held must be extents that the caller has already pinned, or nil
// for the current ones.
func (t *tidier) pin(held *extents) *extents {
	t.mu.Lock()
	defer t.mu.Unlock()
	pinned := cmp.Or(held, t.currentExtents.Load())
	t.pins[pinned]++
	return pinned
}

// unpin releases a reader's pin, which has kept the files of its records from being deleted.
func (t *tidier) unpin(pinned *extents) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.pins[pinned]--
	if t.pins[pinned] > 0 {
		return
	}

	delete(t.pins, pinned)

	// If this reader saw an older state, it may have been the one that kept truncated records from being deleted.
	if t.isBlockedByReader && pinned != t.currentExtents.Load() {
		t.wake()
	}
}

// oldestNeededRecords returns the first record of each append-only series that must not be deleted, because a reader
// has pinned it or a restart after a crash would need it. durable has the record ranges as of the last flush. It also
// sets isBlockedByReader, so that unpin knows to trigger another pass.
func (t *tidier) oldestNeededRecords(durable extents) []uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.isBlockedByReader = false
	needed := make([]uint64, len(durable))
	for i, e := range durable {
		first := e.First
		for pinned := range t.pins {
			first = min(first, (*pinned)[i].First)
		}

		// A series may start at a number above 0, its base, and a reader may predate that start. No record exists
		// before it.
		needed[i] = max(first, e.base)
		t.isBlockedByReader = t.isBlockedByReader || needed[i] < e.First
	}
	return needed
}

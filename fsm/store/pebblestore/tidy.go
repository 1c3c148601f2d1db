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

// newTidier returns a tidier that has not been started. current points to the store's extents.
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

// start starts the background goroutine, which t.stop ends. The current extents must be durable.
func (t *tidier) start() {
	// Record them as a completed flush, so that the first pass runs immediately.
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

// recordFlush records that a flush of the current extents has started, and wakes the goroutine. No commit may run
// between the start of the flush and this call.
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

// run tidies after each wakeup, until ctx is done or the store fails. It retries other errors at the next wakeup, and
// logs only the first of consecutive ones.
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

// tidy deletes and packs segments until nothing is left to do.
func (t *tidier) tidy(ctx context.Context) error {
	for {
		if more, err := t.tidyOnce(ctx); err != nil || !more {
			return err
		}
	}
}

// tidyOnce waits for the latest flush, deletes all segments that are no longer needed, and packs at most one segment of
// each series. It reports whether it packed any, in which case there may be more to do.
func (t *tidier) tidyOnce(ctx context.Context) (packedAny bool, err error) {
	t.workMu.Lock()
	defer t.workMu.Unlock()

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
		// Records of a fixed length are hashes and numbers, which hardly compress.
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

// packSegment replaces a plain segment with a packed one. It never writes to the plain file, which checkpoints may
// share.
func (t *tidier) packSegment(ctx context.Context, file *segmentedFile, seg segment, frameBytes int64) error {
	plain := file.segmentPath(seg)
	temp := plain + packingSuffix
	err := t.writePacked(ctx, file, seg, frameBytes)
	if err == nil {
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

// pin keeps the records of some extents, and all later records, on disk until unpin is called with its result. held
// must be extents that the caller has already pinned, or nil for the current ones.
func (t *tidier) pin(held *extents) *extents {
	t.mu.Lock()
	defer t.mu.Unlock()
	pinned := cmp.Or(held, t.currentExtents.Load())
	t.pins[pinned]++
	return pinned
}

// unpin releases a pin that pin has returned.
func (t *tidier) unpin(pinned *extents) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.pins[pinned]--
	if t.pins[pinned] > 0 {
		return
	}

	delete(t.pins, pinned)

	// This may have been the reader that kept cut records from being deleted.
	if t.isBlockedByReader && pinned != t.currentExtents.Load() {
		t.wake()
	}
}

// oldestNeededRecords returns the first record of each series that a reader, or a restart after a crash, may need.
// durable has the flushed extents. It also sets isBlockedByReader.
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

		// A reader may predate the cut that set the start of a new series. No record exists before that start.
		needed[i] = max(first, e.base)
		t.isBlockedByReader = t.isBlockedByReader || needed[i] < e.First
	}
	return needed
}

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

// tidier deletes the segments that were cut, and packs full ones. It acts only on what Pebble has flushed: a crash
// undoes later cuts, and later records are then overwritten.
type tidier struct {
	series *seriesSet
	// fs does not freeze. If a packed file cannot be written, the plain one is still there, so the store goes on.
	fs          vfs.FS
	current     *atomic.Pointer[extents]   // of the store
	latestFlush atomic.Pointer[flushState] // the one that began last
	noPacking   bool
	wakeup      chan struct{}
	stop        func() // ends the goroutine and waits for it

	// workMu is held for each step, and by Checkpoint, whose files must not be renamed or deleted.
	workMu sync.Mutex

	mu                sync.Mutex
	pins              map[*extents]int // guarded by mu; the number of readers that may need these records
	isBlockedByReader bool             // guarded by mu; a reader has kept cut records from being deleted
}

// flushState is a flush of Pebble. When done is closed and the store has not failed, the extents are durable.
type flushState struct {
	extents extents
	done    <-chan struct{}
}

func newTidier(series *seriesSet, opts *Options, current *atomic.Pointer[extents]) *tidier {
	return &tidier{
		series:    series,
		fs:        opts.FS,
		noPacking: opts.NoPacking,
		current:   current,
		wakeup:    make(chan struct{}, 1),
		stop:      func() {},
		pins:      map[*extents]int{},
	}
}

// start starts the goroutine. The current extents must be durable.
func (t *tidier) start() {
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

// recordFlush records that a flush has begun. No commit may run between its beginning and this call.
func (t *tidier) recordFlush(done <-chan struct{}) {
	t.latestFlush.Store(&flushState{*t.current.Load(), done})
	t.wake()
}

func (t *tidier) wake() {
	select {
	case t.wakeup <- struct{}{}:
	default:
	}
}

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

// tidy takes steps until nothing is left to do.
func (t *tidier) tidy(ctx context.Context) error {
	for {
		if more, err := t.tidyOnce(ctx); err != nil || !more {
			return err
		}
	}
}

// tidyOnce deletes all that it may, and then packs one segment of each series. Deleting comes first, because it works
// on a full disk.
func (t *tidier) tidyOnce(ctx context.Context) (packedAny bool, err error) {
	t.workMu.Lock()
	defer t.workMu.Unlock()

	flush := t.latestFlush.Load()
	t.series.health.waitForFlush(flush.done)
	if err := errors.Join(t.series.health.err(), ctx.Err()); err != nil {
		return false, err
	}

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

		recordBytes := min(e.length/max(e.position(e.End), 1), frameBytesMax)
		frameBytes := min(max(frameRecords*recordBytes, frameBytesMin), frameBytesMax)
		if err := t.packSegment(ctx, &s.values, seg, frameBytes); err != nil {
			return false, fmt.Errorf("packing %s: %w", s.values.segmentPath(seg), err)
		}
		packedAny = true
	}
	return packedAny, nil
}

// packSegment replaces a plain segment with a packed one. It never writes into the plain file, which checkpoints may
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

	// The new name must be durable before the old one goes.
	if err := errors.Join(syncDir(file.fs, t.series.dir), file.health.err()); err != nil {
		return err
	}
	return errors.Join(file.markPacked(seg), removeIfExists(file.fs, plain))
}

// writePacked durably writes the packed form of g under its temporary name.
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

// pin keeps the records of some extents, and all later records, on the disk until unpin. held are extents that the
// caller has already pinned, or nil for the current ones.
func (t *tidier) pin(held *extents) *extents {
	t.mu.Lock()
	defer t.mu.Unlock()
	pinned := cmp.Or(held, t.current.Load())
	t.pins[pinned]++
	return pinned
}

func (t *tidier) unpin(pinned *extents) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.pins[pinned]--
	if t.pins[pinned] > 0 {
		return
	}

	delete(t.pins, pinned)
	if t.isBlockedByReader && pinned != t.current.Load() {
		t.wake()
	}
}

// oldestNeededRecords returns the first record of each series that a reader, or a start after a crash, may need.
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

		// A reader may be older than the cut that said where the series begins.
		needed[i] = max(first, e.base)
		t.isBlockedByReader = t.isBlockedByReader || needed[i] < e.First
	}
	return needed
}

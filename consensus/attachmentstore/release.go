package attachmentstore

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"

	"github.com/hashicorp/raft"
)

// HasStaged reports whether any staged attachments are still on disk.
func (l *Log) HasStaged() bool {
	// The list of segments omits one whose removal is incomplete.
	files, err := readDir(l.staged.dir)
	return err != nil || len(files) > 0
}

// Release durably overwrites the staged attachments, unless an entry after the snapshot index refers to them. That
// includes the attachments of rejected proofs, of entries that another leader has replaced, and of writes that a crash
// interrupted.
//
// The permanent store, [Log.Attachments], must have been synced for that snapshot. Call Release from one goroutine at a
// time.
func (l *Log) Release(snapshot uint64) error {
	segments, err := l.finalizeStagedSegments(snapshot)
	if err != nil {
		return err
	}
	if err := errors.Join(l.forgetTruncated(), l.staged.removeTombstones()); err != nil || len(segments) == 0 {
		return err
	}

	// Entries are staged in log order, so the locations in each segment ascend, as zeroExcept requires.
	needed := map[uint32][]Location{}
	err = l.forEachStagedEntry(snapshot+1, math.MaxUint64, func(_ *raft.Log, location Location) error {
		needed[location.Segment] = append(needed[location.Segment], location)
		return nil
	})
	if err != nil {
		return err
	}

	for _, seg := range segments {
		if err := l.staged.zeroExcept(seg, needed[seg.number]); err != nil {
			return err
		}
	}
	return nil
}

// finalizeStagedSegments prepares to overwrite the staged attachments. It stops reads of those up to the index
// snapshot, closes the active segment to appends, and returns all staged segments. Every Raft entry that refers to one
// of them is already in the log, because stagingMu excludes [Log.StoreLogs].
func (l *Log) finalizeStagedSegments(snapshot uint64) ([]*segment, error) {
	l.stagingMu.Lock()
	defer l.stagingMu.Unlock()

	// The entries of a failed append are not in the log now, but may be after a restart, and then need their
	// attachments.
	if l.appendFailed.Load() {
		return nil, errors.New("attachments cannot be released until the next restart because a Raft log append failed")
	}
	l.releasedIndex = snapshot

	l.staged.mu.Lock()
	defer l.staged.mu.Unlock()
	return slices.Clone(l.staged.segments), l.staged.finalizeActiveSegment()
}

// forgetTruncated forgets which ledger entries belong to the Raft entries that were compacted out of the log, so that
// their attachments can be pruned.
func (l *Log) forgetTruncated() error {
	first, err := l.FirstIndex()
	if err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.entryRanges, func(index uint64, _ entryRange) bool { return index < first })
	return nil
}

// forEachStagedEntry calls visit for each Raft entry from first to last that has attachments, with their location in
// the staging files.
func (l *Log) forEachStagedEntry(first, last uint64, visit func(*raft.Log, Location) error) error {
	end, err := l.LastIndex()
	if err != nil {
		return err
	}

	for index := first; index <= min(last, end); index++ {
		var log raft.Log
		err := l.LogStore.GetLog(index, &log)
		if errors.Is(err, raft.ErrLogNotFound) {
			continue // Raft has truncated its log meanwhile
		}
		if err != nil {
			return fmt.Errorf("read entry %d of the Raft log: %w", index, err)
		}
		if len(log.Extensions) == 0 {
			continue
		}

		location, err := decodeLocation(&log)
		if err != nil {
			return err
		}
		if err := visit(&log, location); err != nil {
			return err
		}
	}
	return nil
}

// zeroExcept durably zeroes a finalized segment, except for the given locations, which must ascend. If there are none,
// it removes the segment.
func (s *Store) zeroExcept(seg *segment, locations []Location) error {
	if len(locations) == 0 {
		return s.removeSegment(seg)
	}

	return s.withSegmentFile(seg.number, os.O_RDWR, func(file *os.File) error {
		var from int64
		for _, location := range locations {
			if err := zeroRange(file, from, int64(location.Offset)); err != nil {
				return err
			}
			from = int64(location.Offset) + int64(location.Length)
		}

		return zeroFrom(file, from)
	})
}

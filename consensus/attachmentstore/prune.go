package attachmentstore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"slices"
	"syscall"
)

// PruneBefore deletes the attachments of the ledger entries before first, in whole segments. The attachments of entries
// that are never pruned, such as agents' stored notes (memories), move to the active segment. keptEntries returns their
// indexes, and is called only if a segment can be pruned.
//
// A segment stays while Raft's log or a Raft snapshot refers to it, because another voter may still need its
// attachments. A later call deletes it. Call PruneBefore from one goroutine at a time.
func (l *Log) PruneBefore(ctx context.Context, first int64, keptEntries func() (map[int64]bool, error)) error {
	due, err := l.Attachments.prunableSegments(first)
	if err != nil {
		return err
	}

	needed := l.oldestNeededEntry()
	due = slices.DeleteFunc(due, func(seg *segment) bool { return seg.last >= needed })
	if len(due) == 0 {
		return nil
	}

	keep, err := keptEntries()
	if err != nil {
		return err
	}

	// Continue after a failure. On a full disk no attachment can move, but deleting other segments frees space.
	var failure error
	for _, seg := range due {
		if ctx.Err() != nil {
			break
		}
		if err := l.Attachments.pruneSegment(seg, first, keep); err != nil {
			failure = fmt.Errorf("prune attachments: %w", err)
		}
	}
	return errors.Join(failure, ctx.Err())
}

// oldestNeededEntry returns the lowest ledger entry whose attachments [Log.GetLog] may need to rebuild a Raft entry
// that is still in the log, or [math.MaxInt64].
func (l *Log) oldestNeededEntry() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()

	oldest := int64(math.MaxInt64)
	for _, entries := range l.entryRanges {
		oldest = min(oldest, entries.first)
	}
	return oldest
}

// prunableSegments returns the finalized segments that have only ledger entries before first, the pruning boundary,
// oldest first. It omits those in which pruneSegment has found nothing to delete at this boundary.
func (s *Store) prunableSegments(first int64) (due []*segment, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	// Start a new segment whenever the boundary advances. A quiet region would otherwise need years to fill one, and
	// could prune nothing until then.
	if first > s.pruneBoundary {
		s.pruneBoundary = first
		if err := s.finalizeActiveSegment(); err != nil {
			return nil, fmt.Errorf("prune attachments: %w", err)
		}
	}

	for _, seg := range s.segments {
		if seg.finalized && seg.last < first && seg.skippedAt < first {
			due = append(due, seg)
		}
	}
	return due, nil
}

// pruneSegment moves the attachments of the entries in keep from a finalized segment to the active one, and removes the
// finalized segment. It leaves a segment that is in use, or that has nothing to delete. first is the pruning boundary,
// the oldest ledger entry that stays.
func (s *Store) pruneSegment(seg *segment, first int64, keep map[int64]bool) error {
	s.eraseMu.Lock()
	defer s.eraseMu.Unlock()
	s.pruneMu.Lock()
	defer s.pruneMu.Unlock()

	// Another hard link means that a copy of the state uses the file, such as a Raft snapshot that is being sent.
	// Removal would zero that copy too.
	if info, err := os.Stat(s.path(seg)); err == nil && hasOtherLinks(info) {
		return nil
	}

	// A damaged segment stays, because its removal could hide the loss of an attachment that must be kept.
	var kept []byte
	err := s.scanSegment(seg, func(_ int64, rec *parsedRecord) (isDamaged bool) {
		if !keep[rec.entry] {
			return false
		}
		if !rec.isIntact() {
			return !s.isErased(rec)
		}

		kept = append(kept, rec.encoded...)
		return false
	})
	if err != nil {
		return err
	}

	// If every record is kept, moving them frees nothing. Skip the segment until the boundary advances.
	if nothingToGain := len(kept) > 0 && int64(len(kept)) == seg.size; nothingToGain {
		s.mu.Lock()
		defer s.mu.Unlock()
		seg.skippedAt = first
		return nil
	}
	return s.replaceSegment(seg, kept)
}

// replaceSegment appends the records to keep of a segment to the active one, and removes that segment. No erasure
// and no read may run meanwhile.
func (s *Store) replaceSegment(seg *segment, kept []byte) error {
	// Copy only what no other segment has. A crash may have interrupted an earlier attempt after it had copied them.
	kept, err := s.missingExcept(seg.number, kept)
	if err != nil {
		return err
	}
	if _, err := s.Append(kept); err != nil {
		return err
	}

	// The readers of a backup see only finalized segments.
	if s.isBackup {
		if err := s.Close(); err != nil {
			return err
		}
	}
	return s.removeSegment(seg)
}

// hasOtherLinks reports whether a file has more than one hard link.
func hasOtherLinks(file fs.FileInfo) bool {
	stat, ok := file.Sys().(*syscall.Stat_t)
	return ok && stat.Nlink > 1
}

// dropSegment removes a deleted segment's spans, its runs of adjacent records, from the index. They are listed by group
// of consecutive ledger entries.
func (x *index) dropSegment(seg *segment) {
	x.mu.Lock()
	defer x.mu.Unlock()

	if x.indexedBytes[seg.number] == 0 {
		return
	}
	delete(x.indexedBytes, seg.number)

	for group, spans := range x.spans {
		if group > seg.last/groupEntries {
			continue
		}

		x.spans[group] = slices.DeleteFunc(spans, func(sp span) bool { return sp.Segment == seg.number })
		if len(x.spans[group]) == 0 {
			delete(x.spans, group)
		}
	}
}

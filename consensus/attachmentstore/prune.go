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

// PruneBefore deletes the attachments of the entries before first, in whole segments. The attachments of the lasting
// entries, such as memories, move to the latest segment. lasting is called only if a segment is due.
//
// A segment stays while Raft's log or a Raft snapshot has it, because another voter may still need its attachments. A
// later call deletes it. Call PruneBefore from one goroutine at a time.
func (l *Log) PruneBefore(ctx context.Context, first int64, lasting func() (map[int64]bool, error)) error {
	due, err := l.Attachments.segmentsBefore(first)
	if err != nil {
		return err
	}

	needed := l.oldestApplied()
	due = slices.DeleteFunc(due, func(one *segment) bool { return one.last >= needed })
	if len(due) == 0 {
		return nil
	}

	keep, err := lasting()
	if err != nil {
		return err
	}

	// On a full disk no attachment can move, but other segments can go and make room.
	var failure error
	for _, one := range due {
		if ctx.Err() != nil {
			break
		}
		if err := l.Attachments.prune(one, first, keep); err != nil {
			failure = fmt.Errorf("prune attachments: %w", err)
		}
	}
	return errors.Join(failure, ctx.Err())
}

// oldestApplied returns the lowest ledger entry whose attachments [Log.GetLog] may need, or [math.MaxInt64].
func (l *Log) oldestApplied() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()

	oldest := int64(math.MaxInt64)
	for _, entries := range l.applied {
		oldest = min(oldest, entries.first)
	}
	return oldest
}

// segmentsBefore returns the sealed segments that have only entries before first, oldest first.
func (s *Store) segmentsBefore(first int64) (due []*segment, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	// Each cut begins a new segment. A quiet region would otherwise need years to fill one.
	if first > s.cut {
		s.cut = first
		if err := s.end(); err != nil {
			return nil, fmt.Errorf("prune attachments: %w", err)
		}
	}

	for _, one := range s.segments {
		if one.sealed && one.last < first && one.keptAt < first {
			due = append(due, one)
		}
	}
	return due, nil
}

// prune moves the lasting attachments out of a sealed segment, and removes it.
func (s *Store) prune(one *segment, first int64, keep map[int64]bool) error {
	s.overwriting.Lock()
	defer s.overwriting.Unlock()
	s.moving.Lock()
	defer s.moving.Unlock()

	info, err := os.Stat(s.path(one))
	if err != nil || hasOtherLinks(info) {
		return err
	}
	records, err := os.ReadFile(s.path(one))
	if err != nil {
		return err
	}

	var lasting []byte
	frames(records, func(at int, f *frame) {
		if keep[f.entry] && f.there() {
			lasting = append(lasting, records[at:at+f.size]...)
		}
	})

	if nothingToGain := len(lasting) > 0 && len(lasting) == len(records); nothingToGain {
		s.mu.Lock()
		defer s.mu.Unlock()
		one.keptAt = first
		return nil
	}

	// After a crash, the attachments may have moved already.
	lasting, err = s.missingBeside(one.number, lasting)
	if err != nil {
		return err
	}
	if _, err := s.Append(lasting); err != nil {
		return err
	}
	return s.remove(one)
}

func hasOtherLinks(file fs.FileInfo) bool {
	stat, ok := file.Sys().(*syscall.Stat_t)
	return ok && stat.Nlink > 1
}

// remove deletes a sealed segment. It overwrites the file first, because no later erasure can reach its bytes.
func (s *Store) remove(one *segment) error {
	err := s.with(one.number, func(file *os.File, size int64) error {
		return errors.Join(zero(file, 0, size), file.Sync())
	})
	// A file system that needs room for that does not write in place, so overwriting is of no use there.
	if err != nil && !errors.Is(err, syscall.ENOSPC) {
		return err
	}

	s.index.drop(one)

	s.mu.Lock()
	defer s.mu.Unlock()
	if err := os.Remove(s.path(one)); err != nil {
		return err
	}
	s.segments = slices.DeleteFunc(s.segments, func(other *segment) bool { return other == one })
	return nil
}

// drop forgets the spans of a segment.
func (x *index) drop(gone *segment) {
	x.mu.Lock()
	defer x.mu.Unlock()

	if x.readTo[gone.number] == 0 {
		return
	}
	delete(x.readTo, gone.number)

	for group, spans := range x.spans {
		if group > gone.last/groupEntries {
			continue
		}

		x.spans[group] = slices.DeleteFunc(spans, func(one span) bool { return one.Segment == gone.number })
		if len(x.spans[group]) == 0 {
			delete(x.spans, group)
		}
	}
}

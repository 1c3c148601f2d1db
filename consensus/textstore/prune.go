package textstore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"slices"
	"syscall"

	"github.com/hashicorp/raft"
)

// PruneBefore deletes the texts of the entries before first, in whole segments. The texts of the lasting entries, such
// as memories, move to the newest segment. lasting is called only if a segment is due.
//
// A segment stays while Raft's log or a Raft snapshot has it, because another voter may still need its texts. A later
// call deletes it. Call PruneBefore from one goroutine at a time.
func (l *Log) PruneBefore(ctx context.Context, first int64, lasting func() (map[int64]bool, error)) error {
	due, err := l.Texts.segmentsBefore(first)
	if err != nil || len(due) == 0 {
		return err
	}

	named, err := l.oldestSegment(ctx)
	if err != nil || due[0].number >= named {
		return err
	}
	keep, err := lasting()
	if err != nil {
		return err
	}

	// On a full disk no text can move, but other segments can go and make room.
	var failure error
	for _, one := range due {
		if one.number >= named || ctx.Err() != nil {
			break
		}
		if err := l.Texts.prune(one, first, keep); err != nil {
			failure = fmt.Errorf("prune texts: %w", err)
		}
	}
	return errors.Join(failure, ctx.Err())
}

// oldestSegment returns the lowest number of a segment that the log names, or [math.MaxUint32].
func (l *Log) oldestSegment(ctx context.Context) (uint32, error) {
	first, err := l.FirstIndex()
	if err != nil {
		return 0, err
	}
	last, err := l.LastIndex()
	if err != nil {
		return 0, err
	}

	for index := max(first, 1); index <= last && ctx.Err() == nil; index++ {
		var entry raft.Log
		err := l.LogStore.GetLog(index, &entry)
		if errors.Is(err, raft.ErrLogNotFound) {
			continue // Raft has shortened its log meanwhile
		}
		if err != nil {
			return 0, fmt.Errorf("read entry %d of the Raft log: %w", index, err)
		}

		// Later entries were stored later, so none of them names an older segment.
		if place, err := placeOf(&entry); err != nil || place.Length > 0 {
			return place.Segment, err
		}
	}
	return math.MaxUint32, ctx.Err()
}

// segmentsBefore returns the sealed segments that have only entries before first, oldest first.
func (s *Store) segmentsBefore(first int64) (due []*segment, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	// Each cut begins a new segment. A quiet region would otherwise need years to fill one.
	if first > s.cut {
		s.cut = first
		if err := s.end(); err != nil {
			return nil, fmt.Errorf("prune texts: %w", err)
		}
	}

	for _, one := range s.segments {
		if one.sealed && one.last < first && one.keptAt < first {
			due = append(due, one)
		}
	}
	return due, nil
}

// prune moves the lasting texts out of a sealed segment, and removes it.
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

	// After a crash, the texts may have moved already.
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
		_, err := file.WriteAt(make([]byte, size), 0)
		return errors.Join(err, file.Sync())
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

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

// HasStaged reports whether any file of staged attachments exists.
func (l *Log) HasStaged() bool { return len(l.staged.list()) > 0 }

// Release durably overwrites every staged byte that no Raft entry after a snapshot names. That includes the attachments
// of rejected proofs, of entries that another leader has replaced, and of writes that a crash interrupted.
//
// Texts must have been synced for that snapshot. Call Release from one goroutine at a time.
func (l *Log) Release(snapshot uint64) error {
	segments, err := l.sealStaged(snapshot)
	if err != nil {
		return err
	}
	if err := l.forgetTruncated(); err != nil || len(segments) == 0 {
		return err
	}

	// Entries are staged in the order of the log, so the places of a segment ascend.
	needed := map[uint32][]Location{}
	err = l.visitStaged(snapshot+1, math.MaxUint64, func(_ *raft.Log, place Location) error {
		needed[place.Segment] = append(needed[place.Segment], place)
		return nil
	})
	if err != nil {
		return err
	}

	for _, one := range segments {
		if err := l.staged.keepOnly(one, needed[one.number]); err != nil {
			return err
		}
	}
	return nil
}

// sealStaged returns all staged segments. Every Raft entry that names one of them is already in the log.
func (l *Log) sealStaged(snapshot uint64) ([]*segment, error) {
	l.staging.Lock()
	defer l.staging.Unlock()

	if l.uncertain.Load() {
		return nil, errors.New("attachments cannot be released until the next restart because a Raft log append failed")
	}
	l.released = snapshot

	l.staged.mu.Lock()
	defer l.staged.mu.Unlock()
	return slices.Clone(l.staged.segments), l.staged.end()
}

// forgetTruncated forgets the applied Raft entries that the log no longer has.
func (l *Log) forgetTruncated() error {
	first, err := l.FirstIndex()
	if err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.applied, func(index uint64, _ entryRange) bool { return index < first })
	return nil
}

// visitStaged visits the stored Raft entries from first to last that name a place.
func (l *Log) visitStaged(first, last uint64, visit func(*raft.Log, Location) error) error {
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

		place, err := placeOf(&log)
		if err != nil {
			return err
		}
		if err := visit(&log, place); err != nil {
			return err
		}
	}
	return nil
}

// keepOnly durably overwrites a sealed segment outside of some ascending places. Without any, it removes the segment.
func (s *Store) keepOnly(one *segment, places []Location) error {
	if len(places) == 0 {
		return s.remove(one)
	}

	return s.with(one.number, func(file *os.File, size int64) error {
		var from int64
		for _, place := range places {
			if err := zero(file, from, int64(place.Offset)); err != nil {
				return err
			}
			from = int64(place.Offset) + int64(place.Length)
		}

		if err := zero(file, from, size); err != nil {
			return err
		}
		return file.Sync()
	})
}

// zero overwrites the bytes from ≤ offset < to.
func zero(file *os.File, from, to int64) error {
	_, err := file.WriteAt(make([]byte, max(0, to-from)), from)
	return err
}

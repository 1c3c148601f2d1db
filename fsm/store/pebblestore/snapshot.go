package pebblestore

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/bizra/bizra/fsm/store"
)

type snapshot struct {
	store   *Store
	mu      sync.RWMutex
	snap    *pebble.Snapshot        // guarded by mu; nil once closed
	extents func() (extents, error) // read at the first call
	pinned  *extents                // guarded by mu; not newer than snap; nil after AllowCuts
}

// beginCall begins a call that uses snap. The store cannot be closed meanwhile, because it counts the snapshot as open.
func (s *snapshot) beginCall() error {
	s.mu.RLock()
	err := s.store.health.err()
	if s.snap == nil {
		err = store.ErrClosed
	}
	if err != nil {
		s.mu.RUnlock()
	}
	return err
}

func (s *snapshot) Get(key []byte) ([]byte, error) {
	if err := s.beginCall(); err != nil {
		return nil, err
	}
	defer s.mu.RUnlock()

	at := store.FindSeries(s.store.series.specs, key)
	if at < 0 {
		return getFromPebble(s.snap, key)
	}

	list, err := s.extents()
	if err != nil {
		return nil, err
	}

	pinned := s.store.tidier.pin(s.pinned)
	defer s.store.tidier.unpin(pinned)
	return s.store.series.get(at, key, list[at].cutAt((*pinned)[at].First))
}

func (s *snapshot) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	if err := s.beginCall(); err != nil {
		return err
	}

	list, err := s.extents()
	isEmptyRange := upper != nil && bytes.Compare(lower, upper) >= 0
	if err != nil || isEmptyRange {
		s.mu.RUnlock()
		return err
	}

	// Pebble needs nil for an empty lower bound, and this copy of an empty slice is nil.
	lowerBound := append([]byte(nil), lower...)
	it, err := s.snap.NewIter(&pebble.IterOptions{LowerBound: lowerBound, UpperBound: upper})

	// visit may need the mutex. So the scan releases it, and keeps the store and its files by these counts instead.
	s.store.openReaders.Add(1)
	defer s.store.openReaders.Add(-1)
	pinned := s.store.tidier.pin(s.pinned)
	defer s.store.tidier.unpin(pinned)
	s.mu.RUnlock()
	if err != nil {
		return fmt.Errorf("scanning: %w", err)
	}

	list = slices.Clone(list)
	for i, e := range *pinned {
		list[i] = list[i].cutAt(e.First)
	}

	err = s.store.series.mergeScan(it, list, lower, upper, visit)
	if errors.Is(err, store.ErrStopScan) {
		err = nil
	}
	return errors.Join(err, it.Close())
}

// mergeScan visits the records of Pebble and those of the series, in the order of their keys.
func (set *seriesSet) mergeScan(
	it *pebble.Iterator, list extents, lower, upper []byte, visit func(key, value []byte) error,
) error {
	it.First()

	// visitPebbleBefore visits Pebble's next records, as long as the first byte of their key is less than before.
	visitPebbleBefore := func(prefix int) error {
		for ; it.Valid() && int(it.Key()[0]) < prefix; it.Next() {
			if store.FindSeries(set.specs, it.Key()) >= 0 {
				continue // see extentsKey
			}
			if err := visit(it.Key(), it.Value()); err != nil {
				return err
			}
		}
		return it.Error()
	}

	for _, at := range set.prefixOrder {
		s := set.series[at]
		end := list[at].End
		if upper != nil {
			end = min(end, s.Seek(upper))
		}
		if err := visitPebbleBefore(int(s.Prefix)); err != nil {
			return err
		}
		if err := s.scan(list[at], s.Seek(lower), end, visit); err != nil {
			return err
		}
	}

	return visitPebbleBefore(1 << 8)
}

// scan visits the records from ≤ n < to that were not cut.
func (s *series) scan(e extent, from, to uint64, visit func(key, value []byte) error) (err error) {
	var key, value []byte
	readers := seriesReaders{&readAhead{file: &s.values}, &readAhead{file: s.index}}
	for n := max(from, e.First); n < to && err == nil; n++ {
		value, err = s.readValue(readers, value[:0], e.position(n))
		if err == nil {
			key = s.AppendKey(key[:0], n)
			err = visit(key, value)
		}
	}
	return err
}

func (s *snapshot) AllowCuts() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unpinLocked()
}

func (s *snapshot) unpinLocked() {
	if s.pinned != nil {
		s.store.tidier.unpin(s.pinned)
		s.pinned = nil
	}
}

func (s *snapshot) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.snap == nil {
		return store.ErrClosed
	}

	err := s.snap.Close()
	s.snap = nil
	s.unpinLocked()
	s.store.openReaders.Add(-1)
	if err != nil {
		return fmt.Errorf("closing a snapshot: %w", err)
	}
	return nil
}

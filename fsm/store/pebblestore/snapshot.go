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

// snapshot is a [store.Snapshot]: a Pebble snapshot, plus the records of the series that its extents count.
type snapshot struct {
	store   *Store
	mu      sync.RWMutex
	snap    *pebble.Snapshot        // guarded by mu; nil once closed
	extents func() (extents, error) // read at the first call
	pinned  *extents                // guarded by mu; no later than snap; nil after AllowCuts
}

// beginCall read-locks mu for a call that uses snap. If it succeeds, the caller must unlock mu. It returns an error,
// without holding the lock, if the snapshot is closed or the store has failed. The store cannot be closed during the
// call, because it counts the snapshot as open.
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

// Get implements store.Snapshot. It reads the records of append-only series from their files, within the extents
// (record ranges) that the snapshot counts, and all other keys from Pebble.
func (s *snapshot) Get(key []byte) ([]byte, error) {
	if err := s.beginCall(); err != nil {
		return nil, err
	}
	defer s.mu.RUnlock()

	seriesIndex := store.FindSeries(s.store.series.specs, key)
	if seriesIndex < 0 {
		return getFromPebble(s.snap, key)
	}

	list, err := s.extents()
	if err != nil {
		return nil, err
	}

	// The pin keeps the files from being deleted during the read. After AllowCuts, the snapshot has no pin of its own,
	// so this pins the current extents. Records that were truncated since the snapshot may be gone, and read as pruned.
	pinned := s.store.tidier.pin(s.pinned)
	defer s.store.tidier.unpin(pinned)
	return s.store.series.get(seriesIndex, key, list[seriesIndex].cutAt((*pinned)[seriesIndex].First))
}

// Scan implements store.Snapshot. It merges Pebble's records with those of the append-only series, which are kept in
// files, within the extents (record ranges) that the snapshot counts.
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

	// visit may call the snapshot and need mu, so release it. The reader count keeps the store open instead, and the
	// pin keeps the files from being deleted.
	s.store.openReaders.Add(1)
	defer s.store.openReaders.Add(-1)
	pinned := s.store.tidier.pin(s.pinned)
	defer s.store.tidier.unpin(pinned)
	s.mu.RUnlock()
	if err != nil {
		return fmt.Errorf("scanning: %w", err)
	}

	// After AllowCuts, the snapshot has not protected its files, so skip the records that were truncated since.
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

// mergeScan visits the records with lower ≤ key < upper in key order, both those in Pebble and those of the append-only
// series, which are kept in files. Each series owns all keys with one first byte. The iterator must already have the
// bounds, and list has the series' record ranges in the same snapshot.
func (set *seriesSet) mergeScan(
	it *pebble.Iterator, list extents, lower, upper []byte, visit func(key, value []byte) error,
) error {
	it.First()

	// visitPebbleBefore visits Pebble's next records, as long as the first byte of their key is less than prefix.
	visitPebbleBefore := func(prefix int) error {
		for ; it.Valid() && int(it.Key()[0]) < prefix; it.Next() {
			if store.FindSeries(set.specs, it.Key()) >= 0 {
				continue // the store's own record of those ranges; see extentsKey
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

	// Visit the remaining records, which follow the last series.
	return visitPebbleBefore(1 << 8)
}

// scan visits the series' records from ≤ n < to, skipping those before e.First, which were truncated. to must not
// exceed e.End.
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

// AllowCuts implements store.Snapshot. It lets the store delete the files of truncated records, even if the snapshot
// includes them.
func (s *snapshot) AllowCuts() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unpinLocked()
}

// unpinLocked releases the pin that keeps the snapshot's files from being deleted, if it still has one. The caller must
// hold mu for writing.
func (s *snapshot) unpinLocked() {
	if s.pinned != nil {
		s.store.tidier.unpin(s.pinned)
		s.pinned = nil
	}
}

// Close implements store.Snapshot.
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

package pebblestore

import (
	"bytes"
	"fmt"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/bizra/bizra/fsm/store"
)

// finder reads single keys with one iterator, because making an iterator for each key took a third of the time of a
// Get. The iterator sees the store as it was when it was made, so the next Commit closes it. Until then, Pebble cannot
// delete files that a compaction has replaced.
type finder struct {
	mu   sync.Mutex
	iter *pebble.Iterator // nil if there was no Get since the last Commit
}

// get reads a key. If another goroutine uses the iterator, it makes one of its own.
func (f *finder) get(db *pebble.DB, key []byte) ([]byte, error) {
	if !f.mu.TryLock() {
		return get(db, key)
	}
	defer f.mu.Unlock()

	if f.iter == nil {
		iter, err := newFinding(db)
		if err != nil {
			return nil, fmt.Errorf("reading key %x: %w", key, err)
		}
		f.iter = iter
	}

	value, found := find(f.iter, key)
	if err := f.iter.Error(); err != nil {
		f.drop()
		return nil, fmt.Errorf("reading key %x: %w", key, err)
	}
	if !found {
		return nil, store.ErrNotFound
	}
	return value, nil
}

// forget closes the iterator. The next Get makes a new one.
func (f *finder) forget() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.drop()
}

func (f *finder) drop() {
	if f.iter != nil {
		_ = f.iter.Close() // get has already returned its error
		f.iter = nil
	}
}

// get reads a key of the store or of a snapshot.
func get(r pebble.Reader, key []byte) ([]byte, error) {
	iter, err := newFinding(r)
	if err != nil {
		return nil, fmt.Errorf("reading key %x: %w", key, err)
	}

	value, found := find(iter, key)
	if err := iter.Close(); err != nil {
		return nil, fmt.Errorf("reading key %x: %w", key, err)
	}
	if !found {
		return nil, store.ErrNotFound
	}
	return value, nil
}

// newFinding returns an iterator for reading single keys. Pebble's own Get does not use the filters of the last level.
// Looking for a missing key, such as a new session, would then read a data block from the disk.
func newFinding(r pebble.Reader) (*pebble.Iterator, error) {
	return r.NewIter(&pebble.IterOptions{UseL6Filters: true})
}

func find(iter *pebble.Iterator, key []byte) (value []byte, found bool) {
	if !iter.SeekPrefixGE(key) || !bytes.Equal(iter.Key(), key) {
		return nil, false
	}
	return append(make([]byte, 0, len(iter.Value())), iter.Value()...), true
}

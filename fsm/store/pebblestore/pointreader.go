package pebblestore

import (
	"bytes"
	"fmt"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/bizra/bizra/fsm/store"
)

// pointReader reads single keys with one iterator, because making an iterator for each key took a third of the time of
// a Get. The iterator sees the store as it was when it was made, so the next Commit closes it. Until then, Pebble
// cannot delete files that a compaction has replaced.
type pointReader struct {
	mu   sync.Mutex
	iter *pebble.Iterator // nil if there was no Get since the last Commit
}

// get reads a key. If another goroutine uses the iterator, it makes one of its own.
func (f *pointReader) get(db *pebble.DB, key []byte) ([]byte, error) {
	if !f.mu.TryLock() {
		return getFromPebble(db, key)
	}
	defer f.mu.Unlock()

	if f.iter == nil {
		iter, err := newPointIter(db)
		if err != nil {
			return nil, fmt.Errorf("reading key %x: %w", key, err)
		}
		f.iter = iter
	}

	value, found := seekExact(f.iter, key)
	if err := f.iter.Error(); err != nil {
		f.closeIterLocked()
		return nil, fmt.Errorf("reading key %x: %w", key, err)
	}
	if !found {
		return nil, store.ErrNotFound
	}
	return value, nil
}

// invalidate closes the iterator. The next Get makes a new one.
func (f *pointReader) invalidate() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closeIterLocked()
}

func (f *pointReader) closeIterLocked() {
	if f.iter != nil {
		_ = f.iter.Close() // get has already returned its error
		f.iter = nil
	}
}

// getFromPebble reads a key of the store or of a snapshot.
func getFromPebble(r pebble.Reader, key []byte) ([]byte, error) {
	iter, err := newPointIter(r)
	if err != nil {
		return nil, fmt.Errorf("reading key %x: %w", key, err)
	}

	value, found := seekExact(iter, key)
	if err := iter.Close(); err != nil {
		return nil, fmt.Errorf("reading key %x: %w", key, err)
	}
	if !found {
		return nil, store.ErrNotFound
	}
	return value, nil
}

// newPointIter returns an iterator for reading single keys. Pebble's own Get does not use the filters of the last
// level. Looking for a missing key, such as a new session, would then read a data block from the disk.
func newPointIter(r pebble.Reader) (*pebble.Iterator, error) {
	return r.NewIter(&pebble.IterOptions{UseL6Filters: true})
}

func seekExact(iter *pebble.Iterator, key []byte) (value []byte, found bool) {
	if !iter.SeekPrefixGE(key) || !bytes.Equal(iter.Key(), key) {
		return nil, false
	}
	return append(make([]byte, 0, len(iter.Value())), iter.Value()...), true
}

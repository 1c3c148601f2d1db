package pebblestore

import (
	"bytes"
	"fmt"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/bizra/bizra/fsm/store"
)

// pointReader reuses one Pebble iterator for point lookups, because creating one for each key took a third of the time
// of a Get. An iterator sees the store as it was at its creation, so the next Commit closes it. Until then, Pebble
// cannot delete files that a compaction has replaced.
type pointReader struct {
	mu   sync.Mutex
	iter *pebble.Iterator // nil if there was no Get since the last Commit
}

// get returns a copy of key's value, or [store.ErrNotFound]. If another goroutine is using the shared iterator, it uses
// a temporary one instead of waiting.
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

// invalidate closes the shared iterator, so that the next get creates one that sees all commits so far.
func (f *pointReader) invalidate() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closeIterLocked()
}

// closeIterLocked closes the shared iterator, if there is one. The caller must hold mu.
func (f *pointReader) closeIterLocked() {
	if f.iter != nil {
		_ = f.iter.Close() // get has already returned its error
		f.iter = nil
	}
}

// getFromPebble returns a copy of key's value in a database or snapshot, or [store.ErrNotFound]. It uses a temporary
// iterator.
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

// newPointIter returns an iterator for point lookups. Pebble's own Get does not use the Bloom filters of the last
// level, so looking up a missing key, such as a new session, would read a data block from disk.
func newPointIter(r pebble.Reader) (*pebble.Iterator, error) {
	return r.NewIter(&pebble.IterOptions{UseL6Filters: true})
}

// seekExact moves iter to key, and returns a copy of its value if it exists. The caller must check the iterator's
// error.
func seekExact(iter *pebble.Iterator, key []byte) (value []byte, found bool) {
	if !iter.SeekPrefixGE(key) || !bytes.Equal(iter.Key(), key) {
		return nil, false
	}
	return append(make([]byte, 0, len(iter.Value())), iter.Value()...), true
}

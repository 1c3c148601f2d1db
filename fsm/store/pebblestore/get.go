package pebblestore

import (
	"bytes"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/bizra/bizra/fsm/store"
)

// getFromPebble returns a copy of key's value in a database or snapshot, or [store.ErrNotFound].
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

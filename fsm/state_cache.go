package fsm

import (
	"bytes"
	"maps"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/prefixtree"
	"github.com/bizra/bizra/fsm/store"
)

// Limits of one generation of a [generationalCache]. The prefix tree's cache may have more records, because its nodes
// are small and a seal of a large state reads several of them for each changed key.
const (
	cacheRecordsMax     = 16 << 10
	cacheTreeRecordsMax = 64 << 10
	cacheBytesMax       = 16 << 20 // of keys and values; the last record may exceed it
)

// recordCache caches the records that Apply has recently read or written. Every commit updates it, so it always agrees
// with the store.
type recordCache struct {
	st    store.Getter
	state generationalCache[[]byte]
	tree  generationalCache[[]byte] // each seal reads the upper nodes again
}

func newRecordCache(st store.Getter) *recordCache {
	c := &recordCache{st: st}
	c.clear()
	return c
}

func (c *recordCache) clear() {
	size := func(record []byte) int { return len(record) }
	c.state = newGenerationalCache(cacheRecordsMax, size)
	c.tree = newGenerationalCache(cacheTreeRecordsMax, size)
}

// cacheFor returns the cache for a key's table, which its first byte selects, or nil if that table is not cached. Only
// state records and the nodes of their Merkle tree are.
func (c *recordCache) cacheFor(key []byte) *generationalCache[[]byte] {
	switch key[0] {
	case kv.State:
		return &c.state
	case prefixtree.KeyPrefix:
		return &c.tree
	}
	return nil
}

// Get implements [store.Getter]. It reads through the cache, and returns a copy that the caller may change.
func (c *recordCache) Get(key []byte) (value []byte, err error) {
	g := c.cacheFor(key)
	if g == nil {
		return c.st.Get(key)
	}

	value, ok := g.get(key)
	if !ok {
		if value, err = c.st.Get(key); err != nil {
			return nil, err
		}
		g.put(key, value)
	}

	return append([]byte{}, value...), nil
}

// applyWrites updates the cache with writes that were just committed to the store.
func (c *recordCache) applyWrites(writes []store.Write) {
	for _, w := range writes {
		switch g := c.cacheFor(w.Key); {
		case g == nil:
		case w.Delete:
			g.remove(w.Key)
		default:
			g.put(w.Key, bytes.Clone(w.Value))
		}
	}
}

// generationalCache approximates an LRU cache with two generations. When the young one is full, it replaces the old
// one. A value in the young generation hides one in the old.
type generationalCache[V any] struct {
	young, old map[string]V
	size       func(V) int // in bytes; 0 for the zero value
	youngBytes int         // size of the keys and values in young
	recordsMax int         // limit for young
}

func newGenerationalCache[V any](recordsMax int, size func(V) int) generationalCache[V] {
	return generationalCache[V]{recordsMax: recordsMax, size: size, young: map[string]V{}, old: map[string]V{}}
}

// get returns a value. If only the old generation has it, it is promoted to the young one, so that it survives the next
// eviction. The caller must not change the value.
func (c *generationalCache[V]) get(key []byte) (value V, ok bool) {
	value, ok = c.young[string(key)]
	if ok {
		return value, true
	}
	value, ok = c.old[string(key)]
	if ok {
		c.put(key, value)
	}
	return value, ok
}

// put stores a value in the young generation. If that is full, it first becomes the old generation, whose values are
// evicted. The caller must not change the value afterward.
func (c *generationalCache[V]) put(key []byte, value V) {
	if len(c.young) >= c.recordsMax || c.youngBytes >= cacheBytesMax {
		clear(c.old)
		c.old, c.young = c.young, c.old
		c.youngBytes = 0
	}
	previous, exists := c.young[string(key)]
	c.youngBytes += c.size(value) - c.size(previous)
	if !exists {
		c.youngBytes += len(key)
	}
	c.young[string(key)] = value
}

// remove removes a key from both generations of the cache.
func (c *generationalCache[V]) remove(key []byte) {
	delete(c.old, string(key))
	if previous, ok := c.young[string(key)]; ok {
		c.youngBytes -= len(key) + c.size(previous)
		delete(c.young, string(key))
	}
}

// removeIf removes the keys that have an obsolete value.
func (c *generationalCache[V]) removeIf(obsolete func(V) bool) {
	maps.DeleteFunc(c.old, func(_ string, value V) bool { return obsolete(value) })

	for _, key := range slices.Sorted(maps.Keys(c.young)) {
		if obsolete(c.young[key]) {
			c.remove([]byte(key))
		}
	}
}

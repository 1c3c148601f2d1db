package fsm

import (
	"bytes"
	"maps"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/prefixtree"
	"github.com/bizra/bizra/fsm/store"
)

// Limits of one of the [generations]. The tree may have more records, because its nodes are small and a seal of a
// large state reads several of them for each changed key.
const (
	cacheRecordsMax     = 16 << 10
	cacheTreeRecordsMax = 64 << 10
	cacheBytesMax       = 16 << 20 // of keys and values; the last record may exceed it
)

// recordCache caches the records that Apply has recently read or written. Every commit updates it, so it always agrees
// with the store.
type recordCache struct {
	st    store.Getter
	state generations[[]byte]
	tree  generations[[]byte] // each seal reads the upper nodes again
}

func newRecordCache(st store.Getter) *recordCache {
	c := &recordCache{st: st}
	c.clear()
	return c
}

func (c *recordCache) clear() {
	size := func(record []byte) int { return len(record) }
	c.state = newGenerations(cacheRecordsMax, size)
	c.tree = newGenerations(cacheTreeRecordsMax, size)
}

// records returns the cache for a key, or nil if records of its kind are not cached.
func (c *recordCache) records(key []byte) *generations[[]byte] {
	switch key[0] {
	case kv.State:
		return &c.state
	case prefixtree.KeyPrefix:
		return &c.tree
	}
	return nil
}

// Get implements [store.Getter].
func (c *recordCache) Get(key []byte) (value []byte, err error) {
	g := c.records(key)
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

// committed updates the cache after a commit.
func (c *recordCache) committed(writes []store.Write) {
	for _, w := range writes {
		switch g := c.records(w.Key); {
		case g == nil:
		case w.Delete:
			g.remove(w.Key)
		default:
			g.put(w.Key, bytes.Clone(w.Value))
		}
	}
}

// generations is a cache with two generations. When the young one is full, it replaces the old one. A value in the
// young one hides a value in the old one.
type generations[V any] struct {
	young, old map[string]V
	size       func(V) int // in bytes; 0 for the zero value
	bytes      int         // in young
	max        int         // records in young
}

func newGenerations[V any](recordsMax int, size func(V) int) generations[V] {
	return generations[V]{max: recordsMax, size: size, young: map[string]V{}, old: map[string]V{}}
}

// get returns a value, which the caller must not change.
func (g *generations[V]) get(key []byte) (value V, ok bool) {
	value, ok = g.young[string(key)]
	if ok {
		return value, true
	}
	value, ok = g.old[string(key)]
	if ok {
		g.put(key, value)
	}
	return value, ok
}

// put keeps value, which the caller must not change afterward.
func (g *generations[V]) put(key []byte, value V) {
	if len(g.young) >= g.max || g.bytes >= cacheBytesMax {
		clear(g.old)
		g.old, g.young = g.young, g.old
		g.bytes = 0
	}
	was, again := g.young[string(key)]
	g.bytes += g.size(value) - g.size(was)
	if !again {
		g.bytes += len(key)
	}
	g.young[string(key)] = value
}

func (g *generations[V]) remove(key []byte) {
	delete(g.old, string(key))
	if was, ok := g.young[string(key)]; ok {
		g.bytes -= len(key) + g.size(was)
		delete(g.young, string(key))
	}
}

// removeIf removes the keys that have an obsolete value.
func (g *generations[V]) removeIf(obsolete func(V) bool) {
	maps.DeleteFunc(g.old, func(_ string, value V) bool { return obsolete(value) })

	for _, key := range slices.Sorted(maps.Keys(g.young)) {
		if obsolete(g.young[key]) {
			g.remove([]byte(key))
		}
	}
}

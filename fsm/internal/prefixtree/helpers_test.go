package prefixtree

import (
	"bytes"
	"maps"
	"slices"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm/store"
)

// mapKV is a KV in a map. It counts its calls and can fail.
type mapKV struct {
	records              map[string][]byte
	gets, sets, deletes  int
	failGetAfter         int   // the Get after this many calls fails, if failWith is set
	failWith             error // nil: no call fails
	sinceFailureWasArmed int
}

func newMapKV() *mapKV { return &mapKV{records: map[string][]byte{}} }

func (m *mapKV) Get(key []byte) ([]byte, error) {
	m.gets++
	if m.failWith != nil {
		if m.sinceFailureWasArmed == m.failGetAfter {
			return nil, m.failWith
		}
		m.sinceFailureWasArmed++
	}

	v, ok := m.records[string(key)]
	if !ok {
		return nil, store.ErrNotFound
	}
	return bytes.Clone(v), nil
}

func (m *mapKV) Set(key, value []byte) { m.sets++; m.records[string(key)] = value }
func (m *mapKV) Delete(key []byte)     { m.deletes++; delete(m.records, string(key)) }

func (m *mapKV) clone() *mapKV {
	c := newMapKV()
	for k, v := range m.records {
		c.records[k] = bytes.Clone(v)
	}
	return c
}

type pairs map[[32]byte][32]byte

func (p pairs) changes() []Change {
	var out []Change
	for _, k := range slices.SortedFunc(maps.Keys(p), func(a, b [32]byte) int { return bytes.Compare(a[:], b[:]) }) {
		v := p[k]
		out = append(out, Change{k, &v})
	}
	return out
}

// boundaryBits are bits near the ends of bytes, words and the key, where errors in label code are likely.
var boundaryBits = []int{0, 1, 6, 7, 8, 9, 15, 16, 62, 63, 64, 65, 127, 128, 191, 192, 200, 247, 248, 254, 255}

// anyKey draws keys that differ from a common base in a few bits, so that they share long prefixes and are often equal.
func anyKey() *rapid.Generator[[32]byte] {
	return rapid.Custom(func(t *rapid.T) [32]byte {
		var key [32]byte
		if rapid.IntRange(0, 9).Draw(t, "far") == 0 {
			key[0] = 0xf0
		}
		for range rapid.IntRange(0, 3).Draw(t, "flips") {
			bit := rapid.SampledFrom(boundaryBits).Draw(t, "bit")
			key[bit/8] ^= 0x80 >> (bit % 8)
		}
		return key
	})
}

func anyValue() *rapid.Generator[[32]byte] {
	return rapid.Map(rapid.IntRange(0, 3), func(n int) [32]byte { return [32]byte{31: byte(n)} })
}

func anyBatch() *rapid.Generator[[]Change] {
	return rapid.SliceOfN(rapid.Custom(func(t *rapid.T) Change {
		c := Change{Key: anyKey().Draw(t, "key")}
		if rapid.IntRange(0, 2).Draw(t, "deletes") > 0 {
			v := anyValue().Draw(t, "value")
			c.Value = &v
		}
		return c
	}), 0, 40)
}

func (p pairs) apply(batch []Change) {
	for _, c := range batch {
		if c.Value == nil {
			delete(p, c.Key)
		} else {
			p[c.Key] = *c.Value
		}
	}
}

type fataler interface {
	Helper()
	Fatalf(format string, args ...any)
}

func mustUpdate(t fataler, kv KV, changes []Change) [32]byte {
	t.Helper()
	root, err := Update(kv, changes)
	if err != nil {
		t.Fatalf("Update: %v", err)
	}
	return root
}

func numberedPairs(n int) pairs {
	set := pairs{}
	for i := range n {
		key := KeyHash([]byte{byte(i >> 16), byte(i >> 8), byte(i)})
		set[key] = ValueHash(key[:])
	}
	return set
}

// deepestTreePairs returns the all-zero key and all keys with a single bit set. That is the deepest possible tree.
func deepestTreePairs() pairs {
	set := pairs{{}: {1}}
	for bit := range keyBits {
		var key [32]byte
		key[bit/8] = 0x80 >> (bit % 8)
		set[key] = [32]byte{byte(bit)}
	}
	return set
}

// walkAll calls visit for all pairs in key order, and checks every node. It returns the first error. A tree of n pairs
// has n records, so the caller can detect surplus records by counting.
func walkAll(r Reader, visit func(key, value [32]byte) error) error {
	top, err := readTop(r)
	if err != nil || !top.present {
		return err
	}
	return walk(r, &top, visit)
}

func walk(r Reader, at *nodeRef, visit func(key, value [32]byte) error) error {
	if at.isLeaf() {
		return visit(at.label.bits, at.sum)
	}

	var n innerNode
	if err := loadInner(r, at, &n); err != nil {
		return err
	}

	for side := range n {
		if err := walk(r, &n[side], visit); err != nil {
			return err
		}
	}

	return nil
}

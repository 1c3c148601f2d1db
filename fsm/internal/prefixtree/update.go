package prefixtree

import (
	"bytes"
	"iter"
	"slices"
	"sort"
)

// changesPerPassMax limits the working memory of [Update]. More changes are applied in several passes, with the same
// result.
const changesPerPassMax = 1 << 16

// Change sets or deletes one key.
type Change struct {
	Key   [32]byte
	Value *[32]byte // nil deletes the key, if it exists
}

// Root returns the root of the tree in r.
func Root(r Reader) ([32]byte, error) {
	top, err := readTop(r)
	if err != nil {
		return [32]byte{}, err
	}
	return top.root(), nil
}

// Update applies changes to the tree in kv and returns the new root. If several changes have the same key, the last one
// wins. In each pass, Update reads and writes each node on the changed paths at most once. It does not write unchanged
// nodes. After an error, kv contains part of the changes and must be discarded.
func Update(kv KV, changes []Change) (root [32]byte, err error) {
	top, err := readTop(kv)
	if err != nil {
		return [32]byte{}, err
	}

	before := top
	for pass := range slices.Chunk(changes, changesPerPassMax) {
		if top, err = apply(kv, top, inKeyOrder(pass)); err != nil {
			return [32]byte{}, err
		}
	}

	switch {
	case top == before:
	case top.present:
		kv.Set(topKey(), encodeTop(&top))
	default:
		kv.Delete(topKey())
	}

	return top.root(), nil
}

// inKeyOrder sorts the changes by key and keeps only the last change of each key.
func inKeyOrder(changes []Change) []*Change {
	order := make([]*Change, len(changes))
	for i := range changes {
		order[i] = &changes[i]
	}

	slices.SortStableFunc(order, func(a, b *Change) int { return bytes.Compare(a.Key[:], b.Key[:]) })
	kept := order[:0]
	for i, c := range order {
		if i+1 < len(order) && order[i+1].Key == c.Key {
			continue
		}
		kept = append(kept, c)
	}

	return kept
}

// apply applies changes, sorted by key, to the subtree at a reference and returns the new subtree. Each level of
// recursion fixes at least one more bit of the keys, so the depth is at most 256.
func apply(kv KV, at ref, changes []*Change) (ref, error) {
	switch {
	case len(changes) == 0:
		return at, nil
	case !at.present:
		return plant(kv, onlySets(changes)), nil
	case at.isLeaf():
		return plant(kv, onlySets(withLeaf(changes, &at))), nil
	}

	// Read the node even if all changes branch off above it. A parent's hash covers the hashes of its children but not
	// the labels stored beside them, so a label is trustworthy only after its node has been read and checked.
	var n inner
	if err := load(kv, &at, &n); err != nil {
		return ref{}, err
	}
	return applyInner(kv, at, &n, changes)
}

// applyInner does the work of apply for an inner node that has been read.
func applyInner(kv KV, at ref, old *inner, changes []*Change) (ref, error) {
	if len(changes) == 0 {
		return at, nil
	}

	// The changes are sorted, so the first or the last one shares the fewest bits with the node's label.
	first := changes[0]
	last := changes[len(changes)-1]
	depth := min(sharedBits(&at.label.bits, &first.Key), sharedBits(&at.label.bits, &last.Key))
	var now inner
	var err error

	// If a change branches off above the node, the node goes to one side of a new parent, and the other side is new.
	if depth < at.label.len {
		parts := split(changes, depth)
		side := bitAt(&at.label.bits, depth)
		if now[side], err = applyInner(kv, at, old, parts[side]); err != nil {
			return ref{}, err
		}
		now[1-side] = plant(kv, onlySets(parts[1-side]))
		l := prefixOf(at.label.bits, depth)
		return join(kv, &l, &now), nil
	}

	for side, below := range split(changes, at.label.len) {
		if now[side], err = apply(kv, old[side], below); err != nil {
			return ref{}, err
		}
	}
	if now == *old {
		return at, nil
	}

	// An inner node needs two children. Otherwise the remaining child, if any, takes its place.
	if !now[0].present || !now[1].present {
		kv.Delete(nodeKey(&at.label))
	}
	return join(kv, &at.label, &now), nil
}

// plant builds a new subtree. sets must be sorted by key and must not contain deletes.
func plant(kv KV, sets []*Change) ref {
	switch len(sets) {
	case 0:
		return ref{}
	case 1:
		return leafRef(sets[0].Key, *sets[0].Value)
	}

	depth := sharedBits(&sets[0].Key, &sets[len(sets)-1].Key)
	parts := split(sets, depth)
	now := inner{plant(kv, parts[0]), plant(kv, parts[1])}
	l := prefixOf(sets[0].Key, depth)
	return join(kv, &l, &now)
}

// join stores and returns the node with label l over two subtrees. If only one of them is present, it returns that one.
func join(kv KV, l *label, n *inner) ref {
	switch {
	case !n[0].present:
		return n[1]
	case !n[1].present:
		return n[0]
	}
	kv.Set(nodeKey(l), n.encode())
	return ref{true, *l, n.hash(l)}
}

// split divides changes by the bit at depth. They must be sorted by key and agree in all bits before it.
func split(changes []*Change, depth uint16) [2][]*Change {
	at := sort.Search(len(changes), func(i int) bool { return bitAt(&changes[i].Key, depth) == 1 })
	return [2][]*Change{changes[:at], changes[at:]}
}

func onlySets(changes []*Change) []*Change {
	isDelete := func(c *Change) bool { return c.Value == nil }
	if !slices.ContainsFunc(changes, isDelete) {
		return changes
	}
	return slices.DeleteFunc(slices.Clone(changes), isDelete)
}

// withLeaf adds a change that sets the existing leaf, unless changes already contain its key.
func withLeaf(changes []*Change, leaf *ref) []*Change {
	at, found := slices.BinarySearchFunc(changes, leaf.label.bits, func(c *Change, key [32]byte) int {
		return bytes.Compare(c.Key[:], key[:])
	})
	if found {
		return changes
	}
	value := leaf.sum
	return slices.Insert(slices.Clone(changes), at, &Change{leaf.label.bits, &value})
}

// Build returns the root of a set without storing anything. If several pairs have the same key, the last one counts. It
// holds the whole set in memory: 64 bytes a pair, and as much again while sorting.
func Build(leaves iter.Seq2[[32]byte, [32]byte]) [32]byte {
	var sets []Change
	for key, value := range leaves {
		sets = append(sets, Change{key, &value})
	}
	top := plant(discard{}, inKeyOrder(sets))
	return top.root()
}

// discard is a KV that stores nothing.
type discard struct{}

func (discard) Get([]byte) ([]byte, error) { return nil, ErrCorrupt }
func (discard) Set([]byte, []byte)         {}
func (discard) Delete([]byte)              {}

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
	return top.rootHash(), nil
}

// Update applies changes to the tree in kv and returns the new root. If several changes have the same key, the last one
// wins. In each pass, Update reads and writes each node on the changed paths at most once. It does not write unchanged
// nodes. After an error, kv contains part of the changes and must be discarded.
func Update(kv KV, changes []Change) (root [32]byte, err error) {
	top, err := readTop(kv)
	if err != nil {
		return [32]byte{}, err
	}

	// Several passes bound the working memory, and give the same result as one.
	before := top
	for pass := range slices.Chunk(changes, changesPerPassMax) {
		if top, err = applyChanges(kv, top, sortAndDeduplicate(pass)); err != nil {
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

	return top.rootHash(), nil
}

// sortAndDeduplicate sorts the changes by key and keeps only the last change of each key.
func sortAndDeduplicate(changes []Change) []*Change {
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

// applyChanges applies changes, sorted by key, to the subtree at ref and returns the new subtree. Each level of
// recursion fixes at least one more bit of the keys, so the depth is at most 256.
func applyChanges(kv KV, ref nodeRef, changes []*Change) (nodeRef, error) {
	switch {
	case len(changes) == 0:
		return ref, nil
	case !ref.present:
		return buildSubtree(kv, withoutDeletes(changes)), nil
	case ref.isLeaf():
		return buildSubtree(kv, withoutDeletes(withExistingLeaf(changes, &ref))), nil
	}

	// Read the node even if all changes branch off above it. A parent's hash covers the hashes of its children but not
	// their labels (key prefixes), so a label is trustworthy only after its node has been read and checked.
	var n innerNode
	if err := loadInner(kv, &ref, &n); err != nil {
		return nodeRef{}, err
	}
	return applyToInner(kv, ref, &n, changes)
}

// applyToInner applies changes, sorted by key, to the subtree at ref and returns the new subtree. old is the inner node
// at ref, which the caller has already loaded and verified. Its label is the common prefix of the keys below it.
func applyToInner(kv KV, ref nodeRef, old *innerNode, changes []*Change) (nodeRef, error) {
	if len(changes) == 0 {
		return ref, nil
	}

	// The changes are sorted, so the first or the last one shares the fewest bits with the node's label.
	first := changes[0]
	last := changes[len(changes)-1]
	depth := min(commonPrefixBits(&ref.label.bits, &first.Key), commonPrefixBits(&ref.label.bits, &last.Key))
	var updated innerNode
	var err error

	// If a change branches off above the node, the node goes to one side of a new parent, and the other side is new.
	if depth < ref.label.len {
		parts := splitByBit(changes, depth)
		side := bitAt(&ref.label.bits, depth)
		if updated[side], err = applyToInner(kv, ref, old, parts[side]); err != nil {
			return nodeRef{}, err
		}
		updated[1-side] = buildSubtree(kv, withoutDeletes(parts[1-side]))
		l := prefixOf(ref.label.bits, depth)
		return joinChildren(kv, &l, &updated), nil
	}

	for side, below := range splitByBit(changes, ref.label.len) {
		if updated[side], err = applyChanges(kv, old[side], below); err != nil {
			return nodeRef{}, err
		}
	}
	if updated == *old {
		return ref, nil
	}

	// An inner node needs two children. Otherwise the remaining child, if any, takes its place.
	if !updated[0].present || !updated[1].present {
		kv.Delete(nodeKey(&ref.label))
	}
	return joinChildren(kv, &ref.label, &updated), nil
}

// buildSubtree stores the nodes of a new subtree with the given leaves, and returns a reference to it. sets must be
// sorted by key and must not contain deletes.
func buildSubtree(kv KV, sets []*Change) nodeRef {
	switch len(sets) {
	case 0:
		return nodeRef{}
	case 1:
		return leafRef(sets[0].Key, *sets[0].Value)
	}

	// The keys are sorted, so the prefix that the first and the last one share is common to all.
	depth := commonPrefixBits(&sets[0].Key, &sets[len(sets)-1].Key)
	parts := splitByBit(sets, depth)
	children := innerNode{buildSubtree(kv, parts[0]), buildSubtree(kv, parts[1])}
	l := prefixOf(sets[0].Key, depth)
	return joinChildren(kv, &l, &children)
}

// joinChildren stores n as the inner node with label l, the common prefix of the keys below it, and returns a reference
// to it. If a child is empty, it stores nothing and returns the other child.
func joinChildren(kv KV, l *label, n *innerNode) nodeRef {
	switch {
	case !n[0].present:
		return n[1]
	case !n[1].present:
		return n[0]
	}
	kv.Set(nodeKey(l), n.encode())
	return nodeRef{true, *l, n.hash(l)}
}

// splitByBit splits changes into those whose key has a 0 at bit depth and those with a 1. They must be sorted by key
// and agree in all earlier bits.
func splitByBit(changes []*Change, depth uint16) [2][]*Change {
	at := sort.Search(len(changes), func(i int) bool { return bitAt(&changes[i].Key, depth) == 1 })
	return [2][]*Change{changes[:at], changes[at:]}
}

// withoutDeletes returns the changes that set a value. It does not modify its argument.
func withoutDeletes(changes []*Change) []*Change {
	isDelete := func(c *Change) bool { return c.Value == nil }
	if !slices.ContainsFunc(changes, isDelete) {
		return changes
	}
	return slices.DeleteFunc(slices.Clone(changes), isDelete)
}

// withExistingLeaf returns changes plus one that sets leaf to its current value, so that rebuilding the subtree keeps
// the leaf. If changes already contain the leaf's key, it returns them as they are.
func withExistingLeaf(changes []*Change, leaf *nodeRef) []*Change {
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
	top := buildSubtree(discardKV{}, sortAndDeduplicate(sets))
	return top.rootHash()
}

// discardKV is a KV that stores nothing.
type discardKV struct{}

func (discardKV) Get([]byte) ([]byte, error) { return nil, ErrCorrupt }
func (discardKV) Set([]byte, []byte)         {}
func (discardKV) Delete([]byte)              {}

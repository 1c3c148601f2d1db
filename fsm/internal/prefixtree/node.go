package prefixtree

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/store"
)

// KeyPrefix is the first byte of the key of every record.
const KeyPrefix = 'T'

// NodeBytesMax is the maximum size of a record: a format byte and two references of at most 66 bytes.
const NodeBytesMax = 1 + 2*(2+32+32)

// recordFormat is the first byte of every record.
const recordFormat = 1

// hashDomain separates the tree's hashes from other uses of SHA-256 in the project. It is short enough for an inner
// node to fit into two SHA-256 blocks.
const hashDomain = "bizra-state-v1:"

const (
	tagEmpty byte = iota
	tagLeaf
	tagInner
)

// ErrCorrupt is wrapped by errors about a record that is missing, malformed, or does not match the hash in its parent.
// The store is damaged, and nothing computed from it may be signed.
var ErrCorrupt = errors.New("prefix tree record is corrupt")

// Reader reads records. Get returns store.ErrNotFound for a missing key. The tree does not modify the returned slice.
type Reader interface {
	Get(key []byte) ([]byte, error)
}

// KV is the transaction that [Update] changes. *store.Txn implements it. The tree never reuses a slice after Set or
// Delete.
type KV interface {
	Reader
	Set(key, value []byte)
	Delete(key []byte)
}

// KeyHash returns the tree's key for a key of the state: its SHA-256.
func KeyHash(stateKey []byte) [32]byte { return sha256.Sum256(stateKey) }

// ValueHash returns the tree's value for a value of the state: its SHA-256.
func ValueHash(v []byte) [32]byte { return sha256.Sum256(v) }

// EmptyRoot returns the root of the empty set, SHA-256("bizra-state-v1:" 0x00).
func EmptyRoot() [32]byte {
	return sha256.Sum256(append([]byte(hashDomain), tagEmpty))
}

// leafHash returns SHA-256(hashDomain ‖ tagLeaf ‖ key ‖ value).
func leafHash(key, value *[32]byte) [32]byte {
	var b [len(hashDomain) + 1 + 32 + 32]byte
	n := copy(b[:], hashDomain)
	b[n] = tagLeaf
	n++
	n += copy(b[n:], key[:])
	copy(b[n:], value[:])
	return sha256.Sum256(b[:])
}

// innerHash returns the hash of the inner node with label l, the common prefix of the keys below it, given the hashes
// of its children: SHA-256(hashDomain ‖ tagInner ‖ label length ‖ label bits ‖ left ‖ right).
func innerHash(l *label, left, right *[32]byte) [32]byte {
	var b [len(hashDomain) + 1 + 2 + 32 + 32 + 32]byte
	n := copy(b[:], hashDomain)
	b[n] = tagInner
	n++
	binary.BigEndian.PutUint16(b[n:], l.len)
	n += 2
	n += copy(b[n:], l.bits[:])
	n += copy(b[n:], left[:])
	copy(b[n:], right[:])
	return sha256.Sum256(b[:])
}

// nodeRef is a reference to a subtree. The zero value is the empty subtree. For a leaf, label has 256 bits and sum is
// the leaf's value. For an inner node, label is shorter and sum is the node's hash.
type nodeRef struct {
	present bool
	label   label
	sum     [32]byte
}

func leafRef(key, value [32]byte) nodeRef { return nodeRef{true, keyLabel(key), value} }

func (r *nodeRef) isLeaf() bool { return r.label.len == keyBits }

// hash returns the hash of the node. r must be present. For a leaf, r.sum is its value, and for an inner node its hash.
func (r *nodeRef) hash() [32]byte {
	if r.isLeaf() {
		return leafHash(&r.label.bits, &r.sum)
	}
	return r.sum
}

// rootHash returns the root of the tree whose top node is r, or [EmptyRoot] if r is not present.
func (r *nodeRef) rootHash() [32]byte {
	if !r.present {
		return EmptyRoot()
	}
	return r.hash()
}

// appendEncoding appends the reference's label and sum to dst.
func (r *nodeRef) appendEncoding(dst []byte) []byte {
	return append(r.label.appendEncoding(dst), r.sum[:]...)
}

// decode reads a reference to a subtree from the start of b into r, and returns the rest of b. A reference is the
// subtree's key prefix (label) and a 32-byte hash or value. ok is false if it is malformed.
func (r *nodeRef) decode(b []byte) (rest []byte, ok bool) {
	b, ok = r.label.decode(b)
	if !ok || len(b) < 32 {
		return nil, false
	}
	r.present = true
	copy(r.sum[:], b)
	return b[32:], true
}

// topKey returns the key of the reference to the top node.
func topKey() []byte { return []byte{KeyPrefix} }

// nodeKey returns the store key of the inner node with label l, the common prefix of the keys below it. The bits come
// before the length, so that a subtree is contiguous on disk.
func nodeKey(l *label) []byte {
	size := int(l.len+7) / 8
	key := make([]byte, 0, 1+size+1)
	key = append(key, KeyPrefix)
	key = append(key, l.bits[:size]...)
	return append(key, byte(l.len)) // #nosec G115 -- an inner label has at most 255 bits
}

// readTop returns the reference to the top node. It is not present if the tree is empty.
func readTop(r Reader) (nodeRef, error) {
	b, err := r.Get(topKey())
	if errors.Is(err, store.ErrNotFound) {
		return nodeRef{}, nil
	}
	if err != nil {
		return nodeRef{}, fmt.Errorf("reading the state tree root: %w", err)
	}

	top, err := decodeTop(b)
	if err != nil {
		return nodeRef{}, fmt.Errorf("reading the state tree root: %w", err)
	}
	return top, nil
}

// encodeTop returns the record that references the top node.
func encodeTop(top *nodeRef) []byte {
	return top.appendEncoding([]byte{recordFormat})
}

// decodeTop decodes the record that references the tree's top node; see [encodeTop]. Any error wraps [ErrCorrupt].
func decodeTop(b []byte) (nodeRef, error) {
	if len(b) == 0 || b[0] != recordFormat {
		return nodeRef{}, fmt.Errorf("%w: unknown format", ErrCorrupt)
	}
	var top nodeRef
	rest, ok := top.decode(b[1:])
	if !ok || len(rest) != 0 {
		return nodeRef{}, fmt.Errorf("%w: malformed root reference", ErrCorrupt)
	}
	return top, nil
}

// innerNode is the content of an inner node: its left and its right child.
type innerNode [2]nodeRef

// hash returns the hash of the node, whose label is l.
func (n *innerNode) hash(l *label) [32]byte {
	left := n[0].hash()
	right := n[1].hash()
	return innerHash(l, &left, &right)
}

// encode returns the node's record: the format byte and the references to both children.
func (n *innerNode) encode() []byte {
	b := make([]byte, 1, NodeBytesMax)
	b[0] = recordFormat
	return n[1].appendEncoding(n[0].appendEncoding(b))
}

// decode decodes the record of the inner node with label l, the common prefix of the keys below it, and checks that
// each child belongs below it.
func (n *innerNode) decode(l *label, b []byte) error {
	if len(b) == 0 || b[0] != recordFormat {
		return fmt.Errorf("%w: unknown format", ErrCorrupt)
	}

	b = b[1:]
	for side := range n {
		child := &n[side]
		var ok bool
		b, ok = child.decode(b)
		if !ok {
			return fmt.Errorf("%w: malformed child %d", ErrCorrupt, side)
		}

		// A child's label must continue its parent's, with 0 for the left child and 1 for the right one.
		extendsLabel := child.label.len > l.len && l.isPrefixOf(&child.label.bits)
		if !extendsLabel || int(bitAt(&child.label.bits, l.len)) != side {
			return fmt.Errorf("%w: child %d does not belong below its node", ErrCorrupt, side)
		}
	}

	if len(b) != 0 {
		return fmt.Errorf("%w: %d trailing bytes", ErrCorrupt, len(b))
	}
	return nil
}

// loadInner reads the inner node that ref points to into n, and verifies it against the hash in ref. If the record is
// missing, malformed or has another hash, the error wraps [ErrCorrupt].
func loadInner(r Reader, ref *nodeRef, n *innerNode) error {
	b, err := r.Get(nodeKey(&ref.label))
	if errors.Is(err, store.ErrNotFound) {
		err = fmt.Errorf("%w: missing", ErrCorrupt)
	}
	if err == nil {
		err = n.decode(&ref.label, b)
	}
	if err == nil && n.hash(&ref.label) != ref.sum {
		err = fmt.Errorf("%w: hash does not match the hash in its parent", ErrCorrupt)
	}
	if err != nil {
		return fmt.Errorf("reading state tree node %v: %w", ref.label, err)
	}
	return nil
}

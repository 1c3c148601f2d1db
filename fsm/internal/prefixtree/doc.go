// Package prefixtree commits to a set of (key, value) pairs with one 32-byte root.
//
// It is a compressed binary prefix tree over 256-bit keys. Only the set determines the root and the stored nodes. The
// order of inserts, overwrites and deletes does not matter, nor how they are grouped into batches.
// docs/spec/state-commitment.md contains the full specification, with an example.
//
// # The tree
//
// A label is a string of 0 to 256 bits, most significant bit first. A leaf's label is its key. An inner node's label is
// the longest common prefix of all keys below it. Keys that continue with 0 are below its left child, and keys that
// continue with 1 below its right child. Neither side is empty, so a set of n > 0 pairs has n leaves and n-1 inner
// nodes.
//
//	empty = SHA-256("bizra-state-v1:" 0x00)
//	leaf  = SHA-256("bizra-state-v1:" 0x01 key[32] value[32])
//	inner = SHA-256("bizra-state-v1:" 0x02 bits uint16-BE label[32, zero padded] left[32] right[32])
//
// The root is the hash of the top node, or empty. [KeyHash] and [ValueHash] turn a key and a value of the state into a
// key and a value of the tree. Both are plain SHA-256.
//
// # Storage
//
// The key of every record starts with the byte 'T', which no other part of the state may use. The record "T" refers to
// the top node. It does not exist for an empty tree. The record "T" label-bytes length-byte is the inner node with that
// label. It refers to the node's two children: their labels, and the hash of an inner node or the value of a leaf.
// Leaves have no records of their own, so n pairs need n records. A node's record key depends only on its label, so a
// change rewrites only the path above it.
//
// # Guarantees
//
// Every record that is read is decoded strictly and checked against the hash in its parent. A record that does not
// match produces an error that wraps [ErrCorrupt], never a panic or a wrong root. If [Update] fails, the caller must
// discard what it wrote, for example by dropping the transaction. The package has no mutexes, clock, goroutines or
// state.
package prefixtree

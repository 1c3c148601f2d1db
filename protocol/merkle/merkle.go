// Package merkle computes the hashes of a ledger's RFC 6962 Merkle tree and verifies inclusion and consistency proofs.
//
// The checks are safe to use on untrusted input: they reject sizes for which golang.org/x/mod/sumdb/tlog would not
// terminate. The package does not store trees or generate proofs; see package fsm/ledger.
package merkle

import (
	"errors"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"
)

// EntryBytesMax is the maximum size of an entry, because tiles use a two-byte length prefix (c2sp.org/tlog-tiles).
const EntryBytesMax = 65535

// SizeMax is the maximum number of entries in a ledger. tlog's arithmetic loops forever for sizes above 2⁶², so
// untrusted sizes must be checked against SizeMax first. The functions in this package do so.
const SizeMax = int64(1) << HeightMax

// HeightMax is the height of a tree of [SizeMax] entries.
const HeightMax = 40

// ErrOutOfRange is returned for an index or a size beyond the ledger's.
var ErrOutOfRange = errors.New("outside the ledger")

// Hash is a leaf, node or root hash of the tree.
type Hash = tlog.Hash

// EmptyRoot returns the root of an empty tree, SHA-256 of the empty string (RFC 6962 §2.1).
func EmptyRoot() Hash {
	root, _ := tlog.TreeHash(0, nil) // reads nothing for size 0 and cannot fail
	return root
}

// LeafHash returns the hash of an entry as a leaf of the tree (RFC 6962 §2.1).
func LeafHash(entry []byte) Hash { return tlog.RecordHash(entry) }

// CheckInclusion returns nil if proof shows that leaf is at index in the tree with the given size and root. It accepts
// untrusted input.
func CheckInclusion(proof tlog.RecordProof, size int64, root Hash, index int64, leaf Hash) error {
	// The size is untrusted, and tlog loops forever on a huge one.
	if size < 0 || size > SizeMax || index < 0 || index >= size {
		return fmt.Errorf("inclusion of entry %d in %d: %w", index, size, ErrOutOfRange)
	}
	if err := tlog.CheckRecord(proof, size, root, index, leaf); err != nil {
		return fmt.Errorf("inclusion of entry %d in %d: %w", index, size, err)
	}
	return nil
}

// CheckConsistency returns nil if proof shows that the tree of oldSize entries with oldRoot is a prefix of the tree of
// size entries with root. For an empty old tree, the proof must be empty. It accepts untrusted input.
func CheckConsistency(proof tlog.TreeProof, size int64, root Hash, oldSize int64, oldRoot Hash) error {
	// The sizes are untrusted, and tlog loops forever on a huge one.
	if size < 0 || size > SizeMax || oldSize < 0 || oldSize > size {
		return fmt.Errorf("consistency of %d with %d entries: %w", oldSize, size, ErrOutOfRange)
	}

	// The empty tree is a prefix of every tree, but tlog.CheckTree rejects an old size of 0.
	if oldSize == 0 {
		changedWhileEmpty := size == 0 && root != oldRoot
		if len(proof) != 0 || oldRoot != EmptyRoot() || changedWhileEmpty {
			return fmt.Errorf("consistency of 0 with %d entries: wrong root or non-empty proof", size)
		}
		return nil
	}

	if err := tlog.CheckTree(proof, size, root, oldSize, oldRoot); err != nil {
		return fmt.Errorf("consistency of %d with %d entries: %w", oldSize, size, err)
	}
	return nil
}

// ErrPruned matches errors for an entry, hash or checkpoint that a node has deleted or never fetched. The data did
// exist, and may be in the region's archive. ErrPruned does not indicate a fork or corruption, and never means "not
// found".
var ErrPruned = errors.New("pruned")

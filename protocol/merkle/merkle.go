// Package merkle has the hashes of a ledger's RFC 6962 Merkle tree, and verifies inclusion and consistency proofs.
//
// The checks accept untrusted input: they reject sizes for which golang.org/x/mod/sumdb/tlog would not terminate.
// The package stores nothing and makes no proofs. Package fsm/ledger does that.
package merkle

import (
	"errors"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"
)

// EntryBytesMax is the most bytes in an entry. The length prefix in a tile has two bytes (c2sp.org/tlog-tiles).
const EntryBytesMax = 65535

// SizeMax is the most entries in a ledger. tlog's arithmetic loops forever for sizes above 2⁶², so sizes from
// outside must be checked against SizeMax first. The functions of this package do that.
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
	if size < 0 || size > SizeMax || oldSize < 0 || oldSize > size {
		return fmt.Errorf("consistency of %d with %d entries: %w", oldSize, size, ErrOutOfRange)
	}
	if oldSize == 0 {
		changedWhileEmpty := size == 0 && root != oldRoot
		if len(proof) != 0 || oldRoot != EmptyRoot() || changedWhileEmpty {
			return fmt.Errorf("consistency of 0 with %d entries: wrong root or a proof that is not empty", size)
		}
		return nil
	}

	if err := tlog.CheckTree(proof, size, root, oldSize, oldRoot); err != nil {
		return fmt.Errorf("consistency of %d with %d entries: %w", oldSize, size, err)
	}
	return nil
}

// ErrPruned matches the error for an entry, a hash or a seal that a node has deleted or never fetched. The record
// existed, and the region's archive may have it. It is no sign of a fork or of damage, and never means "not found".
var ErrPruned = errors.New("pruned")

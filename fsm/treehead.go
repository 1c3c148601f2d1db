package fsm

import (
	"errors"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/merkle"
)

// ErrOtherRoot means that a ledger contradicts a [checkpoint.TreeHead].
var ErrOtherRoot = errors.New("the ledger has a different root")

// Contains returns nil only if the ledger provably begins with head, a size and Merkle root. Otherwise the error
// matches [ErrOtherRoot], [merkle.ErrPruned] if the hashes are deleted, or [merkle.ErrOutOfRange] if the ledger is
// shorter; see [IsUnproven]. Any other error is a storage failure.
func (v *View) Contains(head checkpoint.TreeHead) error {
	if head.Size == 0 {
		return nil
	}

	// Use only local hashes. Another region chooses the size, and must not be able to make the caller wait for a read
	// of pruned hashes from the backup.
	root, err := v.Ledger().Local().Root(head.Size)
	if err != nil {
		return err
	}
	if root != head.Root {
		return fmt.Errorf("%w for its first %d entries: %x instead of %x",
			ErrOtherRoot, head.Size, root[:], head.Root[:])
	}
	return nil
}

// ProveConsistent returns the RFC 6962 consistency proof from the smaller of two tree heads (sizes with their roots) to
// the larger. The ledger must contain both. The errors are those of [View.Contains].
func (v *View) ProveConsistent(a, b checkpoint.TreeHead) (tlog.TreeProof, error) {
	if err := v.Contains(a); err != nil {
		return nil, err
	}
	if err := v.Contains(b); err != nil {
		return nil, err
	}
	return v.Ledger().Local().ConsistencyProof(min(a.Size, b.Size), max(a.Size, b.Size))
}

// IsUnproven reports whether an error of [View.Contains] means that the ledger does not provably contain the head, as
// opposed to a storage failure.
func IsUnproven(err error) bool {
	return errors.Is(err, ErrOtherRoot) || errors.Is(err, merkle.ErrPruned) || errors.Is(err, merkle.ErrOutOfRange)
}

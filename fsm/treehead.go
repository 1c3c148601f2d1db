package fsm

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// ErrOtherRoot means that a ledger contradicts a [TreeHead].
var ErrOtherRoot = errors.New("the ledger has another root")

// treeHeadBytesMax is the length of the longest [TreeHead.String].
const treeHeadBytesMax = 19 + 1 + 64

// TreeHead identifies the first Size entries of a ledger by their Merkle root, as in RFC 6962. The zero value is the
// empty prefix, which every ledger contains.
type TreeHead struct {
	_    struct{} `cbor:",toarray"`
	Size int64
	Root ledger.Hash
}

// HeadOf returns the tree head of a checkpoint.
func HeadOf(c *checkpoint.Checkpoint) TreeHead { return TreeHead{Size: c.Size, Root: c.Root} }

// KeptHead returns the tree head of the entries that a region keeps in a new generation.
func KeptHead(kept federation.LedgerPrefix) TreeHead {
	return TreeHead{Size: kept.Entries, Root: kept.Root}
}

// String returns "SIZE:ROOT" with the root in hexadecimal, or "" for the zero value.
func (h TreeHead) String() string {
	if h.Size == 0 {
		return ""
	}
	return fmt.Sprintf("%d:%x", h.Size, h.Root[:])
}

// ParseTreeHead reads the result of [TreeHead.String]. It accepts no other spelling.
func ParseTreeHead(text string) (TreeHead, error) {
	var head TreeHead
	if text == "" {
		return head, nil
	}

	size, root, _ := strings.Cut(text, ":")
	head.Size, _ = strconv.ParseInt(size, 10, 64)
	validSize := head.Size > 0 && head.Size <= ledger.SizeMax
	if !validSize || !pci.DecodeHex(head.Root[:], root) || head.String() != text {
		return TreeHead{}, fmt.Errorf(
			"%.100q is not SIZE:ROOT, a number of entries and 64 lowercase hexadecimal digits", text)
	}
	return head, nil
}

// extends reports whether proof shows that earlier is a prefix of h.
func (h TreeHead) extends(earlier TreeHead, proof tlog.TreeProof) bool {
	if earlier.Size == 0 {
		return len(proof) == 0
	}
	if len(proof) > checkpoint.ProofHashesMax {
		return false
	}
	return ledger.CheckConsistency(proof, h.Size, h.Root, earlier.Size, earlier.Root) == nil
}

// Consistent reports whether proof shows that one of two tree heads is a prefix of the other.
func Consistent(a, b TreeHead, proof tlog.TreeProof) bool {
	return a.extends(b, proof) || b.extends(a, proof)
}

// Contains returns nil only if the ledger provably begins with head. Otherwise the error matches [ErrOtherRoot],
// [ErrPruned] if the hashes are deleted, or [ledger.ErrOutOfRange] if the ledger is shorter; see [IsUnproven]. Any
// other error is a storage failure.
func (v *View) Contains(head TreeHead) error {
	if head.Size == 0 {
		return nil
	}

	// Another region chooses the size, so it must not make the caller wait for the archive.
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

// ProveConsistent returns the RFC 6962 consistency proof from the smaller of two tree heads to the larger. The ledger
// must contain both. The errors are those of [View.Contains].
func (v *View) ProveConsistent(a, b TreeHead) (tlog.TreeProof, error) {
	if err := v.Contains(a); err != nil {
		return nil, err
	}
	if err := v.Contains(b); err != nil {
		return nil, err
	}
	return v.Ledger().Local().ConsistencyProof(min(a.Size, b.Size), max(a.Size, b.Size))
}

// IsUnproven reports whether an error of [View.Contains] is an answer about the ledger, and not a storage failure.
func IsUnproven(err error) bool {
	return errors.Is(err, ErrOtherRoot) || errors.Is(err, ErrPruned) || errors.Is(err, ledger.ErrOutOfRange)
}

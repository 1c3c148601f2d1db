package checkpoint

import (
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
)

// TreeHeadBytesMax is the length of the longest [TreeHead.String].
const TreeHeadBytesMax = 19 + 1 + 64

// TreeHead identifies the first Size entries of a ledger by their Merkle root, as in RFC 6962. The zero value is the
// empty prefix, which every ledger contains.
type TreeHead struct {
	_    struct{} `cbor:",toarray"`
	Size int64
	Root merkle.Hash
}

// HeadOf returns the tree head of a checkpoint.
func HeadOf(c *Checkpoint) TreeHead { return TreeHead{Size: c.Size, Root: c.Root} }

// KeptHead returns the tree head of the ledger prefix that a recovered region keeps when it rejoins its federation.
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

// ParseTreeHead parses the output of [TreeHead.String]. It accepts no other encoding.
func ParseTreeHead(text string) (TreeHead, error) {
	var head TreeHead
	if text == "" {
		return head, nil
	}

	size, root, _ := strings.Cut(text, ":")
	head.Size, _ = strconv.ParseInt(size, 10, 64)
	validSize := head.Size > 0 && head.Size <= merkle.SizeMax
	if !validSize || !pci.DecodeHex(head.Root[:], root) || head.String() != text {
		return TreeHead{}, fmt.Errorf(
			"%.100q is not SIZE:ROOT (an entry count and 64 lowercase hexadecimal digits)", text)
	}
	return head, nil
}

// Extends reports whether proof shows that earlier is a prefix of h.
func (h TreeHead) Extends(earlier TreeHead, proof tlog.TreeProof) bool {
	// Every ledger extends the empty one, and the proof of that is empty.
	if earlier.Size == 0 {
		return len(proof) == 0
	}
	if len(proof) > ProofHashesMax {
		return false
	}
	return merkle.CheckConsistency(proof, h.Size, h.Root, earlier.Size, earlier.Root) == nil
}

// Consistent reports whether proof shows that one of two tree heads is a prefix of the other.
func Consistent(a, b TreeHead, proof tlog.TreeProof) bool {
	return a.Extends(b, proof) || b.Extends(a, proof)
}

// StateID identifies a ledger's entries and the resulting state. The zero value identifies no state.
type StateID struct {
	_     struct{} `cbor:",toarray"`
	Head  TreeHead
	State [32]byte // the state commitment
}

// StateIDBytesMax is the length of the longest [StateID.String].
const StateIDBytesMax = TreeHeadBytesMax + 1 + 64

// StateIDOf returns the StateID of a checkpoint.
func StateIDOf(c *Checkpoint) StateID { return StateID{Head: HeadOf(c), State: c.State} }

// String returns "SIZE:ROOT:STATE" with both hashes in hexadecimal, or "" for the zero value.
func (id StateID) String() string {
	if id.Head.Size == 0 {
		return ""
	}
	return fmt.Sprintf("%s:%x", id.Head, id.State)
}

// ParseStateID parses the non-empty output of [StateID.String], which identifies a ledger's entries and the resulting
// state. It accepts no other encoding.
func ParseStateID(text string) (StateID, error) {
	var id StateID
	colon := strings.LastIndexByte(text, ':')
	id.Head, _ = ParseTreeHead(text[:max(colon, 0)]) // the size is 0 after an error

	if id.Head.Size == 0 || !pci.DecodeHex(id.State[:], text[colon+1:]) {
		return StateID{}, fmt.Errorf(
			"%.160q is not SIZE:ROOT:STATE (an entry count and two hashes of 64 lowercase hexadecimal digits)",
			text)
	}
	return id, nil
}

package session

import (
	"bytes"
	"encoding/hex"
	"fmt"

	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/ntu"
	"github.com/bizra/bizra/pci"
)

// Hash identifies a node. It is the digest of the proof that created the node, so the signer can compute it without
// waiting for the region.
type Hash [32]byte

// String returns h as 64 lowercase hexadecimal digits.
func (h Hash) String() string { return hex.EncodeToString(h[:]) }

// Compare compares h and o lexicographically.
func (h Hash) Compare(o Hash) int { return bytes.Compare(h[:], o[:]) }

// ParseHash parses a hash from 64 lowercase hexadecimal digits.
func ParseHash(text string) (Hash, error) {
	var h Hash
	if !pci.DecodeHex(h[:], text) {
		return Hash{}, fmt.Errorf("a node hash must be %d lowercase hexadecimal digits", 2*len(h))
	}
	return h, nil
}

// Node is one state of a session, and the step that led to it.
type Node struct {
	Parents    []Hash  // sorted; none for the first node
	Index      int64   // index of the creating ledger entry; greater than its parents' indexes
	Via        []State // states that the step passed through before State
	Previous   Result  // result of the call that the step ended
	State      State
	Type       Type
	Reason     string // "" if none was given
	Data       Hash   // digest of the proof's payload.data
	TimeMillis int64  // log time, Unix milliseconds
	Evaluation        // results of NTU and FATE
}

// Evaluation holds the NTU and FATE results for a step.
type Evaluation struct {
	NTU  *ntu.State     // state of the session's unit; nil unless the step reported a result
	Fate *fate.Decision // nil unless the step is a tool call
}

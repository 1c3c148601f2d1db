package session

import (
	"bytes"
	"encoding/hex"
	"fmt"

	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/ntu"
	"github.com/bizra/bizra/pci"
)

// Hash names a node. It is the digest of the proof that made the node, so the signer knows it before the region does.
type Hash [32]byte

// String returns 64 lower-case hexadecimal digits.
func (h Hash) String() string { return hex.EncodeToString(h[:]) }

// Compare orders hashes by their bytes.
func (h Hash) Compare(o Hash) int { return bytes.Compare(h[:], o[:]) }

// ParseHash parses 64 lower-case hexadecimal digits.
func ParseHash(text string) (Hash, error) {
	var h Hash
	if !pci.DecodeHex(h[:], text) {
		return Hash{}, fmt.Errorf("a node's hash has %d lower-case hexadecimal digits", 2*len(h))
	}
	return h, nil
}

// Node is one state of a session, and the step that led to it.
type Node struct {
	Parents    []Hash  // sorted; none for the first node
	Index      int64   // of the ledger entry that made it; greater than those of its parents
	Via        []State // states that the step passed through before State
	Previous   Result  // of the call that the step ended
	State      State
	Type       Type
	Reason     string // "" if none was given
	Data       Hash   // digest of the proof's payload.data
	TimeMillis int64  // log time, Unix milliseconds
	Evaluation        // results of NTU and FATE
}

// Evaluation has the results of NTU and FATE for a step.
type Evaluation struct {
	NTU  *ntu.State     // of the session's unit; nil unless the step reported a result
	Fate *fate.Decision // nil unless the step is a tool call
}

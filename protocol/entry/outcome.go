package entry

import (
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
)

// Outcome is the state machine's result for an entry. Which fields are set depends on the kind of the entry.
type Outcome struct {
	outcome.Proof // kind proof

	Epoch *outcome.Epoch // kind epoch
	Step  *DocumentStep  // kind document

	DocumentDigest string // genesis: the active federation document
	Document       int64  // genesis: its version
	StateVersion   int64  // genesis and version: the rules that are active after it
	Program        string // version: a release that supports those rules
}

// fields reads or writes the JSON fields of the outcome of an entry of the given kind.
func (o *Outcome) fields(m *pci.Fields, kind string) {
	switch kind {
	case KindGenesis:
		m.Int("document", &o.Document)
		m.Text("document_digest", &o.DocumentDigest, 64)
		m.Int("state_version", &o.StateVersion)
	case KindVersion:
		m.Text("program", &o.Program, action.ClipBytes)
		m.Int("state_version", &o.StateVersion)
	case KindEpoch:
		allocIfNil(&o.Epoch).Fields(m)
	case KindDocument:
		allocIfNil(&o.Step).fields(m)
	default:
		o.Proof.Fields(m)
	}
}

// allocIfNil returns *p, after pointing it to a new zero value if it is nil.
func allocIfNil[T any](p **T) *T {
	if *p == nil {
		*p = new(T)
	}
	return *p
}

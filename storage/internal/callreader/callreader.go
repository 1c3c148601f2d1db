// Package callreader adds to the row of a call what only the region's state knows: the active policy, the effect that
// it declares for the tool, and the message of a rule. The call index and the audit both read rows through it.
package callreader

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
)

// policyDigits is the length of a row's Policy. A whole hash would make each row a fifth longer.
const policyDigits = 16

// Reader reads the rows of consecutive entries. It is valid as long as its view, and is not safe for concurrent use.
type Reader struct {
	view        *fsm.View
	generations documents.Generations

	document *federation.Document // active at the current entry; nil until it is read
}

// New returns a reader of a state's entries.
func New(view *fsm.View) (*Reader, error) {
	generations, err := view.Documents().Generations()
	return &Reader{view: view, generations: generations}, err
}

// Next returns the row of the next entry, or nil if that is not a call. The caller must not skip an entry.
func (r *Reader) Next(recorded *entry.Entry) (*calls.Row, error) {
	if MayChangeDocument(recorded) {
		r.document = nil
	}

	row := calls.Of(recorded)
	if row == nil {
		return nil, nil //nolint:nilnil // there is none
	}

	if r.document == nil {
		document, err := r.view.DocumentAt(recorded.Index)
		if err != nil {
			return nil, err
		}
		r.document = document
	}
	row.PolicyVersion = r.document.Version
	row.Policy = r.document.PolicyHash()[:policyDigits]
	row.Generation = r.Generation(recorded)

	isDryRun := recorded.Analysis != nil && recorded.Analysis.DryRun
	if declared, isDeclared := r.document.Constitution.Tools.Find(row.Tool).Effect(isDryRun); isDeclared {
		row.SetEstablished(recorded, declared)
	}
	if row.Verdict == outcome.Held || row.Verdict == outcome.Denied {
		row.Message = messageOf(new(r.view.ReceiptOf(recorded)), row)
	}

	row.AlsoApprovedBy = slices.Clone(row.AlsoApprovedBy) // the entry has the same list
	for i := range row.AlsoApprovedBy {
		if err := r.CompleteSignature(&row.AlsoApprovedBy[i]); err != nil {
			return nil, err
		}
	}
	return row, nil
}

// CompleteSignature adds what only a signature's own entry says, unless that is pruned.
func (r *Reader) CompleteSignature(signature *outcome.Signature) error {
	signed, err := r.view.Entry(signature.Grant)
	if errors.Is(err, merkle.ErrPruned) {
		return nil
	}
	if err == nil {
		signature.Approver, signature.At = signed.Envelope.Sender.AgentID, outcome.Time(signed.ClockMillis())
	}
	return err
}

// MayChangeDocument reports whether another federation document may be active after an entry.
func MayChangeDocument(e *entry.Entry) bool {
	return e.Envelope == nil || e.Accepted(action.FederationAdopt) || e.Accepted(action.RegionRecover)
}

// Document returns the federation document under which the last row was evaluated.
func (r *Reader) Document() *federation.Document { return r.document }

// Generation returns the ID of the generation that appended an entry, or "" for the first.
func (r *Reader) Generation(e *entry.Entry) string {
	if id := r.generations.Of(e.Index); id != documents.FirstGeneration {
		return id
	}
	return ""
}

// messageOf explains why a call was held or denied. It omits the rule's name, which the row already contains, and the
// receipt's instructions for client programs.
func messageOf(receipt *fsm.Receipt, row *calls.Row) string {
	isPlainDenial := row.Gate == "" && !strings.HasPrefix(receipt.Reason, "approval-") &&
		!strings.HasPrefix(receipt.Reason, "request-")
	ruling := cmp.Or(receipt.Ruling, &outcome.RuleDecision{})
	if row.Verdict == outcome.Denied && !isPlainDenial {
		return strings.TrimPrefix(receipt.Message(), ruling.Announce()+" ")
	}
	return ruling.Explain(receipt.RuleMessage)
}

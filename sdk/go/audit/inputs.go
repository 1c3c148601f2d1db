package audit

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
)

// Inputs finds the tool calls whose input a source has lost. A region rejects a call whose input is a digest unless the
// attachment comes with it. So the ledger alone shows which inputs must exist, until they are erased. The zero value is
// ready to use.
type Inputs struct{ absent []absentInput }

// absentInput has everything by which an erasure can select an input.
type absentInput struct {
	index          int64
	session, agent string
	digest         [32]byte
	isAccepted     bool // the source has the loss marker
}

// MayAffectInputs reports whether [Inputs.Add] needs an encoded entry. It is much faster than parsing, and is true for
// every entry with an attachment.
func MayAffectInputs(text []byte) bool {
	return bytes.Contains(text, []byte(`"sha256"`))
}

// Add notes the next entry, with the attachments that the source has for it.
func (x *Inputs) Add(e *entry.Entry, attached []attachment.Attachment) {
	// Voters keep no attachment of a step that was denied before it got a verdict.
	isStep := e.Envelope != nil && e.Envelope.Payload.Action == action.SessionTransition
	if !isStep || (e.Outcome.Code != pci.Success && !e.IsCall()) {
		return
	}

	input := e.Envelope.Payload.Data.At("input")
	if digest, isAttached := attachment.ParseDigest(input); isAttached && attachment.Find(attached, input) == nil {
		isAccepted := slices.ContainsFunc(attached, func(a attachment.Attachment) bool { return a.IsLossMarker() })

		// These strings are parts of the entry's text, all of which they would keep in memory.
		session, agent := strings.Clone(e.Outcome.Session), strings.Clone(e.Envelope.Sender.AgentID)
		x.absent = append(x.absent, absentInput{e.Index, session, agent, digest.SHA256, isAccepted})
	}
}

// Missing counts the absent inputs that none of the erasures covers. isElsewhere reports whether the caller has found
// an attachment since [Inputs.Add]. It may be nil.
func (x *Inputs) Missing(erasures []entry.Erasure, isElsewhere func(index int64, digest [32]byte) bool) MissingInputs {
	erased := entry.NewErasureSet(erasures)
	marker := new(attachment.LossMarker()).Sum()

	var missing MissingInputs
	for _, input := range x.absent {
		if erased.Covers(input.index, input.session, input.agent, input.digest) {
			continue
		}
		if isElsewhere != nil && isElsewhere(input.index, input.digest) {
			continue
		}

		if missing.Count == 0 {
			missing.FirstEntry = input.index
		}
		missing.Count++
		if input.isAccepted || (isElsewhere != nil && isElsewhere(input.index, marker)) {
			missing.Accepted++
		} else {
			missing.Unaccepted = append(missing.Unaccepted, input.index)
		}
	}
	return missing
}

// MissingInputs counts the tool calls whose input is missing without an erasure.
type MissingInputs struct {
	Count      int64 `json:"count"`
	FirstEntry int64 `json:"first_entry"` // of the oldest such call
	// Accepted is how many of them a recovery or a repair has recorded as permanently lost. These fail no check.
	Accepted   int64   `json:"accepted,omitempty"`
	Unaccepted []int64 `json:"-"` // the entries of the others
}

// Add adds the count of later entries.
func (m *MissingInputs) Add(later MissingInputs) {
	if m.Count == 0 {
		m.FirstEntry = later.FirstEntry
	}
	m.Count += later.Count
	m.Accepted += later.Accepted
	m.Unaccepted = append(m.Unaccepted, later.Unaccepted...)
}

// String describes a count that is not 0.
func (m MissingInputs) String() string {
	if m.Accepted == m.Count {
		return fmt.Sprintf("%s expired, or recorded as lost by a recovery or a repair, starting at entry %d",
			format.Count(m.Count, "input is", "inputs are"), m.FirstEntry)
	}

	text := fmt.Sprintf("%s missing without an erasure, starting at entry %d",
		format.Count(m.Count, "input is", "inputs are"), m.FirstEntry)
	if m.Accepted > 0 {
		text += fmt.Sprintf(" (%d expired, or recorded as lost by a recovery or a repair)", m.Accepted)
	}
	return text
}

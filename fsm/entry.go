package fsm

import (
	"encoding/hex"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
)

// hexOf is [hex.EncodeToString] with one allocation instead of two for a hash.
func hexOf(b []byte) string { return string(hex.AppendEncode(make([]byte, 0, 64), b)) }

// receiptOf returns the receipt of the entry's proof. active may be nil.
func receiptOf(recorded *entry.Entry, active *activeDocument) Receipt {
	out := &recorded.Outcome
	rec := Receipt{
		Digest:      recorded.Envelope.Digest(),
		EnvelopeID:  recorded.Envelope.EnvelopeID,
		Code:        out.Code,
		Reason:      out.Reason,
		Region:      recorded.Region,
		HasEntry:    true,
		Index:       recorded.Index,
		TimeMillis:  recorded.TimeMillis,
		Action:      recorded.Envelope.Payload.Action,
		AgentID:     recorded.Envelope.Sender.AgentID,
		Details:     out.Details,
		AheadMillis: recorded.AheadMillis,
	}
	if active == nil {
		return rec
	}

	con := &active.doc.Constitution
	if out.Reason == reasonPolicy {
		rec.PolicyHash = active.policyHash
	}

	claims := &recorded.Envelope.Metadata
	switch out.Reason {
	case reasonSNR:
		rec.Claim = claims.SNRScore
		rec.ClaimMin = con.Thresholds.SNRMin
	case reasonIhsan:
		rec.Claim = claims.IhsanScore
		rec.ClaimMin = con.Thresholds.IhsanMin
	}

	// The message of a rule is known only while the constitution that judged the proof is in force.
	if out.Ruling != nil && active.policyHash == recorded.Envelope.Payload.PolicyHash {
		rec.RuleMessage = ruleMessage(active.applied.Rules, out.Ruling)
		if rec.Action == action.MemoryStore && out.Reason == outcome.ReasonApprovalNeeded {
			s := memory.ReadStore(pci.ReadObject(recorded.Envelope.Payload.Data))
			rec.RuleMessage += " The call ID is " + s.Call() + "; it changes with the attachment's salt."
		}
	}

	return rec
}

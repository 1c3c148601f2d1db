package fsm

import (
	"encoding/hex"
	"strings"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
)

// Receipt is the result of one proof. Index and TimeMillis are set only if the proof has an entry. Nodes send receipts
// in CBOR, so the number of a field must never change.
type Receipt struct {
	Digest          [32]byte `cbor:"1,keyasint"`
	EnvelopeID      string   `cbor:"2,keyasint,omitempty"`
	Code            pci.Code `cbor:"3,keyasint,omitempty"`
	Reason          string   `cbor:"4,keyasint,omitempty"` // a token; mostly a sentence if there is no entry
	Region          string   `cbor:"5,keyasint,omitempty"`
	HasEntry        bool     `cbor:"6,keyasint,omitempty"`
	Index           int64    `cbor:"7,keyasint,omitempty"` // leaf index in the region's ledger
	TimeMillis      int64    `cbor:"8,keyasint,omitempty"` // log time of the entry, Unix milliseconds
	Action          string   `cbor:"9,keyasint,omitempty"`
	AgentID         string   `cbor:"10,keyasint,omitempty"`
	outcome.Details          // of the entry; without one, of a denial by the agent's quota
	// RuleMessage is the message of the rule in Ruling, if its constitution is still active.
	RuleMessage string `cbor:"19,keyasint,omitempty"`
	// Claim is the ihsan_score or snr_score for which the proof was denied, and ClaimMin the lowest one with which
	// such a proof can pass.
	Claim    float64 `cbor:"28,keyasint,omitempty"`
	ClaimMin float64 `cbor:"21,keyasint,omitempty"`
	Repeated bool    `cbor:"14,keyasint,omitempty"` // a retry got the receipt of the first attempt
	// PolicyHash is the hash of the active constitution, if the proof was denied for referencing another one.
	PolicyHash string `cbor:"20,keyasint,omitempty"`
	// AheadMillis is how far TimeMillis is ahead of the leader's clock.
	AheadMillis int64 `cbor:"29,keyasint,omitempty"`
	// Call is the ID under which a held call can be approved, or "" if it has none.
	Call string `cbor:"38,keyasint,omitempty"`
}

// Accepted reports whether the proof passed every gate and took effect.
func (r *Receipt) Accepted() bool { return r.Code == pci.Success }

// MissedTip reports whether the proof is a session step whose parent is not a tip, one of the steps that the session
// can continue from. Such a step has no entry, and may still be accepted once its parent is.
func (r *Receipt) MissedTip() bool { return r.Code == pci.RejectStateMismatch && !r.HasEntry }

const receiptVersion = 1

// Finality returns how final the proof is: refused without a ledger entry, committed by this region's Raft, or attested
// by other regions too. attestedSize is the number of entries that other regions have cosigned, or 0 if it is not
// known.
func (r *Receipt) Finality(attestedSize int64) string {
	switch {
	case !r.HasEntry:
		return outcome.FinalityRefused
	case r.Index < attestedSize:
		return outcome.FinalityAttested
	}
	return outcome.FinalityCommitted
}

// Public returns the receipt in the form that clients get. attestedSize is the number of entries that other regions
// have cosigned, or 0 if it is not known.
func (r *Receipt) Public(attestedSize int64) *outcome.Receipt {
	public := &outcome.Receipt{
		Version:    receiptVersion,
		EnvelopeID: r.EnvelopeID,
		Code:       r.Code,
		Name:       r.Code.String(),
		Reason:     r.reasonToken(),
		Message:    r.Message(),
		Region:     r.Region,
		Action:     r.Action,
		AgentID:    r.AgentID,
		Details:    r.Details,
		Finality:   r.Finality(attestedSize),
		Repeated:   r.Repeated,
		PolicyHash: r.PolicyHash,
		Call:       r.Call,
	}
	if r.Digest != [32]byte{} { // the node may have refused the envelope before it computed that
		public.Digest = hexOf(r.Digest[:])
	}
	if r.HasEntry {
		public.Index = &r.Index
		public.Time = outcome.Time(r.TimeMillis)
	}

	// The ledger's time never goes back, so it can be ahead of the leader's clock. Show both then.
	if r.AheadMillis != 0 {
		public.ClockTime = outcome.Time(r.TimeMillis - r.AheadMillis)
	}
	return public
}

// reasonToken returns an identifier for programs. If Reason is a sentence, that is the code's name, as in
// timestamp-stale. The sentence is then in the message.
func (r *Receipt) reasonToken() string {
	isToken := r.Reason != "" && strings.Trim(r.Reason, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
	if isToken || r.Accepted() {
		return r.Reason
	}

	name := strings.ToLower(strings.TrimPrefix(r.Code.String(), "REJECT_")) //nolint:forbidigo // the names are ASCII
	return strings.ReplaceAll(name, "_", "-")
}

// callIDOf returns the ID that an approver signs for a proof, or "" if the proof requests no approval.
func callIDOf(proof *pci.Envelope) string {
	if proof.Payload.Action == action.MemoryStore {
		stored := memory.ReadStore(pci.ReadObject(proof.Payload.Data))
		return stored.Call()
	}
	if request, isGiven := attachment.ParseDigest(proof.Payload.Data.At("request")); isGiven {
		return hexOf(request.SHA256[:])
	}
	return ""
}

// receiptOf returns the receipt for the proof in an entry. If active is not nil, it adds details from the active
// constitution (the federation's policy) that the entry does not store, such as the rule's message.
func receiptOf(recorded *entry.Entry, active *activeDocument) Receipt {
	out := &recorded.Outcome
	receipt := Receipt{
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
	if out.Reason == outcome.ReasonApprovalNeeded {
		receipt.Call = callIDOf(recorded.Envelope)
	}
	if active == nil {
		return receipt
	}

	con := &active.doc.Constitution
	if out.Reason == reasonPolicy {
		receipt.PolicyHash = active.doc.PolicyHash()
	}

	claims := &recorded.Envelope.Metadata
	switch out.Reason {
	case reasonSNR:
		receipt.Claim = claims.SNRScore
		receipt.ClaimMin = con.Thresholds.SNRMin
	case reasonIhsan:
		receipt.Claim = claims.IhsanScore
		receipt.ClaimMin = con.Thresholds.IhsanMin
	}

	// A rule's message is known only while the constitution that the proof was evaluated under is active.
	if out.Ruling != nil && active.doc.PolicyHash() == recorded.Envelope.Payload.PolicyHash {
		receipt.RuleMessage = ruleMessage(active.effective.Rules, out.Ruling)
		if receipt.Action == action.MemoryStore && receipt.Call != "" {
			// An approver needs the ID under which this memory is approved. It depends on the salted digest of the
			// memory's text.
			receipt.RuleMessage += " The call ID is " + receipt.Call + "; it changes with the attachment's salt."
		}
	}

	return receipt
}

// hexOf is [hex.EncodeToString] with one allocation instead of two for a hash.
func hexOf(b []byte) string { return string(hex.AppendEncode(make([]byte, 0, 64), b)) }

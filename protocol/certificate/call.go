package certificate

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
)

// Anyone who forwards a bundle can strip its approval, result and attachments, so a missing part proves nothing. These
// values distinguish a missing part from one that is proven to be absent from the ledger.
const (
	NotIncluded = "not included" // not in the bundle, but may be in the ledger
	NotReported = "not reported" // the bundle proves that the ledger has no result, up to its certificate
)

// Call is what a valid bundle proves about a tool call.
type Call struct {
	// Verdict is the region's decision. A valid bundle of a call that was not allowed is no permission to run it.
	Verdict outcome.Verdict `json:"verdict"`
	Tool    string          `json:"tool"`
	// Arguments is the input that the agent signed, usually JSON. It is empty if the bundle does not include it.
	Arguments string `json:"arguments,omitempty"`
	// Private is true if the agent signed only a keyed digest of the input, in which case no bundle can include the
	// input.
	Private bool `json:"private,omitempty"`
	// Key is the idempotency key that the agent signed. It is empty if the bundle does not include it.
	Key string `json:"key,omitempty"`
	// PolicyHash identifies the constitution that the region applied. It is empty if the FATE gate did not evaluate the
	// call.
	PolicyHash string `json:"policy_hash,omitempty"`
	// Constitution is that constitution in canonical form, or nil if the bundle does not include it.
	Constitution []byte `json:"-"`
	// Result is the result reported by the agent (see [entry.ResultOf]), [NotReported] or [NotIncluded]. It is empty if
	// the region did not allow the call, unless the agent reported a result anyway.
	Result string `json:"result,omitempty"`
	// ResultIndex is the index of the entry that ended the call, or 0.
	ResultIndex int64 `json:"result_index,omitempty"`
}

// Approval is what a valid bundle proves about the approval under which its proof was accepted. The fields after Kind
// are set only if the approver's signature was verified.
type Approval struct {
	// Kind is [outcome.ApprovalSigned], [outcome.ApprovalStanding], [outcome.ApprovalPrompt] or [NotIncluded].
	Kind     string `json:"kind"`
	Approver string `json:"approver,omitempty"` // agent_id
	Person   string `json:"person,omitempty"`   // the approver's owner or an operator's name; only for display
	Key      string `json:"key,omitempty"`      // signing key, in hexadecimal
	Index    int64  `json:"index,omitempty"`    // index of the approval.grant entry
	// Also names those who signed before, if several had to. That is the region's record, without signatures.
	Also []string `json:"also,omitempty"`
	// Bound is true if the approver signed the digest of this call's input. If it is false, the agent could have run
	// the call with different arguments from the ones the approver reviewed.
	Bound bool `json:"bound,omitempty"`
	// Request is the text whose digest the approver signed as the call ID, or "".
	Request string `json:"request,omitempty"`
}

// verifyRelatedEntry verifies an entry that a bundle includes besides its tool call, the call's approval or its result,
// like the main entry: the inclusion proof under the same checkpoint, the entry's position, and the signature of its
// proof. It returns the parsed entry.
func (v *bundleVerifier) verifyRelatedEntry(in *Included) (*entry.Entry, error) {
	if err := in.verifyInclusion(v.report.Checkpoint); err != nil {
		return nil, err
	}

	e, err := in.parseEntry(v.report.Checkpoint)
	if err != nil {
		return nil, err
	}
	if e.Envelope == nil {
		return nil, fmt.Errorf("entry %d has no proof", e.Index)
	}
	return e, e.Envelope.Verify()
}

// checkApproval verifies that the bundle's approval is the approval.grant entry under which its tool call was accepted,
// and sets v.approvalEntry. It returns a summary for the report.
func (v *bundleVerifier) checkApproval() (string, error) {
	approval, err := v.verifyRelatedEntry(v.bundle.Approval)
	if err != nil {
		return "", err
	}
	if err := checkApprovalWasUsed(approval, v.report.Entry); err != nil {
		return "", err
	}

	v.approvalEntry = approval
	return fmt.Sprintf("entry %d approves call %s, and is signed by key %x",
		approval.Index, approval.Envelope.Payload.Data.At("call").String(), approval.Envelope.Sender.PublicKey), nil
}

// checkApprovalWasUsed returns an error unless approval is the entry with the signed approval under which the entry
// approved was accepted. It repeats those of the region's checks that need no state. They hold even against a Byzantine
// quorum, which cannot sign with the approver's key.
func checkApprovalWasUsed(approval, approved *entry.Entry) error {
	// Grant is the index of the approval that the entry's outcome says it used.
	switch {
	case approved.Grant() == 0:
		return errors.New("the entry was not accepted with a signed approval")
	case approval.Index != approved.Grant() || approval.Index >= approved.Index:
		return fmt.Errorf("entry %d is not the earlier entry whose approval was used", approval.Index)
	case !approval.Accepted(action.ApprovalGrant):
		return fmt.Errorf("entry %d is not an accepted approval", approval.Index)
	}

	signed := approval.Envelope.Payload.Data
	callID := signed.At("call").String()
	ruling := approved.Outcome.Ruling
	kind := outcome.ApprovalSigned
	if isStanding(approval) {
		kind = outcome.ApprovalStanding
	}

	switch {
	case signed.At("region").String() != approved.Region:
		return errors.New("the approval is for a different region")
	case callID == "" || callID != approved.Envelope.Payload.Data.At("approval").String():
		return errors.New("the approval is for a different call")
	case ruling.Approver != approval.Envelope.Sender.AgentID || ruling.Approval != kind:
		return errors.New("the outcome specifies a different approver or kind of approval")
	case isStanding(approval):
		// A standing approval covers all calls under one rule, so it has no expiry and is not bound to an input.
		return nil
	}

	if until, _ := signed.At("until").Int64(); until <= approved.ClockMillis() {
		return errors.New("the approval had expired")
	}
	return checkBinding(signed, approved)
}

// checkBinding checks that an approval was given for the arguments of the approved call. The approver signs a
// "binding", a digest of the call's tool and input. If the region received the input, the binding must match it.
// Otherwise it must be missing or zero. See "A call in a bundle" in docs/spec/protocol.md.
func checkBinding(approvalData pci.Value, approved *entry.Entry) error {
	var want [sha256.Size]byte
	if hasReceivedInput(approved) {
		want = attachment.Binding(approved.Envelope.Payload.Data)
	}

	binding, hasBinding := approvalData.Get("binding")
	if (hasBinding || hasReceivedInput(approved)) && binding.String() != hex.EncodeToString(want[:]) {
		return errors.New("the approval is for different arguments")
	}
	return nil
}

// isStanding reports whether an entry is a standing approval, which covers all calls under the rule that it names.
func isStanding(approval *entry.Entry) bool {
	_, hasRule := approval.Envelope.Payload.Data.Get("rule")
	return hasRule
}

// hasReceivedInput reports whether the call has an input that the region's leader received and analyzed.
func hasReceivedInput(call *entry.Entry) bool {
	return call.Analysis != nil && call.Envelope.Payload.Data.At("input").Kind() != pci.NullKind
}

// isRequestAttachment reports whether candidate is the text of the approval request for a tool call. The approver signs
// the digest of that text as the call ID. A standing approval, which covers a whole rule, has no such text. approval
// may be nil.
func isRequestAttachment(candidate *attachment.Attachment, approval, call *entry.Entry) bool {
	if approval == nil || isStanding(approval) || !isToolCall(call) {
		return false
	}

	sum := candidate.Sum()
	return hex.EncodeToString(sum[:]) == approval.Envelope.Payload.Data.At("call").String()
}

// isToolCall reports whether an entry is a call with an input. Storing a memory is a call too, but has no input.
func isToolCall(e *entry.Entry) bool {
	return e.IsCall() && e.Envelope.Payload.Action == action.SessionTransition
}

// argumentsOf returns the input of a call, which is either inline in the proof or one of the attachments. It returns ""
// if the call has no input or the attachment is missing. private is true if the agent withheld the input, and signed
// only a keyed digest of it.
func argumentsOf(call *entry.Entry, attachments []attachment.Attachment) (arguments string, private bool) {
	input := call.Envelope.Payload.Data.At("input")
	if attachment.IsPrivate(input) {
		return "", true
	}

	if digest, isDigest := attachment.ParseDigest(input); isDigest {
		if found := findAttachment(attachments, digest); found != nil {
			arguments = found.Text
		}
	} else if input.Kind() != pci.NullKind {
		arguments = input.Canonical()
	}
	return arguments, false
}

// findAttachment returns the attachment with the given digest, or nil.
func findAttachment(attachments []attachment.Attachment, digest attachment.Digest) *attachment.Attachment {
	at := slices.IndexFunc(attachments, func(candidate attachment.Attachment) bool {
		return candidate.Sum() == digest.SHA256
	})
	if at < 0 {
		return nil
	}
	return &attachments[at]
}

// checkRequest returns an error if the text of an approval request, which is what the approver read, describes a
// different tool or different arguments than the call. The agent wrote both, and the region does not compare them. If
// arguments is "" because the bundle omits them, only the tool is compared.
func checkRequest(text string, call *entry.Entry, arguments string) error {
	limits := pci.Limits{BytesMax: BundleBytesMax, DepthMax: pci.DepthMax}
	request, err := pci.Parse([]byte(text), limits)
	if err != nil || request.At("tool").String() != call.Envelope.Payload.Data.At("tool").String() {
		return errors.New("the request's text does not describe a call of this tool")
	}

	claimedArgs, hasArgs := request.Get("args")
	if !hasArgs || arguments == "" {
		return nil
	}

	// A request shows an input that is not an object as the argument "input".
	input, err := pci.Parse([]byte(arguments), limits)
	want := input.Canonical()
	if input.Kind() != pci.ObjectKind {
		want = `{"input":` + want + "}"
	}
	if err != nil || claimedArgs.Canonical() != want {
		return errors.New("the arguments in the request's text do not match the call")
	}
	return nil
}

// checkResult verifies that the bundle's result is the later step of the session that ended its tool call, and sets
// v.resultEntry. It returns a summary for the report.
func (v *bundleVerifier) checkResult() (string, error) {
	resultEntry, err := v.verifyRelatedEntry(v.bundle.Result)
	if err != nil {
		return "", err
	}
	if call := v.report.Entry; !call.AwaitsResult() || !resultEntry.Ends(call) {
		return "", fmt.Errorf("entry %d is not the step that ended this call", resultEntry.Index)
	}

	v.resultEntry = resultEntry
	return fmt.Sprintf("entry %d ends the call, and is signed by key %x",
		resultEntry.Index, resultEntry.Envelope.Sender.PublicKey), nil
}

// provenCall returns what the bundle proves about the entry's tool call, or nil if the entry has none. All verification
// steps must have passed.
func (v *bundleVerifier) provenCall() *Call {
	recorded := v.report.Entry
	if !recorded.IsCall() {
		return nil
	}

	payload := &recorded.Envelope.Payload
	call := &Call{
		Verdict: recorded.Outcome.Verdict,
		Tool:    recorded.Tool(),
		Result:  entry.ResultOf(recorded, v.resultEntry),
	}
	call.Arguments, call.Private = argumentsOf(recorded, v.report.Attachments)
	if key := attachment.Find(v.report.Attachments, payload.Data.At("meta", "key")); key != nil {
		call.Key = key.Text
	}

	// Report the policy only if the region scored the call (FATE), which it does after checking the policy hash. A
	// proof that was denied earlier can claim any policy hash.
	if recorded.Outcome.Fate != nil {
		call.PolicyHash = payload.PolicyHash
		call.Constitution = v.bundle.Constitution
	}
	if v.resultEntry != nil {
		call.ResultIndex = v.resultEntry.Index
	}

	// The bundle settles the result if it has the step that ended the call, or a session state, which proves that no
	// step followed. Otherwise someone may have stripped the result, so its absence proves nothing.
	isResultProven := v.resultEntry != nil || v.report.Session != nil
	switch {
	case recorded.AwaitsResult() && !isResultProven:
		call.Result = NotIncluded
	case call.Result == "unknown", call.Result == "" && recorded.AwaitsResult():
		call.Result = NotReported
	}
	return call
}

// provenApproval returns what the bundle proves about the approval under which its entry was accepted, or nil if there
// was none. All verification steps must have passed.
func (v *bundleVerifier) provenApproval() *Approval {
	recorded := v.report.Entry
	ruling := recorded.Outcome.Ruling
	switch {
	case recorded.Outcome.Code != pci.Success || ruling == nil || ruling.Approval == "":
		return nil
	// An answer to the agent's own prompt is unsigned, so there is no approver to report.
	case ruling.Approval == outcome.ApprovalPrompt:
		return &Approval{Kind: outcome.ApprovalPrompt}
	case v.approvalEntry == nil:
		return &Approval{Kind: NotIncluded}
	}

	approval := &Approval{
		Kind:     ruling.Approval,
		Approver: ruling.Approver,
		Person:   ruling.ApprovedBy,
		Also:     outcome.Signers(ruling.Also),
		Key:      hex.EncodeToString(v.approvalEntry.Envelope.Sender.PublicKey[:]),
		Index:    v.approvalEntry.Index,
		Bound:    !isStanding(v.approvalEntry) && hasReceivedInput(recorded),
	}

	// An approval is bound if its signature covers the call's input. The approver then reviewed that input, whatever
	// the agent's request text says. If the bundle omits that input, the request was not compared with it. Withhold the
	// request then, or it could pass for the arguments.
	if arguments, _ := argumentsOf(recorded, v.report.Attachments); arguments != "" || !approval.Bound {
		approval.Request = v.requestText
	}
	return approval
}

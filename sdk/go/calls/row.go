// Package calls turns a ledger entry into the row that every reader shows: the log, the web UI, the audit, the lake and
// the export to a SIEM.
//
// [Of] maps one entry to one row, and never merges entries. Whether a row exists, its verdict, its time and its owner
// come from the state machine's outcome, so nothing in the sender's data.meta can hide or relabel a call. Later entries
// add only a result or the decision about a request; see [Followup]. The package does no I/O.
package calls

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

const (
	nameBytesMax = 128 // of a name that the sender chooses

	// claimTolerance is the difference from its entry's time at which a row also shows the time that the sender claims.
	claimTolerance = time.Minute

	// auditTool is the tool of a step that records the audit of a model's response.
	auditTool = "audit"
)

// Row is a call, with what is needed to complete it from attachments and later entries.
type Row struct {
	wire.Call

	// The SHA-256 digests of the attachments; see [Row.ReadAttachments].
	InputSum        []byte `json:"input,omitempty"`
	DescriptionSum  []byte `json:"description_sum,omitempty"`
	ConversationSum []byte `json:"conversation_sum,omitempty"`
	KeySum          []byte `json:"key_sum,omitempty"`
	OutputSum       []byte `json:"output_sum,omitempty"` // of the call's own entry
	LaterOutputSum  []byte `json:"-"`                    // of its ResultEntry
	ReasonSum       []byte `json:"-"`

	Awaits int64  `json:"awaits,omitempty"` // the [Followup.Call] that completes the row; 0 if none can
	LogID  string `json:"log,omitempty"`    // of the call in its machine's log, as the sender claims
}

// Of returns the row of an entry, or nil if the entry is not a call.
func Of(recorded *entry.Entry) *Row {
	if !recorded.IsCall() {
		return nil
	}

	digest := recorded.Envelope.Digest()
	row := &Row{Call: wire.Call{
		ID:         strconv.FormatInt(recorded.Index, 10),
		Entry:      new(recorded.Index),
		Digest:     hex.EncodeToString(digest[:]),
		At:         outcome.Time(recorded.ClockMillis()).String(),
		AgentID:    recorded.Envelope.Sender.AgentID,
		Session:    recorded.Outcome.Session,
		Tool:       recorded.Tool(),
		Effects:    append([]effect.Effect{}, recorded.Effects()...),
		Verdict:    recorded.Outcome.Verdict,
		AuditRules: recorded.Outcome.AuditRules,
		Retries:    recorded.Outcome.Retries,
		Repeats:    recorded.Outcome.Repeats,
	}}

	if recorded.Outcome.Agent != nil {
		row.Agent = recorded.Outcome.Agent.Name
		row.Person = recorded.Outcome.Agent.Owner
	}
	if recorded.Outcome.Targets != nil {
		row.Targets = recorded.Outcome.Targets.Targets
	}

	row.addRule(recorded)
	row.SetEstablished(recorded)
	row.addApproval(recorded)
	row.addRuleInputs(recorded)
	row.addInput(recorded)
	row.addSenderClaims(recorded)
	return row
}

// addRule adds the rule or the gate that decided the call, and its main effect: the one that the rule matched, or else
// the most severe.
func (r *Row) addRule(e *entry.Entry) {
	ruling := cmp.Or(e.Outcome.Ruling, &outcome.RuleDecision{})
	r.Rule = ruling.Rule
	r.OtherRules = ruling.OtherRules

	// A rule about agents or tools names no effect.
	if r.Rule != "" && ruling.Effect != (effect.Effect{}) {
		r.Main = &ruling.Effect
	} else if len(r.Effects) > 0 {
		r.Main = new(slices.MinFunc(r.Effects, effect.BySeverity))
	}

	// If a gate denied the call, show the gate's reason, and list a rule that also matched among the others.
	if receipt := ReceiptOf(e); r.Verdict == outcome.Denied && !wire.DeniedByRule(receipt) {
		r.Rule = receipt.Reason
		r.Gate = wire.GateOf(receipt)
		if ruling.Rule != "" {
			r.OtherRules = append([]string{ruling.Rule}, r.OtherRules...)
		}
	}
}

// SetEstablished sets [wire.Call.Established] to the most severe effect that the region itself found, unless the main
// effect is of the same kind. A caller that has the constitution passes the tool's declared effect, because the entry
// does not distinguish it from an equal one that the sender has signed.
func (r *Row) SetEstablished(e *entry.Entry, declared ...effect.Effect) {
	found := slices.Concat(declared, e.Outcome.Added, cmp.Or(e.Analysis, &outcome.Analysis{}).Effects)
	found = slices.DeleteFunc(found, effect.Effect.IsUnknown)

	r.Established = nil
	if len(found) == 0 || r.Main == nil {
		return
	}
	if worst := slices.MinFunc(found, effect.BySeverity); worst.Does != r.Main.Does || worst.What != r.Main.What {
		r.Established = &worst
	}
}

// ReceiptOf returns as much of a proof's receipt as [wire.GateOf] and [wire.DeniedByRule] need.
func ReceiptOf(e *entry.Entry) *outcome.Receipt {
	return &outcome.Receipt{
		Code:    e.Outcome.Code,
		Reason:  e.Outcome.Reason,
		Index:   &e.Index,
		Action:  e.Envelope.Payload.Action,
		Details: e.Outcome.Details,
	}
}

// addApproval adds the approval that an allowed call has used, or the request of a call that was not allowed.
func (r *Row) addApproval(e *entry.Entry) {
	ruling := cmp.Or(e.Outcome.Ruling, &outcome.RuleDecision{})
	r.RequestEntry = ruling.Request

	if e.AwaitsResult() { // also if it was only recorded
		r.Awaits = e.Index
	}
	if r.Verdict != outcome.Allowed {
		if ruling.Request != 0 {
			r.addRequest(e, ruling)
		}
		return
	}

	r.Awaits = e.Index
	r.Grant = ruling.Grant
	r.Approver = ruling.Approver
	r.ApprovedBy = ruling.ApprovedBy
	r.AlsoApprovedBy = ruling.Also
	switch ruling.Approval {
	case outcome.ApprovalPrompt:
		r.Approver = outcome.ApprovalPrompt
	case outcome.ApprovalStanding:
		r.Standing = true
	case outcome.ApprovalSigned:
		r.Request = e.Envelope.Payload.Data.At("approval").String()
	}
}

// addRequest adds the call ID and the state of the approval request that a call refers to, if the call was not allowed.
func (r *Row) addRequest(e *entry.Entry, ruling *outcome.RuleDecision) {
	data := e.Envelope.Payload.Data
	if e.Envelope.Payload.Action == action.MemoryStore {
		stored := memory.ReadStore(pci.ReadObject(data))
		r.Request = stored.Call()
	} else if digest, isRequest := attachment.ParseDigest(data.At("request")); isRequest {
		r.Request = hex.EncodeToString(digest.SHA256[:])
	}

	r.Awaits = ruling.Request
	switch e.Outcome.Reason {
	case outcome.ReasonRequestRejected:
		r.RequestState = outcome.RequestRejected
	case outcome.ReasonRequestExpired:
		r.RequestState = outcome.RequestExpired
	default:
		r.RequestState = outcome.RequestPending
		r.Expires = ruling.Expires.String()
	}
}

// addRuleInputs adds the conditions and amounts that the rules saw. The leader's analysis corrects the sender's claims.
func (r *Row) addRuleInputs(e *entry.Entry) {
	data := e.Envelope.Payload.Data
	analysis := cmp.Or(e.Analysis, &outcome.Analysis{})

	r.Cleared = analysis.Cleared
	r.ClaimedCleared = e.ClaimedConditions()

	amounts := map[string]int64{}
	for _, signed := range data.At("amounts").Fields() {
		amounts[signed.Name], _ = signed.Value.Int64() // the state machine accepts only integers
	}
	for _, found := range analysis.Amounts {
		if found.Valid() {
			amounts[found.Argument] = found.Millionths
		}
	}
	if len(amounts) > 0 {
		r.Amounts = amounts
	}
}

// addInput adds the arguments, or notes where they are. The text of a request is never used in their place, because
// nothing ties it to a private input.
func (r *Row) addInput(e *entry.Entry) {
	input := e.Envelope.Payload.Data.At("input")
	_, r.InputSum = textOrSum(input)

	switch {
	case r.InputSum != nil:
		r.ArgumentsState = wire.ArgumentsUnavailable // until [Row.ReadAttachments]
	case attachment.IsPrivate(input):
		r.ArgumentsState = wire.ArgumentsPrivate
	default:
		r.setArguments(input)
	}
}

// addSenderClaims adds what the sender reports in data.meta, which nobody has verified. No other part of a row depends
// on data.meta.
func (r *Row) addSenderClaims(recorded *entry.Entry) {
	meta := MetaOf(recorded)
	r.Result = recorded.OwnResult()
	r.TookMillis = TookMillis(&meta)
	r.LogID = format.Truncate(meta.Log.ID, nameBytesMax)
	r.Host = format.Truncate(meta.Host, nameBytesMax)
	r.Subagent = format.Truncate(meta.SubagentType, nameBytesMax)
	r.Conversation = format.Truncate(meta.CLISession, nameBytesMax)

	signed := recorded.Envelope.Payload.Data.At("meta")
	r.Description, r.DescriptionSum = textOrSum(signed.At("description"))
	_, r.ConversationSum = textOrSum(signed.At("conversation"))
	_, r.KeySum = textOrSum(signed.At("key"))
	_, r.OutputSum = textOrSum(signed.At("output"))

	claimed, err := time.Parse(time.RFC3339, meta.At)
	if err == nil && claimed.Sub(time.UnixMilli(recorded.ClockMillis())).Abs() >= claimTolerance {
		r.Claimed = outcome.Time(claimed.UnixMilli()).String()
	}

	// The sender names the rule that matched on its own machine. Show it if that rule holds the call in addition to the
	// region's rules, or if the call was not allowed although no rule of the region decided it.
	isAlsoHeld := r.Verdict == outcome.Held && meta.Rule != r.Rule && !slices.Contains(r.OtherRules, meta.Rule)
	if isAlsoHeld || (r.Verdict != outcome.Allowed && r.Rule == "") {
		r.ClaimedRule = format.Truncate(meta.Rule, nameBytesMax)
	}
	if r.Verdict == outcome.Recorded {
		r.Message = describeRecordReason(&meta)
	}

	r.Audit = meta.Audit
	r.addModel(meta.Inference, recorded)

	// A model call shows the model's name as its command, but only if that hides no arguments.
	if r.Arguments == "" && r.InputSum == nil {
		r.Command = cmp.Or(r.Command, describe.ModelCommand(&r.Call))
	}
}

// describeRecordReason explains why the sender only recorded a call instead of enforcing a decision. It returns "" if
// data.meta gives no reason other than a rule's name.
func describeRecordReason(meta *wire.CallMeta) string {
	switch {
	case meta.Fault != "":
		return fmt.Sprintf("The agent reports a fault: %q.", format.Truncate(meta.Fault, remarkBytesMax))
	case meta.Verdict == wire.VerdictPrompted:
		return "The agent reports that it left the call to its CLI's prompt."
	case meta.InputChanged: // the original may have had an approval
		return "The agent reports that this input ran unchecked, in place of the one that it had checked."
	case meta.Verdict == wire.VerdictNotEnforced:
		return "The agent reports that a rule forbids the call, but was not enforced."
	default:
		return ""
	}
}

// addModel adds the request to a model, and its response if the entry has one. model may be nil.
func (r *Row) addModel(model *wire.ModelMeta, e *entry.Entry) {
	if model == nil || r.Tool != effect.ModelTool {
		return
	}

	r.Inference = &model.Inference
	if r.Response = responseIn(model, e); r.Response != nil {
		r.ResponseDigest = r.Digest
	}
}

// responseIn returns the model response that an entry reports, or nil. It counts only if the entry also reports its
// cost in data.spent. model may be nil.
func responseIn(model *wire.ModelMeta, e *entry.Entry) *wire.ModelResponse {
	if _, hasCost := e.Envelope.Payload.Data.Get("spent"); !hasCost || model == nil {
		return nil
	}
	return model.ModelResponse
}

// MetaOf returns data.meta of a proof. For a call, it clears the model and audit fields unless the tool is the
// matching one, so that a sender cannot pass off a tool call as a model call or an audit.
func MetaOf(e *entry.Entry) wire.CallMeta {
	meta := wire.ReadCallMeta(e.Envelope.Payload.Data)
	if !e.IsCall() {
		return meta
	}

	tool := e.Tool()
	if tool != effect.ModelTool {
		meta.Inference = nil
	}
	if tool != auditTool {
		meta.Audit = nil
	}
	return meta
}

// TookMillis returns the duration that a sender claims for a call.
func TookMillis(meta *wire.CallMeta) int64 {
	took := max(0, meta.TookMillis)
	if model := meta.Inference; model != nil && model.ModelResponse != nil {
		took = max(took, model.TookMillis)
	}
	return took
}

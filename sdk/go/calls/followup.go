package calls

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// Followup is what a later entry says about a call: its result, or what became of its request. It never changes the
// call's verdict. If a call has several, the last one counts; but see [Followup.Overrides].
type Followup struct {
	Call  int64 `json:"-"` // see [outcome.Details.Ends]
	Entry int64 `json:"entry"`

	Result         string              `json:"result,omitempty"`
	TookMillis     int64               `json:"took_ms,omitempty"`
	Response       *wire.ModelResponse `json:"response,omitempty"`
	ResponseDigest string              `json:"response_digest,omitempty"`
	Output         string              `json:"output,omitempty"` // only for a reader that keeps the attachment itself
	OutputSum      []byte              `json:"output_sum,omitempty"`

	State      outcome.RequestState `json:"state,omitempty"`
	Approver   string               `json:"approver,omitempty"`
	ApprovedBy string               `json:"approved_by,omitempty"`
	Reason     string               `json:"reason,omitempty"`
	ReasonSum  []byte               `json:"reason_sum,omitempty"`

	// Signed lists those who have signed a request that needs several people, without Approver. See [Followup.After].
	Signed []outcome.Signature `json:"signed,omitempty"`
}

// FollowupOf returns what an entry says about an earlier call, or nil if it says nothing.
func FollowupOf(e *entry.Entry) *Followup {
	if e.Outcome.Ends == 0 {
		return nil
	}

	followup := &Followup{Call: e.Outcome.Ends, Entry: e.Index}
	switch name := e.Envelope.Payload.Action; {
	case awaitsOtherSigners(e):
		return nil
	case name == action.ApprovalGrant, name == action.ApprovalEnd:
		followup.addDecision(e)
	case e.Outcome.Verdict == outcome.Held:
		followup.State = outcome.RequestReplaced
	default:
		followup.addResult(e)
	}

	if followup.State == "" && followup.Result == "" && followup.Response == nil {
		return nil
	}
	return followup
}

func awaitsOtherSigners(e *entry.Entry) bool {
	return e.Accepted(action.ApprovalGrant) && e.Outcome.Ruling != nil && e.Outcome.Ruling.Request != 0
}

// FollowupOrSignatureOf is [FollowupOf] for a reader that calls [Followup.After]. It also returns a signature that
// leaves its request pending.
func FollowupOrSignatureOf(e *entry.Entry) *Followup {
	if !awaitsOtherSigners(e) || e.Outcome.Ends == 0 {
		return FollowupOf(e)
	}

	signature := outcome.Signature{
		ApprovedBy: e.DecidedBy(), Grant: e.Index,
		Approver: e.Envelope.Sender.AgentID, At: outcome.Time(e.ClockMillis()),
	}
	return &Followup{
		Call: e.Outcome.Ends, Entry: e.Index, State: outcome.RequestPending, Signed: []outcome.Signature{signature},
	}
}

// After returns the followup that counts if f comes after earlier, which may be nil. It keeps the earlier signers.
func (f *Followup) After(earlier *Followup) *Followup {
	switch {
	case earlier == nil:
		return f
	case !f.Overrides() && earlier.State != outcome.RequestPending:
		return earlier
	}

	signers := slices.Clone(earlier.Signed)
	if earlier.State == outcome.RequestApproved && len(earlier.Signed)+len(f.Signed) > 0 {
		signers = append(signers,
			outcome.Signature{ApprovedBy: earlier.ApprovedBy, Grant: earlier.Entry, Approver: earlier.Approver})
	}

	merged := *f
	merged.Signed = append(slices.DeleteFunc(signers, f.renews), f.Signed...)
	return &merged
}

// renews reports whether the followup is a later signature with the same key.
func (f *Followup) renews(old outcome.Signature) bool {
	if f.State == outcome.RequestApproved {
		return old.Approver == f.Approver
	}
	return len(f.Signed) > 0 && old.Approver == f.Signed[0].Approver
}

// Overrides reports whether the followup replaces an earlier one of its call. An agent that withdraws or replaces its
// request does not undo the fact that somebody has approved it.
func (f *Followup) Overrides() bool {
	return f.State != outcome.RequestWithdrawn && f.State != outcome.RequestReplaced
}

// addDecision fills in the followup from an approval.grant or approval.end entry: the request's new state, who decided
// it, and why.
func (f *Followup) addDecision(e *entry.Entry) {
	data := e.Envelope.Payload.Data
	signer := e.Envelope.Sender.AgentID
	switch {
	case e.Envelope.Payload.Action == action.ApprovalGrant:
		f.State = outcome.RequestApproved
	case signer == data.At("agent_id").String():
		// The agent has ended its own request, so there is no approver.
		f.State = outcome.RequestWithdrawn
		return
	default:
		f.State = outcome.RequestRejected
	}

	f.Reason, f.ReasonSum = textOrSum(data.At("reason"))
	f.Approver = signer
	f.ApprovedBy = e.DecidedBy()
}

// addResult fills in the followup from the step after a call: the call's result and, unless that step is a call itself,
// its prompt approval, duration, output and model response.
func (f *Followup) addResult(e *entry.Entry) {
	f.Result = e.ParentResult()

	// If the step is another call, its data.meta describes that call and not the earlier one.
	if e.IsCall() {
		return
	}

	meta := MetaOf(e)
	if meta.Approval == outcome.ApprovalPrompt {
		f.Approver = outcome.ApprovalPrompt
	}

	f.TookMillis = TookMillis(&meta)
	_, f.OutputSum = textOrSum(e.Envelope.Payload.Data.At("meta", "output"))
	if f.Response = responseIn(meta.Inference, e); f.Response != nil {
		f.ResponseDigest = fmt.Sprintf("%x", e.Envelope.Digest())
	}
}

// Complete applies the row's followup, which may be nil. It also marks a pending request as expired if its deadline is
// not after now, and lists the call's entries.
func (r *Row) Complete(followup *Followup, now time.Time) {
	switch {
	case followup == nil:
	case followup.State != "":
		r.RequestState = followup.State
		r.AlsoApprovedBy = followup.Signed
		if followup.State != outcome.RequestPending {
			r.Decided = followup.Entry
		}
		r.SetApprover(followup.Approver, followup.ApprovedBy)
		r.Reason = followup.Reason
		r.ReasonSum = followup.ReasonSum
	default:
		r.applyResult(followup)
	}

	if r.RequestState == outcome.RequestPending && r.Expires <= outcome.Time(now.UnixMilli()).String() {
		r.RequestState = outcome.RequestExpired
	}
	if r.RequestState == outcome.RequestPending && r.RequestEntry != 0 {
		r.Approve = wire.RequestName(r.Request, r.RequestEntry)
	}

	if r.Entry != nil {
		entries := []int64{r.RequestEntry, r.Decided, r.Grant, *r.Entry, r.ResultEntry}
		slices.Sort(entries)
		r.Entries = slices.DeleteFunc(slices.Compact(entries), func(index int64) bool { return index == 0 })
	}
}

// applyResult copies a followup's model response and result into the row, unless the row has its own.
func (r *Row) applyResult(followup *Followup) {
	if r.Inference != nil && r.Response == nil {
		r.Response = followup.Response
		r.ResponseDigest = followup.ResponseDigest
	}

	// A call that was recorded after it ran has its own result, which the next step cannot change.
	if wire.IsFinished(r.Result) {
		// So has a call of the machine's log, but a search and an erasure must still find its output.
		if followup.OutputSum != nil {
			r.ResultEntry, r.LaterOutputSum = followup.Entry, followup.OutputSum
		}
		return
	}

	// The region has not evaluated a recorded call, so its entry names no approval.
	if r.Verdict == outcome.Recorded {
		r.Approver = cmp.Or(r.Approver, followup.Approver)
	}

	r.Result = cmp.Or(followup.Result, r.Result)
	r.TookMillis = cmp.Or(followup.TookMillis, r.TookMillis)
	r.ResultEntry = followup.Entry
	r.Output = followup.Output
	r.LaterOutputSum = followup.OutputSum
}

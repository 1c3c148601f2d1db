package approval

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/protocol/outcome"
)

// This file stops a double payment. A workstation records most calls after they have run. But only the region can spend
// an approval or a limit for all instances together, and a container may vanish with its outbox. So the first step of
// such a call is submitted ahead, in a session of its own, and the call runs only with that step's receipt. If the
// receipt is lost, the call does not run, although the region may have counted it.

// ruleUnconfirmed is recorded as the rule's name if a call that must be written ahead is denied for lack of a receipt.
const ruleUnconfirmed = "unconfirmed"

// submitAhead submits the call's first step before the call runs, and returns the region's decision. approvalID and
// kind name the approval to spend, or are both "".
//
// The call may run only if [record.Pending.InLedger] is true afterward. If the region does not decide, submitAhead sets
// q.regionErr.
func (q *Inquiry) submitAhead(ctx context.Context, approvalID, kind string) store.Proof {
	// Note which rules the region checks, for a second integration; see [wasCheckedFor].
	pending := q.att.Pending
	pending.Checked = nil
	for _, rule := range q.att.Ruling.RegionalRules() {
		pending.Checked = append(pending.Checked, rule.Name)
	}

	step := pending.Data
	step.Approval = approvalID

	// The region compares the step's digests with those of the signed approval, or of an earlier call with its key.
	if kind == outcome.ApprovalSigned || q.request.Key != "" {
		q.request.Bind(&step)
	}

	if q.att.Ruling.NeedsLicense {
		q.gate.flushResults(ctx)
	}

	purpose := q.gate.sessionPurpose(pending, q.request)
	proof, err := q.gate.home.Outbox().SubmitStep(ctx, purpose, pending.Agent, step.Step())
	if err != nil {
		q.regionErr = err
		q.inDoubtSession = proof.Session
		return proof
	}

	if proof.Verdict != outcome.Allowed {
		q.att.Refused = true
		return proof
	}

	// Acceptance shows only that the region's own rules allow the call. The receipt must also confirm the approval.
	if proof.Ruling.Approval != kind {
		q.att.Refused = true
		q.att.AbandonSession(pending.Agent, proof.Session)
		return proof
	}

	// Store the request for a second integration. That integration has its own copy of the input, so only the gateway
	// stores the text, as the model wrote it.
	request := *q.request
	if q.att.Call.Event != policy.EventGateway {
		request.Text = nil
	}
	pending.Request = homefile.Marshal(&request)
	pending.Session = proof.Session
	pending.Data.Attachments = nil // the region has them, and may erase them
	pending.Data.Approval = approvalID

	q.att.Ticket = &record.Ticket{
		Entry:       *proof.Index,
		Digest:      proof.Digest,
		Earlier:     proof.Earlier,
		Attachments: step.Find(step.Input),
	}
	if q.att.Call.Key != "" { // and not a link key
		q.att.Ticket.Attachments = append(q.att.Ticket.Attachments, step.Find(step.Meta.Key)...)
	}
	q.att.Line.Proofs = []store.Proof{proof}
	q.att.Line.Approval = approvalID
	q.att.Line.Approver = proof.Ruling.Approver
	if approvalID != "" {
		q.att.Line.ApprovedBy = cmp.Or(proof.Ruling.ApprovedBy, q.gate.requests.localPerson(proof.Ruling.Approver))
	}
	return proof
}

// flushResults waits briefly for the outbox, because an earlier call keeps its licensed units until the region has its
// result. Otherwise an agent with one unit could not make two calls in a row.
func (g *Gate) flushResults(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, _ = g.home.Outbox().Flush(ctx) // the region reports units that are still reserved
}

// sessionPurpose returns the part of a session ID that identifies the call that was submitted ahead, with its rules and
// amounts. It is a keyed digest that a second integration recomputes, so a forged pending call matches no session in
// the region.
func (g *Gate) sessionPurpose(pending *record.Pending, request *Request) string {
	const digits = 24
	data := &pending.Data
	facts := []any{data.Meta.Event, data.Meta.Call, g.requests.Fingerprint(request), pending.Checked}
	return "ahead-" + g.home.KeyedDigest("purpose", string(homefile.Marshal(facts))+fmt.Sprint(data.Amounts))[:digits]
}

// submitWithoutApproval lets the region decide a call that this machine's rules allow. If isDecided is false, the call
// requires approval after all, and its ruling says so: it is over a limit or a repeat, or the region has a rule that
// this machine lacks.
func (q *Inquiry) submitWithoutApproval(ctx context.Context) (_ Response, isDecided bool) {
	limits := q.att.Ruling.Limits()
	// Each submission adds a ledger entry, so don't submit a call that the region would only hold again.
	if len(limits) > 0 && q.isKnownOverLimit() {
		q.overruleForLimit(limits)
		return Response{}, false
	}

	var proof store.Proof
	if q.regionErr == nil {
		proof = q.submitAhead(ctx, "", "")
	}

	switch {
	case q.att.Pending.InLedger():
		q.endPendingRequest(ctx)
		return Response{Verdict: effect.Allow}, true
	case q.regionErr != nil && q.att.WriteAhead:
		return q.denyUnconfirmed(), true
	case q.regionErr != nil:
		return q.decideLimitsOffline()
	case outcome.LacksApproval(proof.Reason) && proof.Ruling.Rule == fate.RepeatRuleName:
		q.att.Overrule(effect.Ask, proof.Ruling.Rule, fmt.Sprintf("The earlier call is entry %d.", proof.Earlier))
		return Response{}, false
	case outcome.LacksApproval(proof.Reason):
		q.att.Overrule(effect.Ask, proof.Ruling.Rule, explainRejectedStep(&proof))
		return Response{}, false
	}
	return q.denyRejectedStep(&proof), true
}

// overruleForLimit changes the ruling of a call that is known to be over a limit, so that it requires approval. The
// ruling names the repeat rule, or else the limit in the call's request, or else the first limit.
func (q *Inquiry) overruleForLimit(limits []*effect.Rule) {
	if repeat := q.att.Ruling.Repeat; repeat != nil && q.regionRequest.Repeats != 0 {
		q.att.Overrule(effect.Ask, repeat.Name, "")
		return
	}

	i := slices.IndexFunc(limits, func(r *effect.Rule) bool { return slices.Contains(q.regionRequest.Rules, r.Name) })
	if rule := limits[max(i, 0)]; rule.Above.IsSet() {
		q.att.Overrule(effect.Ask, rule.Name, "The agent has reached its limit.")
	} else {
		q.att.Overrule(effect.Ask, rule.Name, "")
	}
}

// isKnownOverLimit reports whether the call's request already shows that the call requires approval because of a limit.
// If not, only submitting the call can tell.
func (q *Inquiry) isKnownOverLimit() bool {
	// A person has decided this call, and that takes precedence; see [Inquiry.requireApproval].
	if q.regionRequest.State == outcome.RequestApproved || q.regionRequest.State == outcome.RequestRejected {
		return true
	}

	// There is no request, or it names no rule because it was made only when the region did not respond.
	if len(q.regionRequest.Rules) == 0 && !q.note.Queued {
		return false
	}

	// A limit resets with each period, so the last result holds only until one of those periods ends.
	lastTryMillis := max(int64(q.regionRequest.Asked), q.note.At.UnixMilli())
	return !slices.ContainsFunc(q.att.Ruling.Limits(), func(rule *effect.Rule) bool {
		if !isAskRule(rule) || !rule.Above.IsSet() {
			return false
		}
		_, end := rule.Above.Per.Bounds(lastTryMillis)
		return time.Now().UnixMilli() >= end
	})
}

// decideLimitsOffline decides a call that has limits when the region does not respond. It assumes that they are
// exceeded: the call is denied if one of their rules denies, and otherwise requires approval (isDecided is false).
func (q *Inquiry) decideLimitsOffline() (_ Response, isDecided bool) {
	const remark = "Only the region can determine whether the call is within this rule's limit."

	limits := q.att.Ruling.Limits()
	denying := slices.IndexFunc(limits, func(rule *effect.Rule) bool { return !isAskRule(rule) })
	if denying < 0 {
		q.att.Overrule(effect.Ask, limits[0].Name, remark)
		return Response{}, false
	}

	q.att.Overrule(effect.Deny, limits[denying].Name, remark)
	denial := q.denyWithReason(q.explainRegionErr())
	denial.Retryable = outbox.IsTemporary(q.regionErr)
	return denial, true
}

// approvalInDoubt is the explanation for an approved call whose receipt is lost.
const approvalInDoubt = "This call was approved, but the region did not confirm that the approval was used. " +
	"If the region has already consumed it, the call requires a new approval."

// denyUnconfirmed denies a call that must be written ahead, but has no receipt because of q.regionErr. It creates no
// approval request, which would stay in an outbox that may vanish while the application waits for a decision.
func (q *Inquiry) denyUnconfirmed() Response {
	// A call is written ahead for one of three reasons: its home is a container's and so disposable, a rule depends on
	// the time, or else it has an idempotency key.
	remark := "Calls from a container run only after the region has recorded them."
	if q.att.Ruling.ClearedByTime {
		remark = "A rule depends on the time, so the call runs only after the region has recorded it."
	} else if !q.gate.home.IsDisposable() {
		remark = "Calls with an idempotency key run only after the region has recorded them."
	}

	// The region may still commit a step that was submitted, so the denial must go into the same session.
	if q.inDoubtSession != "" {
		q.att.DenyInDoubt(q.inDoubtSession, ruleUnconfirmed, remark)
	} else {
		q.att.Overrule(effect.Deny, ruleUnconfirmed, remark)
	}

	reason := "This call did not run. " + remark
	if q.regionRequest.State == outcome.RequestApproved {
		reason += " " + approvalInDoubt
	}
	if !outbox.IsTemporary(q.regionErr) {
		cause := outbox.CauseOf(q.regionErr).Error()
		return Response{Verdict: effect.Deny, Reason: reason + " Tell the user: " + withPeriod(cause)}
	}
	return Response{Verdict: effect.Deny, Reason: reason + " " + q.explainRegionErr(), Retryable: true}
}

// denyRejectedStep denies a call whose step the region has rejected. That step's ledger entry is the call's record.
func (q *Inquiry) denyRejectedStep(proof *store.Proof) Response {
	// Name the rule that denied the call, or else the reject code.
	rule := proof.Reason
	if proof.Ruling.Verdict == effect.Deny {
		rule = proof.Ruling.Rule
	}

	q.att.KeepSubmittedRuling()
	q.att.Overrule(effect.Deny, rule, explainRejectedStep(proof))
	q.att.Line.Proofs = []store.Proof{*proof}
	return Response{Verdict: effect.Deny, Reason: q.att.Ruling.Reason()}
}

// explainRejectedStep returns a sentence that says why the region has rejected a step.
func explainRejectedStep(proof *store.Proof) string {
	if proof.Ruling.Above != nil {
		return proof.Ruling.Explain("")
	}
	return "The region responded: " + withPeriod(proof.Message)
}

package approval

import (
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

// A workstation records most calls after they have run. But only the region can use up an approval or a limit for all
// instances together, and a container may vanish with its outbox. So the first step of such a call is submitted ahead,
// in a session of its own, and the call runs only with that step's receipt. If the receipt is lost, the call does not
// run, although the region may have counted it.

// ruleUnconfirmed takes the place of a rule's name if a container's call is denied for lack of a receipt.
const ruleUnconfirmed = "unconfirmed"

// submitAhead submits the first step of a call, with the id and the kind of an approval or with neither. If the region
// accepts it, the pending call is [record.Pending.InLedger]. If the region does not decide, q.silence says why.
func (q *Inquiry) submitAhead(ctx context.Context, approvalID, kind string) store.Proof {
	pending := q.att.Pending
	pending.Checked = nil
	for _, rule := range q.att.Ruling.RegionalRules() {
		pending.Checked = append(pending.Checked, rule.Name)
	}

	step := pending.Data
	step.Approval = approvalID
	if kind == outcome.ApprovalSigned || q.request.Key != "" {
		q.request.Bind(&step)
	}

	if q.att.Ruling.NeedsLicense {
		q.gate.flushResults(ctx)
	}

	proof, err := q.gate.home.Outbox().SubmitStep(ctx, q.gate.sessionPurpose(pending, q.request), pending.Agent, step.Step())
	if err != nil {
		q.regionErr = err
		q.inDoubtSession = proof.Session
		return proof
	}

	if proof.Verdict != outcome.Allowed {
		q.att.Refused = true
		return proof
	}

	// That the region accepted the step says only that its own rules allow the call.
	if proof.Ruling.Approval != kind {
		q.att.Refused = true
		q.att.AbandonSession(pending.Agent, proof.Session)
		return proof
	}

	// A second integration has the same input, unless the first one is the gateway.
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
		Attachments: step.Find(step.Input, step.Meta.Key),
	}
	q.att.Line.Proofs = []store.Proof{proof}
	q.att.Line.Approval = approvalID
	q.att.Line.Approver = proof.Ruling.Approver
	if approvalID != "" && !q.request.Disclosed {
		q.att.Line.ApprovedBy = q.gate.home.Config.Person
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

// sessionPurpose returns the part of a session's name that says which call was submitted ahead, and under which rules.
// A second integration computes it anew, so a forged pending call names no session that the region has.
func (g *Gate) sessionPurpose(pending *record.Pending, request *Request) string {
	const digits = 24
	data := &pending.Data
	facts := []any{data.Meta.Event, data.Meta.Call, g.requests.Fingerprint(request), pending.Checked}
	return "ahead-" + g.home.KeyedDigest("purpose", string(homefile.Marshal(facts))+fmt.Sprint(data.Amounts))[:digits]
}

// lacksApproval reports whether the region has refused a step that it would accept with a new approval.
func lacksApproval(proof *store.Proof) bool {
	switch proof.Reason {
	case outcome.ReasonApprovalNeeded, outcome.ReasonApprovalUnknown, outcome.ReasonApprovalExpired,
		outcome.ReasonApprovalSpent, outcome.ReasonApprovalDiffers:
		return true
	}
	return false
}

// submitWithoutApproval lets the region decide about a call that this machine's rules allow. If settled is false, a rule asks: the
// call is above a limit, or the region has a rule that this machine lacks.
func (q *Inquiry) submitWithoutApproval(ctx context.Context) (_ Response, settled bool) {
	limits := q.att.Ruling.Limits()
	if len(limits) > 0 && q.isKnownOverLimit() {
		q.holdForLimit(limits)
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
	case lacksApproval(&proof) && proof.Ruling.Rule == fate.RepeatRuleName:
		q.att.Overrule(effect.Ask, proof.Ruling.Rule, fmt.Sprintf("The earlier call is entry %d.", proof.Earlier))
		return Response{}, false
	case lacksApproval(&proof):
		q.att.Overrule(effect.Ask, proof.Ruling.Rule, explainRejectedStep(&proof))
		return Response{}, false
	}
	return q.denyRejectedStep(&proof), true
}

// holdForLimit overrules a call that [Inquiry.isKnownOverLimit], with the limit that its request names.
func (q *Inquiry) holdForLimit(limits []*effect.Rule) {
	if repeat := q.att.Ruling.Repeat; repeat != nil && q.regionRequest.Repeats != 0 {
		q.att.Overrule(effect.Ask, repeat.Name, "")
		return
	}

	named := slices.IndexFunc(limits, func(rule *effect.Rule) bool { return slices.Contains(q.regionRequest.Rules, rule.Name) })
	if rule := limits[max(named, 0)]; rule.Above.IsSet() {
		q.att.Overrule(effect.Ask, rule.Name, "The agent has reached its limit.")
	} else {
		q.att.Overrule(effect.Ask, rule.Name, "")
	}
}

// isKnownOverLimit reports whether a call under a limit is a matter for a person already. Otherwise it must be
// submitted, which adds an entry. So a waiting call is submitted again only when a new period has begun.
func (q *Inquiry) isKnownOverLimit() bool {
	if q.regionRequest.State == outcome.RequestApproved || q.regionRequest.State == outcome.RequestRejected {
		return true
	}

	// A request names no rule if it was made only because the region did not answer.
	if len(q.regionRequest.Rules) == 0 && !q.note.Queued {
		return false
	}

	lastTryMillis := max(int64(q.regionRequest.Asked), q.note.At.UnixMilli())
	return !slices.ContainsFunc(q.att.Ruling.Limits(), func(rule *effect.Rule) bool {
		if !requiresApproval(rule) || !rule.Above.IsSet() {
			return false
		}
		_, end := rule.Above.Per.Bounds(lastTryMillis)
		return time.Now().UnixMilli() >= end
	})
}

// decideLimitsOffline is [Inquiry.submitWithoutApproval] on a workstation whose region does not answer. The strictest rule then applies.
func (q *Inquiry) decideLimitsOffline() (_ Response, settled bool) {
	const remark = "Only the region can determine whether the call is within this rule's limit."

	limits := q.att.Ruling.Limits()
	denying := slices.IndexFunc(limits, func(rule *effect.Rule) bool { return !requiresApproval(rule) })
	if denying < 0 {
		q.att.Overrule(effect.Ask, limits[0].Name, remark)
		return Response{}, false
	}

	q.att.Overrule(effect.Deny, limits[denying].Name, remark)
	denial := q.denyWithReason(q.explainRegionErr())
	denial.Retryable = outbox.IsTemporary(q.regionErr)
	return denial, true
}

// approvalInDoubt is for an approved call whose receipt is lost.
const approvalInDoubt = "This call was approved, but the region did not confirm that the approval was used. " +
	"If the region has already consumed it, the call requires a new approval."

// denyUnconfirmed denies a call that must be written ahead, because of q.silence. It files no request: that would wait
// in an outbox which may vanish, while the application waits for a decision.
func (q *Inquiry) denyUnconfirmed() Response {
	remark := "Calls from a container run only after the region has recorded them."
	if q.att.Ruling.ClearedByTime {
		remark = "A rule depends on the time, so the call runs only after the region has recorded it."
	} else if !q.gate.home.IsDisposable() {
		remark = "Calls with an idempotency key run only after the region has recorded them."
	}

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

// denyRejectedStep denies a call whose step the region has refused. The entry of that refusal is its record.
func (q *Inquiry) denyRejectedStep(proof *store.Proof) Response {
	rule := proof.Reason
	if proof.Ruling.Verdict == effect.Deny {
		rule = proof.Ruling.Rule
	}

	q.att.KeepSubmittedRuling()
	q.att.Overrule(effect.Deny, rule, explainRejectedStep(proof))
	q.att.Line.Proofs = []store.Proof{*proof}
	return Response{Verdict: effect.Deny, Reason: q.att.Ruling.Reason()}
}

// explainRejectedStep says in a sentence why the region has refused a step.
func explainRejectedStep(proof *store.Proof) string {
	if excess := proof.Ruling.Above; excess != nil {
		return "The call exceeds the limit: " + excess.String() + "."
	}
	return "The region responded: " + withPeriod(proof.Message)
}

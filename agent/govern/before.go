package govern

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/origin"
)

// Before decides whether a tool call may run. It returns no error: a fault is a denial that says what to do, unless the
// call only reads. A denial is on disk when Before returns. Any other call is recorded by [Governor.After] or
// [Governor.End]. In a container, a call that may change something is also in the ledger before Before allows it.
//
// A call whose approval is pending is recorded once, however often and under whatever IDs it is repeated.
//
// Any other repeat, with the same ID and input, gets the same decision and is not recorded again. If the decision has
// changed, for example because a person has approved the call, the repeat is a new attempt. A signed approval is used
// once for a call and its repeats. It covers the repeats that reach the same Governor before the result does. A call
// that is sent again after it was recorded may run again, and is recorded again.
func (g *Governor) Before(ctx context.Context, call *policy.Call) Decision {
	began := time.Now()
	if err := call.Validate(); err != nil {
		return Decision{Verdict: effect.Deny, Reason: "bizra failed to parse this call: " + err.Error()}
	}

	pipe, err := g.refreshedPipeline(ctx, call.Agent)
	if err != nil {
		return DecideWithoutHome(call, g.home.Dir, err)
	}

	ctx, cancel := context.WithTimeout(ctx, record.Timeout)
	defer cancel()

	callCopy := *call // newAttempt may clear its key and conversation, and the caller may share the original
	call = pipe.evaluator.Declare(&callCopy)
	// Without the lock, two concurrent calls could both find that they are the first of their conversation.
	if pipe.evaluator.ReadsEarlier(call.Tool) {
		unlock, err := pipe.recorder.LockEarlierCalls(ctx, call)
		if err != nil {
			return pipe.handleFault(ctx, pipe.newAttempt(call, began), err)
		}
		defer unlock()
	}

	att := pipe.newAttempt(call, began)
	if call.Rejected {
		return pipe.denyRejected(ctx, att)
	}

	// Likewise, two equal payments could both find that they are the first.
	if effect.MovesMoney(att.Ruling.Effects) && !call.IsRepeatable() {
		lock, err := pipe.recorder.LockPayment(ctx, call)
		if err != nil {
			return pipe.handleFault(ctx, att, err)
		}
		defer lock.Close()

		if att.Ruling.KeylessRepeat == nil && pipe.recorder.FindRepeat(call) != nil {
			att = pipe.newAttempt(call, began)
		}
		att = pipe.matchRequestedRepeat(ctx, att)
	}
	att = pipe.matchRequestedOrigin(ctx, att)

	if call.CheckOnly {
		switch pipe.forecastDecision(ctx, att) {
		case approval.Ready:
			return Decision{Verdict: effect.Allow}
		case approval.Undecided: // Deny only means "not known to run" here
			return Decision{Verdict: effect.Deny}
		case approval.Pending: // the usual path files its request
		}
	}

	pipe.recorder.StoreLateDenials(ctx)
	decision := pipe.decideAttempt(ctx, att)
	if decision.Verdict != effect.Deny {
		g.analyses.add(call, att.Ruling)
		decision.Key = call.Key
		decision.Ticket = att.Ticket
	}

	decision.Rule = att.Ruling.Rule
	decision.Effects = att.Ruling.Effects
	return decision
}

// newAttempt evaluates a tool call. It stores nothing.
func (p *pipeline) newAttempt(call *policy.Call, began time.Time) *record.Attempt {
	return p.newAttemptWithFacts(call, p.factsOf(call), began)
}

// newAttemptWithFacts evaluates a tool call, and determines whether it keeps its idempotency key and must be submitted
// ahead. It may clear the key and the conversation of call.
func (p *pipeline) newAttemptWithFacts(call *policy.Call, facts *policy.Facts, began time.Time) *record.Attempt {
	ruled, line := p.evaluate(call, facts, began)
	line.Observed = p.isObserveMode() && ruled.Verdict != effect.Allow

	// Equal payments in one conversation are one payment, and so are the calls of an idempotent tool. Any other call
	// may be repeated on purpose, so it has a key only if the application names a step.
	keepsKey := effect.MovesMoney(ruled.Effects) || call.IsIdempotent()
	if call.Step == "" && !keepsKey {
		call.Key = ""
		line.Key = ""

		// An adapter passes an agent CLI's session as the conversation only to get a key. Drop it too, because the
		// CLI's hook knows no conversation, and both must derive the same call ID.
		if call.FromSDK() && call.Conversation == call.Session {
			call.Budget = call.Owner().Budget
			call.Conversation, call.HasErasableSession = "", call.HasErasableSession || call.Conversation != ""
		}
	}

	linkHeldPayment(call, ruled)

	att := p.recorder.NewAttempt(call, ruled, line, began)
	needsReceipt := p.needsReceipt(att)
	if needsReceipt && keepsKey {
		ruled.Repeat = p.evaluator.RepeatRule(effect.Call{Who: facts.Who, Tool: call.Tool, Effects: ruled.Effects})
	}
	att.WriteAhead = needsReceipt || (p.home.IsDisposable() && ruled.MayChange(call)) || p.dependsOnTime(ruled)
	att.DigestInput()
	p.linkAllowedPayment(att, facts.Who)
	return att
}

// earlierAlarm marks an attempt as one with an untrusted target.
const earlierAlarm = "In an earlier attempt, a target of this call did not come from you."

// matchRequestedOrigin returns att, or the same attempt with an untrusted target if only that variant has an approval
// request. An approval covers the origin of the targets. But a new instance does not know the origin, and the first one
// trusts an approved target, so a retry would otherwise require a second approval.
func (p *pipeline) matchRequestedOrigin(ctx context.Context, att *record.Attempt) *record.Attempt {
	ruled := att.Ruling
	requiresApproval := func(rule *effect.Rule) bool { return rule != ruled.Repeat && rule.Decision == effect.Ask }
	mayBeHeld := slices.ContainsFunc(ruled.RegionalRules(), requiresApproval)
	// This concerns only a call with an idempotency key that may be held, and whose targets are rated as trusted.
	if ruled.Repeat == nil || !mayBeHeld || hasUntrustedTarget(att) || ruled.RatingErr != nil {
		return att
	}

	untrusted := p.withOppositeOrigin(att)
	if p.gate.NewInquiry(untrusted).HasRequest(ctx) && !p.gate.NewInquiry(att).HasRequest(ctx) {
		return untrusted
	}
	return att
}

// hasUntrustedTarget reports whether a target of the attempt came from untrusted input, or its conversation has an
// alarm.
func hasUntrustedTarget(att *record.Attempt) bool {
	return len(att.Ruling.Rating.Noise) > 0 || att.Ruling.Rating.Alarm != ""
}

// withOppositeOrigin evaluates an attempt again: without its untrusted targets if it has any, and otherwise with one.
func (p *pipeline) withOppositeOrigin(att *record.Attempt) *record.Attempt {
	var rating origin.Rating
	if !hasUntrustedTarget(att) {
		rating.Alarm = earlierAlarm
	}

	facts := p.factsOf(att.Call)
	facts.Rate = func([]origin.Target) (origin.Rating, error) { return rating, nil }
	return p.newAttemptWithFacts(att.Call, facts, att.Began)
}

// needsReceipt reports whether a call has an idempotency key and may change something, so that it may run only with the
// region's receipt.
func (p *pipeline) needsReceipt(att *record.Attempt) bool {
	if att.RegionKey() == "" || p.home.IsLocal() || !att.Ruling.MayChange(att.Call) {
		return false
	}

	// If the gateway or a hook has passed the call, its record is the only one, and may have used the approval.
	first, _ := p.recorder.LoadFirstIntegration(att) // if the store is unreadable, storing the attempt fails too
	return first == nil
}

// dependsOnTime reports whether a call must be submitted ahead, because the region would evaluate a late record at the
// wrong hour.
func (p *pipeline) dependsOnTime(ruled *policy.Ruling) bool {
	return ruled.ClearedByTime && !p.home.IsLocal()
}

// denyRejected denies a call that the application has rejected, and withdraws its request. Otherwise the model could
// repeat the call, which would then run with the person's signature and without asking the application. That does not
// stop the retry of an allowed call, because its approval is spent and has no request.
func (p *pipeline) denyRejected(ctx context.Context, att *record.Attempt) Decision {
	denied := Decision{Verdict: effect.Deny, Reason: "The application rejected this call, so it did not run."}
	err := p.gate.NewInquiry(att).Withdraw(ctx)

	// A call with a key may have a request for each origin; see [pipeline.matchRequestedOrigin].
	if att.Ruling.Repeat != nil {
		err = cmp.Or(p.gate.NewInquiry(p.withOppositeOrigin(att)).Withdraw(ctx), err)
	}
	if err != nil {
		denied.Warning = record.ExplainFault(err)
	}
	return denied
}

// decideAttempt checks that the region admits the agent, decides and stores the attempt, and adds advice to a decision
// that stops the call.
func (p *pipeline) decideAttempt(ctx context.Context, att *record.Attempt) Decision {
	// Check admission before any approval is used, and before a repeat gets its earlier decision. If a rule denies the
	// call anyway, that denial is recorded instead, unless the outbox is too full to take more from this agent.
	admitErr := p.home.Outbox().CheckAdmitted(ctx, att.Pending.Agent)
	if admitErr != nil && (att.Ruling.Verdict != effect.Deny || p.home.Outbox().CheckRoomFor(att.Call.Agent) != nil) {
		p.recorder.StoreNotAdmitted(ctx, att, admitErr)
		return Decision{
			Verdict: effect.Deny,
			Reason:  "bizra blocked this call because it can't be recorded. Tell the user: " + admitErr.Error(),
			Warning: "bizra is denying all calls from this agent: " + admitErr.Error(),
		}
	}

	// The region may confirm or end a false alarm, so the call is evaluated again.
	falseAlarmHint := ""
	if admitErr == nil && len(att.Ruling.Secrets) > 0 {
		falseAlarmHint = p.gate.RefreshFalseAlarms(ctx, att)
		*att = *p.matchRequestedOrigin(ctx, p.newAttempt(att.Call, att.Began))
	}

	inquiry := p.gate.NewInquiry(att)
	decision, err := p.decideWithRetry(ctx, att, inquiry)
	if err != nil {
		return p.handleFault(ctx, att, err)
	}

	p.recorder.StoreGaps(ctx) // the store works again
	if decision.Verdict == effect.Allow {
		return decision
	}

	if decision.Verdict == effect.Deny {
		decision = deliverDenial(ctx, inquiry, decision)
	}
	decision.addAdvice(falseAlarmHint)
	if p.tracker.KeepExcerpt(att.Call.Owner().Name, att.Line, att.Began, att.Ruling.Rating.Noise) {
		decision.addAdvice(reportHint)
	}
	if rules, _ := p.home.PolicyOrDefault(); len(p.home.UnsignedChanges(rules)) > 0 {
		decision.addAdvice(unsignedHint)
	}
	return decision
}

// reportHint is the advice for a call that has an excerpt.
const reportHint = "If that text is a prompt injection, the user can report it with `bizra pattern report`."

// unsignedHint explains why a call is stopped in observe mode, or by a rule whose removal is not signed.
const unsignedHint = "Also tell the user that changes to bizra's rules or settings are waiting for their signature. " +
	"`bizra status` lists the changes."

// decideWithRetry decides and stores an attempt. It starts over if a concurrent call has taken the approval or the
// budget that the decision relied on.
func (p *pipeline) decideWithRetry(
	ctx context.Context, att *record.Attempt, inquiry *approval.Inquiry,
) (Decision, error) {
	needsRegion := att.WriteAhead || len(att.Ruling.RegionalRules()) > 0

	// A call that the region accepts uses up limits and approvals, even if the budget then denies it. The lock makes
	// each call see what the previous one spent. The highest tier is rarely exhausted, so its calls stay parallel.
	hasLowBudget := att.Call.Owner().Budget != "" && !att.Call.PerTurn && att.Ruling.Tier < budget.Mega
	if needsRegion && hasLowBudget {
		lock, err := p.recorder.LockBudget(ctx, att.Call)
		if err != nil {
			return Decision{}, err
		}
		defer lock.Close()
	}

	// A call is submitted ahead outside of the transaction. The lock makes a repeat wait until the call is stored, or
	// it would be submitted too.
	if needsRegion && att.Call.ID != "" {
		lock, err := p.recorder.LockCall(ctx, att.Call)
		if err != nil {
			return Decision{}, err
		}
		defer lock.Close()
	}

	for {
		decision, err := p.decideAndStore(ctx, att, inquiry)
		if !errors.Is(err, record.ErrOvertaken) {
			return decision, err
		}
		att.SharedRecord = ""
	}
}

// decideAndStore applies the budget and the ruling, and stores the attempt with its decision in one transaction.
func (p *pipeline) decideAndStore(
	ctx context.Context, att *record.Attempt, inquiry *approval.Inquiry,
) (Decision, error) {
	if err := p.enforceBudget(att); err != nil {
		return Decision{}, err
	}

	decision, err := p.enforce(ctx, att, inquiry)
	if err != nil {
		return decision, err
	}

	if err := p.recorder.StoreToolCall(ctx, att, decision.Verdict, decision.Approval); err != nil {
		return decision, err
	}
	inquiry.RememberRunningCall()
	return decision, nil
}

// ruleBudget takes the place of a rule's name if a call is denied because its budget is used up.
const ruleBudget = "budget"

// enforceBudget overrules an attempt with a denial if its turn or conversation has no budget left. It must run before
// any approval is used. The region learns of most calls after they have run, so it cannot enforce this budget.
func (p *pipeline) enforceBudget(att *record.Attempt) error {
	if att.Call.Owner().Budget == "" || att.Ruling.Verdict == effect.Deny || p.isObserveMode() {
		return nil
	}

	exhausted, err := p.recorder.IsBudgetExhausted(att)
	switch {
	case exhausted && att.Pending.InLedger(): // a concurrent call took the rest while the region accepted this one
		att.DenyInDoubt(att.Pending.Session, ruleBudget, explainBudget(att))
	case exhausted:
		att.Overrule(effect.Deny, ruleBudget, explainBudget(att))
	}
	return err
}

// explainBudget says that an attempt's budget is used up, and how to go on in its integration.
func explainBudget(att *record.Attempt) string {
	const orRaise = ", or raise budget.tier_max in the constitution."
	subject, advice := "conversation", "To go on, start a new conversation under another name"+orRaise
	switch call := att.Call; {
	case call.PerTurn:
		subject, advice = "turn", "Their next prompt resets the budget."
	case call.Key != "":
		advice = "To go on, raise budget.tier_max in the constitution. In another conversation, this call would " +
			"have another idempotency key, and could take effect twice."
	case call.Event == policy.EventMCP:
		subject, advice = "MCP session", "To go on, restart this MCP server in the client"+orRaise
	case call.Event == policy.EventGateway && call.Conversation == "":
		advice = "If bizra's hook is installed, their next prompt resets the budget. " +
			"Otherwise, start a new session" + orRaise
	}

	tier := att.Ruling.Tier
	return fmt.Sprintf("This %s has used up its budget of %d calls (tier %v). Stop and tell the user. %s",
		subject, tier.Calls(), tier, advice)
}

// enforce turns a ruling into the decision for the agent. It may use an approval or a limit in the region.
func (p *pipeline) enforce(ctx context.Context, att *record.Attempt, inquiry *approval.Inquiry) (Decision, error) {
	ruled := att.Ruling
	switch {
	// Without the rating of its targets, the verdict may be too lenient.
	case ruled.RatingErr != nil:
		return Decision{}, ruled.RatingErr
	// The call runs without the region. An approval that it requested while the breaker was open is now obsolete.
	case p.isObserveMode(), ruled.Verdict == effect.Allow && len(ruled.Limits()) == 0 && !att.WriteAhead:
		inquiry.EndBreakerRequest(ctx)
		return p.decisionOf(approval.Response{Verdict: effect.Allow}), nil
	case ruled.Verdict == effect.Deny:
		return Decision{Verdict: effect.Deny, Reason: ruled.Reason()}, nil
	}

	response, err := inquiry.Resolve(ctx)
	return p.decisionOf(response), err
}

// deliverDenial submits a stored denial, and returns it with the region's response: the ID of its approval request, or
// a final denial.
func deliverDenial(ctx context.Context, inquiry *approval.Inquiry, denial Decision) Decision {
	if final, isChanged := inquiry.Deliver(ctx); isChanged {
		denial.Reason = final.Reason
		denial.Advice = final.Advice
		denial.Approval = final.Approval
	}
	return denial
}

package govern

import (
	"context"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/secret"
)

// Review is the decision about an operation that is not a tool call, such as a request to a model or a new memory. The
// caller knows the operation's effects, and records its outcome. It takes the steps of [Governor.Before] one by one, in
// the order of the methods below, so that it can add checks of its own.
//
// A Review has the settings and rules that were active when it began. It is not safe for concurrent use.
type Review struct {
	pipeline *pipeline
	call     *policy.Call
	facts    *policy.Facts
	began    time.Time

	falseAlarmHint string // about secrets that a person could declare false alarms
	att            *record.Attempt
	inquiry        *approval.Inquiry
}

// Review begins the review of an operation, which the rules and the log see as a call. It fails if the settings cannot
// be read.
func (g *Governor) Review(ctx context.Context, call *policy.Call) (*Review, error) {
	began := time.Now()
	p, err := g.refreshedPipeline(ctx, call.Agent)
	if err != nil {
		return nil, err
	}
	return &Review{pipeline: p, call: call, facts: p.factsOf(call), began: began}, nil
}

// Settings returns the settings of the review, and the limits on spending in its rules.
func (r *Review) Settings() (*settings.Settings, budget.Limits) {
	return r.pipeline.home.Settings, r.pipeline.evaluator.Limits()
}

// Evaluate returns what the rules say about the operation, given its effects. It changes nothing.
func (r *Review) Evaluate(effects ...effect.Effect) *policy.Ruling {
	return r.pipeline.evaluator.EvaluateEffects(r.call, r.facts, effects...)
}

// ClearSecrets reports whether a person has declared all secrets in a request to a tier false alarms. If not, it asks
// for that, and [Review.Deliver] adds the advice. placeOf describes where a value is.
func (r *Review) ClearSecrets(
	ctx context.Context, tier string, secrets []secret.Credential, placeOf func(value string) string,
) (cleared bool) {
	r.falseAlarmHint, cleared = r.pipeline.gate.ClearForTier(ctx, r.call, tier, secrets, placeOf)
	return cleared
}

// NewAttempt builds the attempt for the ruling that the caller has chosen. describe adds what the log should say about
// the operation. Call it before any of the methods below.
func (r *Review) NewAttempt(ruled *policy.Ruling, describe func(*store.LogLine)) *record.Attempt {
	line := record.NewLine(r.call, ruled, r.began)
	describe(line)

	r.att = r.pipeline.recorder.NewAttempt(r.call, ruled, line, r.began)
	r.att.WriteAhead = r.pipeline.dependsOnTime(ruled)
	r.inquiry = r.pipeline.gate.NewInquiry(r.att)
	return r.att
}

// Inquiry returns the attempt's approval inquiry. A caller that submits the operation to the region itself uses it
// instead of the methods below.
func (r *Review) Inquiry() *approval.Inquiry { return r.inquiry }

// CheckAdmitted returns an error if the region does not accept the agent's records. It has then recorded the denial.
func (r *Review) CheckAdmitted(ctx context.Context) error {
	admitErr := r.pipeline.home.Outbox().CheckAdmitted(ctx, r.att.Pending.Agent)
	if admitErr != nil {
		r.pipeline.recorder.StoreNotAdmitted(ctx, r.att, admitErr)
	}
	return admitErr
}

// Fail ends the review with a denial, because a check of the caller could not be made.
func (r *Review) Fail(ctx context.Context, fault error) Decision {
	r.pipeline.recorder.StoreFault(ctx, r.att, effect.Deny, fault)
	return Decision{Verdict: effect.Deny, Reason: record.ExplainBlockedRequest(fault)}
}

// Deny ends the review with a denial by a check of the caller. rule names the check, reason is for the agent, and
// summary for the ledger.
func (r *Review) Deny(ctx context.Context, rule, reason, summary string) Decision {
	decision := Decision{Verdict: effect.Deny, Reason: reason, Rule: rule}
	r.att.Line.Rule = rule
	r.att.Line.Message = reason
	if err := r.pipeline.recorder.Withhold(ctx, r.att, summary); err == nil {
		decision.Record = r.att.Line.ID
	}
	return decision
}

// Decide enforces the ruling, and stores the attempt in one transaction. It may use an approval or a limit in the
// region. With Allow, the attempt's call is pending. Any other decision must go through [Review.Deliver].
func (r *Review) Decide(ctx context.Context) Decision {
	att := r.att
	decision, err := r.pipeline.enforce(ctx, att, r.inquiry)
	if err == nil {
		err = r.pipeline.recorder.Store(ctx, att, decision.Verdict)
	}

	switch {
	case err != nil:
		if decision.Verdict != effect.Deny && !r.pipeline.isObserveMode() {
			decision = Decision{Verdict: effect.Deny, Reason: record.ExplainBlockedRequest(err)}
		}
		r.pipeline.recorder.StoreFault(ctx, att, decision.Verdict, err)
	case att.Awaits != nil:
		decision.Record = r.inquiry.RequestRecord()
	case decision.Verdict == effect.Deny:
		decision.Record = att.Line.ID
	}

	decision.Rule = att.Ruling.Rule
	decision.Effects = att.Ruling.Effects
	return decision
}

// Deliver submits a denial of [Review.Decide], and returns it as the agent gets it. It may wait for the region.
func (r *Review) Deliver(ctx context.Context, denial Decision) Decision {
	denial = deliverDenial(ctx, r.inquiry, denial)
	denial.addAdvice(r.falseAlarmHint)
	return denial
}

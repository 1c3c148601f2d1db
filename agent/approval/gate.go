package approval

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// Gate lets a call pass if it has an approval or is within its limits. It works under one value of its home's settings,
// and is safe for concurrent use.
type Gate struct {
	home      *homedir.Home
	requests  *Manager
	confirmed *Confirmed
	recorder  *record.Recorder
	rules     Rules
}

// Rules is how a [Gate] has a call evaluated again.
type Rules struct {
	Evaluator *policy.Evaluator
	FactsOf   func(*policy.Call) *policy.Facts
}

// Confirmed has the approvals that the region has confirmed to this process. They are not in a file, because an agent
// could write it. The zero value is empty.
type Confirmed struct {
	calls       runningCalls
	falseAlarms falseAlarms
}

// NewGate returns the gate of a home. All gates of a process must share confirmed.
func NewGate(home *homedir.Home, confirmed *Confirmed, recorder *record.Recorder, rules Rules) *Gate {
	return &Gate{home: home, requests: NewManager(home), confirmed: confirmed, recorder: recorder, rules: rules}
}

// Response is what an [Inquiry] has decided about its call.
type Response struct {
	Verdict  effect.Verdict
	Reason   string // "" with Allow
	Advice   string // what the agent should do, or ""
	Approval string // see [wire.RequestName]; set if the call is denied until a person approves it

	Retryable bool // the call is denied only because the region has not decided
}

// Inquiry is what one attempt finds out about the approval of its call. It notes in the attempt what must be recorded.
type Inquiry struct {
	gate *Gate
	att  *record.Attempt

	request        *Request
	note           store.RequestNote // from before the region was asked
	regionRequest  wire.Request      // the region's record of the request, or empty
	regionErr      error             // why the region has not responded
	inDoubtSession string            // the session of a step that was submitted, and has no receipt

	remark     string // for the reason of a call that waits
	sessionKey string // of the stored name under which the call waits in its session
	canClick   bool   // the integration can ask a person, and the agent is attended

	recordsSessions bool // each session that waits for the request gets a record
}

// Inquiry returns the inquiry of an attempt. It reads nothing yet.
func (g *Gate) Inquiry(att *record.Attempt) *Inquiry { return &Inquiry{gate: g, att: att} }

// Resolve decides about a call for which a rule asks or has a limit, or that must be written ahead. It may use up an
// approval or a limit in the region. The caller must store the attempt, and then call [Inquiry.Stored].
func (q *Inquiry) Resolve(ctx context.Context) (Response, error) {
	ctx, cancel := withRegionDeadline(ctx)
	defer cancel()

	q.identifyRequest()
	if q.isDuplicateOfRunningCall() || q.shareFirstDecision(ctx) {
		return Response{Verdict: effect.Allow}, nil
	}

	att := q.att
	q.canClick = att.Call.CanAsk && q.gate.home.Outbox().Attended(ctx, att.Pending.Agent)

	// Instances of an agent, and the processes that resume a conversation, poll under ever new sessions.
	q.recordsSessions = !q.gate.home.IsStandalone() && att.Call.Conversation == ""

	// A question in the agent's CLI need not wait for the region, unless the call has asked there before.
	needsSignature := !q.isClickEnough() && att.Ruling.MayNeedApproval()
	if needsSignature || q.note.Record != "" {
		q.Refresh(ctx)
	}

	if att.Ruling.Verdict == effect.Allow {
		if response, settled := q.submitWithoutApproval(ctx); settled {
			return response, nil
		}

		// If this machine lacks the region's rule, it has not looked for an approval yet.
		if !needsSignature && q.note.Record == "" && att.WriteAhead {
			q.Refresh(ctx)
		}
	}
	return q.requireApproval(ctx)
}

// storeReserve is the part of a call's time that a silent region must leave for storing the answer.
const storeReserve = 2 * time.Second

// withRegionDeadline returns the context for asking the region about a call.
func withRegionDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	deadline, limited := ctx.Deadline()
	if !limited {
		return context.WithTimeout(ctx, record.Timeout)
	}
	return context.WithDeadline(ctx, deadline.Add(-storeReserve))
}

// requireApproval decides about a call for which a rule asks.
func (q *Inquiry) requireApproval(ctx context.Context) (Response, error) {
	// A decision about this very call comes first, so that no approval is left over and a rejection is final.
	if isDecided := q.regionRequest.State != "" && q.regionRequest.State != outcome.RequestPending; isDecided {
		return q.spendApprovalOrHold(ctx)
	}

	if q.useStanding(ctx) {
		return Response{Verdict: effect.Allow}, nil
	}
	if q.isClickEnough() {
		q.att.Pending.Data.Approval = outcome.ApprovalClick // recorded only if the call runs
		return Response{Verdict: effect.Ask, Reason: q.att.Ruling.Reason(), Advice: q.standingHint("")}, nil
	}
	if q.att.Call.CanAsk && !q.canClick && !q.gate.home.IsLocal() {
		return q.holdForApproval(" It can't be approved with a click, because the agent is not registered as attended.")
	}
	return q.holdForApproval("")
}

// isClickEnough reports whether the question of an agent's CLI can approve a call. The call runs right after the click,
// so the region could no longer check a signer or refuse it for a limit or a license.
func (q *Inquiry) isClickEnough() bool {
	if q.att.WriteAhead || q.att.Ruling.NeedsLicense {
		return false
	}

	ruling := q.att.Ruling
	rules := ruling.RegionalRules()
	needsRegion := func(rule *effect.Rule) bool { return rule.By != "" || (rule.Above.IsSet() && !requiresApproval(rule)) }

	// The region may name a rule that this machine does not have yet.
	isKnown := ruling.Rule == "" ||
		slices.ContainsFunc(rules, func(rule *effect.Rule) bool { return rule.Name == ruling.Rule })
	return q.canClick && isKnown && !slices.ContainsFunc(rules, needsRegion)
}

// denyWithReason denies a call for a reason besides its rule.
func (q *Inquiry) denyWithReason(why string) Response {
	q.att.MarkDenied()
	return Response{Verdict: effect.Deny, Reason: q.att.Ruling.Reason() + " " + why}
}

func requiresApproval(rule *effect.Rule) bool { return rule.Decision == effect.Ask }

// withPeriod ends a message of the region with one period, whether or not it has one.
func withPeriod(message string) string { return strings.TrimSuffix(message, ".") + "." }

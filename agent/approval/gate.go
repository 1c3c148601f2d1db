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

// Gate allows a call if it has an approval or is within its limits. It uses one snapshot of its home's settings, and is
// safe for concurrent use.
type Gate struct {
	home      *homedir.Home
	requests  *Manager
	confirmed *Confirmed
	recorder  *record.Recorder
	rules     Rules
}

// Rules lets a [Gate] evaluate a call again.
type Rules struct {
	Evaluator *policy.Evaluator
	FactsOf   func(*policy.Call) *policy.Facts
}

// Confirmed holds the approvals that the region has confirmed to this process. They are kept in memory, because an
// agent could write a file. The zero value is empty.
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

// Inquiry holds what one attempt of a call has learned about its approval. It updates the attempt with what must be
// recorded.
type Inquiry struct {
	gate *Gate
	att  *record.Attempt

	request        *Request
	note           store.RequestNote // this home's note about the request, read before the region was contacted
	regionRequest  wire.Request      // the region's record of the request, or empty
	regionErr      error             // set if the region has not responded, or has not decided
	inDoubtSession string            // session of a step that was submitted but has no receipt

	remark     string // appended to the reason of a held call
	sessionKey string // store key of the agent name and the request under which this session holds the call
	canPrompt  bool   // the integration can prompt a person, and the agent is attended

	recordsSessions bool // each session in which the call is held gets a record
}

// NewInquiry returns the inquiry of an attempt. It reads nothing yet.
func (g *Gate) NewInquiry(att *record.Attempt) *Inquiry { return &Inquiry{gate: g, att: att} }

// Resolve decides a call that requires approval, counts toward a limit, or must be written ahead. It may spend an
// approval or part of a limit in the region. The caller must store the attempt, and then call
// [Inquiry.RememberRunningCall].
func (q *Inquiry) Resolve(ctx context.Context) (Response, error) {
	ctx, cancel := withRegionDeadline(ctx)
	defer cancel()

	q.identifyRequest()
	// A call that already has a receipt must not spend a second approval, or be counted twice.
	if q.isDuplicateOfRunningCall() || q.shareFirstDecision(ctx) {
		return Response{Verdict: effect.Allow}, nil
	}

	att := q.att
	q.canPrompt = att.Call.CanAsk && q.gate.home.Outbox().IsAttended(ctx, att.Pending.Agent)

	// Instances of an agent, and processes that resume a conversation, poll under a new session each time.
	q.recordsSessions = !q.gate.home.IsStandalone() && att.Call.Owner().Approvals == ""

	// If a prompt is enough, it need not wait for the region, unless the call already has a request there.
	needsSignature := !q.isPromptEnough() && att.Ruling.MayNeedApproval()
	if needsSignature || q.note.Record != "" {
		q.Refresh(ctx)
	}

	if att.Ruling.Verdict == effect.Allow {
		if response, isDecided := q.submitWithoutApproval(ctx); isDecided {
			return response, nil
		}

		// The region requires approval. If this machine lacks that rule, it has not read the request's state yet.
		if !needsSignature && q.note.Record == "" && att.WriteAhead {
			q.Refresh(ctx)
		}
	}
	return q.requireApproval(ctx)
}

// storeReserve is the part of a call's timeout that remains for storing the decision if the region does not respond.
const storeReserve = 2 * time.Second

// withRegionDeadline returns the context for requests to the region. It ends [storeReserve] before ctx does, or after
// [record.Timeout] if ctx has no deadline.
func withRegionDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	deadline, limited := ctx.Deadline()
	if !limited {
		return context.WithTimeout(ctx, record.Timeout)
	}
	return context.WithDeadline(ctx, deadline.Add(-storeReserve))
}

// requireApproval decides a call that requires approval. It tries a signed decision, a standing approval and a prompt,
// in that order, and otherwise holds the call.
func (q *Inquiry) requireApproval(ctx context.Context) (Response, error) {
	// A decision about this specific call takes precedence, so that no approval is left unspent and a rejection is
	// final.
	if isDecided := q.regionRequest.State != "" && q.regionRequest.State != outcome.RequestPending; isDecided {
		return q.spendApprovalOrHold(ctx)
	}

	if q.useStanding(ctx) {
		return Response{Verdict: effect.Allow}, nil
	}
	if q.isPromptEnough() {
		q.att.Pending.Data.Approval = outcome.ApprovalPrompt // only a result shows that the answer was Yes
		return Response{Verdict: effect.Ask, Reason: q.att.Ruling.Reason(), Advice: q.standingHint("")}, nil
	}

	if q.att.Call.CanAsk && !q.canPrompt && !q.gate.home.IsLocal() {
		return q.holdForApproval(" A prompt can't approve it, because the agent is not registered as attended.")
	}
	return q.holdForApproval("")
}

// isPromptEnough reports whether a confirmation at the agent CLI's prompt can approve the call. The call runs right
// after the answer, so this is false if the region must first check a signer, a limit or a license.
func (q *Inquiry) isPromptEnough() bool {
	if q.att.WriteAhead || q.att.Ruling.NeedsLicense {
		return false
	}

	ruling := q.att.Ruling
	rules := ruling.RegionalRules()
	needsRegion := func(rule *effect.Rule) bool { return rule.By != "" || (rule.Above.IsSet() && !isAskRule(rule)) }

	// The region may name a rule that this machine does not have yet.
	isKnown := ruling.Rule == "" ||
		slices.ContainsFunc(rules, func(rule *effect.Rule) bool { return rule.Name == ruling.Rule })
	return q.canPrompt && isKnown && !slices.ContainsFunc(rules, needsRegion)
}

// denyWithReason marks the attempt as denied. The response has the rule's reason, followed by why.
func (q *Inquiry) denyWithReason(why string) Response {
	q.att.MarkDenied()
	return Response{Verdict: effect.Deny, Reason: q.att.Ruling.Reason() + " " + why}
}

func isAskRule(rule *effect.Rule) bool { return rule.Decision == effect.Ask }

// withPeriod returns message with a period at its end, whether or not it had one.
func withPeriod(message string) string { return strings.TrimSuffix(message, ".") + "." }

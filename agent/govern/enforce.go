package govern

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
)

// enforce turns what the rules say into the answer for the agent. It may use an approval or a limit in the region.
func (g *Governor) enforce(ctx context.Context, att *attempt) (Decision, error) {
	ruled := att.ruled
	switch {
	case ruled.ratingErr != nil:
		return Decision{}, ruled.ratingErr
	case g.Config.Mode == settings.Observe, ruled.Verdict == effect.Allow && len(ruled.limits()) == 0:
		g.endBreakerWait(ctx, att)
		return g.allow(), nil
	case ruled.Verdict == effect.Deny:
		return Decision{Verdict: effect.Deny, Reason: ruled.reason()}, nil
	}

	ctx, cancel := forRegion(ctx)
	defer cancel()

	g.beginInquiry(att)
	if g.runsApproved(att) || g.sharesDecision(ctx, att) {
		return g.allow(), nil
	}

	att.canClick = att.call.CanAsk && g.Outbox().Attended(ctx, att.pending.Agent)

	// A question in the agent's CLI need not wait for the region, unless the call has asked there before.
	needsSignature := !att.clickIsEnough() && slices.ContainsFunc(ruled.regionalRules(), asks)
	if needsSignature || att.note.Record != "" {
		g.inquire(ctx, att)
	}

	if ruled.Verdict == effect.Allow {
		if decision, settled := g.applyLimits(ctx, att); settled {
			return decision, nil
		}
	}
	return g.askPerson(ctx, att)
}

// storeReserve is the part of a call's time that a silent region must leave for storing the answer.
const storeReserve = 2 * time.Second

// forRegion returns the context for asking the region about a call.
func forRegion(ctx context.Context) (context.Context, context.CancelFunc) {
	deadline, limited := ctx.Deadline()
	if !limited {
		return context.WithTimeout(ctx, recordTimeout)
	}
	return context.WithDeadline(ctx, deadline.Add(-storeReserve))
}

// askPerson answers a call about which a rule asks.
func (g *Governor) askPerson(ctx context.Context, att *attempt) (Decision, error) {
	// A decision about this very call comes first, so that no approval is left over and a rejection is final.
	if isDecided := att.known.State != "" && att.known.State != outcome.RequestPending; isDecided {
		return g.needSignature(ctx, att)
	}

	if g.useStanding(ctx, att) {
		return g.allow(), nil
	}
	if att.clickIsEnough() {
		att.pending.Data.Approval = store.ApprovalClick // recorded only if the call runs
		return Decision{Verdict: effect.Ask, Reason: att.ruled.reason(), Advice: g.standingHint(att, "")}, nil
	}
	if att.call.CanAsk && !att.canClick && !g.IsLocal() {
		return g.wait(att, " A click cannot approve it, because the agent is not registered as attended.")
	}
	return g.wait(att, "")
}

// clickIsEnough reports whether the question of an agent's CLI can approve a call. The call runs right after the click,
// so the region could no longer check a signer or refuse it for a limit.
func (att *attempt) clickIsEnough() bool {
	rules := att.ruled.regionalRules()
	needsRegion := func(rule *effect.Rule) bool { return rule.By != "" || !asks(rule) }

	// The region may name a rule that this machine does not have yet.
	isKnown := att.ruled.Rule == "" ||
		slices.ContainsFunc(rules, func(rule *effect.Rule) bool { return rule.Name == att.ruled.Rule })
	return att.canClick && isKnown && !slices.ContainsFunc(rules, needsRegion)
}

// denyAnyway denies a call for a reason beside its rule.
func (g *Governor) denyAnyway(att *attempt, why string) Decision {
	att.line.Decision = effect.Deny
	att.pending.Data.Meta.Log.Digest = g.LogDigest(att.line)
	return Decision{Verdict: effect.Deny, Reason: att.ruled.reason() + " " + why}
}

func (g *Governor) allow() Decision {
	return Decision{Verdict: effect.Allow, SkipQuestion: g.Config.OnPass == settings.PassAllow}
}

// reason explains a denial to the agent and the user.
func (j *RuleDecision) reason() string {
	verb := "denies"
	if j.Verdict == effect.Ask {
		verb = "lets a person decide about"
	}
	part := "this call"
	if j.Part != "" {
		part = "`" + redact.OneLine(j.Part, partShownMax) + "`"
	}
	return strings.TrimSpace(fmt.Sprintf("The rule %s %s %s. %s", j.Rule, verb, part, j.Explanation()))
}

// sentence ends a message of the region with one period, whether or not it has one.
func sentence(message string) string { return strings.TrimSuffix(message, ".") + "." }

const partShownMax = 300

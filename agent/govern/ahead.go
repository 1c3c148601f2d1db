package govern

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// Most calls are recorded after they have run. But only the region can use up an approval or a limit for all replicas
// together. So the first step of such a call is submitted ahead, in a session of its own, and the call runs only with
// that step's receipt. If the receipt is lost, the call does not run, although the region may have counted it.

func asks(rule *effect.Rule) bool { return rule.Decision == effect.Ask }

// limits returns the rules whose limits the region must check before the call runs.
func (j *RuleDecision) limits() []*effect.Rule {
	return slices.DeleteFunc(slices.Clone(j.Counted), func(rule *effect.Rule) bool { return rule.Trial })
}

// regionalRules returns the rules about which this machine cannot decide alone.
func (j *RuleDecision) regionalRules() []*effect.Rule { return slices.Concat(j.Asking, j.limits()) }

// submitAhead submits the first step of a call, with the id and the kind of an approval or with neither. If the region
// accepts it, the pending call is [pendingCall.inLedger]. If the region does not decide, att.silence says why.
func (g *Governor) submitAhead(ctx context.Context, att *attempt, approvalID, kind string) store.Proof {
	pending := att.pending
	pending.Checked = nil
	for _, rule := range att.ruled.regionalRules() {
		pending.Checked = append(pending.Checked, rule.Name)
	}

	step := pending.Data
	step.Approval = approvalID
	if kind == outcome.ApprovalSigned {
		att.request.Bind(&step)
	}

	proof, err := g.Outbox().SubmitStep(ctx, g.purposeOf(pending, att.request), pending.Agent, step.Step())
	if err != nil {
		att.silence = err
		return proof
	}

	if proof.Name != pci.Success.String() {
		att.refused = true
		return proof
	}

	// That the region accepted the step says only that its own rules allow the call.
	if proof.Ruling.Approval != kind {
		att.refused = true
		att.unusedSessions = append(att.unusedSessions, unusedSession{agent: pending.Agent, id: proof.Session})
		return proof
	}

	// A second integration has the same input, unless the first one is the gateway.
	pending.Request = new(*att.request)
	if att.call.Event != EventGateway {
		pending.Request.Text = nil
	}
	pending.Session = proof.Session
	pending.Data.Texts = nil // the region has them, and may erase them
	pending.Data.Approval = approvalID

	att.line.Proofs = []store.Proof{proof}
	att.line.Approval = approvalID
	att.line.Approver = proof.Ruling.Approver
	if approvalID != "" && !att.request.Disclosed {
		att.line.ApprovedBy = g.Config.Person
	}
	return proof
}

// unusedSession is a session in the ledger whose call does not run. It must still be closed.
type unusedSession struct{ agent, id string }

// purposeOf returns the part of a session's name that says which call was submitted ahead, and under which rules.
// A second integration computes it anew, so a forged pending call names no session that the region has.
func (g *Governor) purposeOf(pending *pendingCall, request *approval.Request) string {
	const digits = 24
	data := &pending.Data
	facts := []any{data.Meta.Event, data.Meta.Call, g.Approvals().Fingerprint(request), pending.Checked}
	return "ahead-" + g.Keyed("purpose", string(homefile.Marshal(facts))+fmt.Sprint(data.Amounts))[:digits]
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

// applyLimits lets the region decide about a call that only a limit can stop. If settled is false, a rule asks.
func (g *Governor) applyLimits(ctx context.Context, att *attempt) (_ Decision, settled bool) {
	limits := att.ruled.limits()
	if att.isKnownToExceed() {
		named := slices.IndexFunc(limits, func(rule *effect.Rule) bool {
			return slices.Contains(att.known.Rules, rule.Name)
		})
		g.overrule(att, effect.Ask, limits[max(named, 0)].Name, "The agent has reached its limit.")
		return Decision{}, false
	}

	var proof store.Proof
	if att.silence == nil {
		proof = g.submitAhead(ctx, att, "", "")
	}

	switch {
	case att.pending.inLedger():
		g.endWait(ctx, att)
		return g.allow(), true
	case att.silence != nil:
		return g.withoutCount(att)
	case lacksApproval(&proof):
		g.overrule(att, effect.Ask, proof.Ruling.Rule, excessIn(&proof))
		return Decision{}, false
	}
	return g.deniedByRegion(att, &proof), true
}

// isKnownToExceed reports whether a call under a limit is a matter for a person already. Otherwise it must be
// submitted, which adds an entry. So a waiting call is submitted again only when a new period has begun.
func (att *attempt) isKnownToExceed() bool {
	if att.known.State == outcome.RequestApproved || att.known.State == outcome.RequestRejected {
		return true
	}

	// A request names no rule if it was made only because the region did not answer.
	if len(att.known.Rules) == 0 && !att.note.Queued {
		return false
	}

	tried := max(int64(att.known.Asked), att.note.At.UnixMilli())
	return !slices.ContainsFunc(att.ruled.limits(), func(rule *effect.Rule) bool {
		period := rule.Above.Per.Millis()
		return asks(rule) && time.Now().UnixMilli()/period > tried/period
	})
}

// withoutCount is [Governor.applyLimits] if the region does not answer. The strictest rule then applies.
func (g *Governor) withoutCount(att *attempt) (_ Decision, settled bool) {
	const remark = "Only the region can tell whether the call is within this rule's limit."

	limits := att.ruled.limits()
	denying := slices.IndexFunc(limits, func(rule *effect.Rule) bool { return !asks(rule) })
	if denying < 0 {
		g.overrule(att, effect.Ask, limits[0].Name, remark)
		return Decision{}, false
	}

	g.overrule(att, effect.Deny, limits[denying].Name, remark)
	return g.denyAnyway(att, att.whyUndecided()), true
}

// deniedByRegion denies a call whose step the region has refused. The entry of that refusal is its record.
func (g *Governor) deniedByRegion(att *attempt, proof *store.Proof) Decision {
	rule := proof.Reason
	if proof.Ruling.Verdict == effect.Deny {
		rule = proof.Ruling.Rule
	}

	line := att.line
	line.Overruled = &store.Ruling{Decision: line.Decision, Rule: line.Rule, Message: line.Message, Part: line.Part}
	g.overrule(att, effect.Deny, rule, excessIn(proof))
	line.Proofs = []store.Proof{*proof}
	return Decision{Verdict: effect.Deny, Reason: att.ruled.reason()}
}

// excessIn says in a sentence why the region has refused a step.
func excessIn(proof *store.Proof) string {
	if excess := proof.Ruling.Above; excess != nil {
		return "The call is above the limit: " + excess.String() + "."
	}
	return "The region says: " + sentence(proof.Message)
}

// overrule replaces the decision of an attempt by one that the rules alone could not make.
func (g *Governor) overrule(att *attempt, verdict effect.Verdict, rule, remark string) {
	ruled := att.ruled
	ruled.Verdict = verdict
	ruled.Rule = rule
	ruled.Part = ""
	ruled.Message = remark
	for _, limit := range ruled.Counted {
		if limit.Name == rule {
			ruled.Message = strings.TrimSpace(limit.Message + " " + remark)
		}
	}

	att.line.Decision = verdict
	att.line.Rule = rule
	att.line.Part = ""
	att.line.Message = ruled.Message
	att.pending.Against = rule
	att.pending.Data.Meta.Log.Digest = g.LogDigest(att.line)
}

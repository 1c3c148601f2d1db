package govern

import (
	"context"
	"fmt"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/service/approval"
	"github.com/bizra/bizra/service/calltext"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/service/store"
)

// enforce turns what the rules say into the answer for the agent. If a rule asks, it may use an approval in the region.
func (g *Governor) enforce(ctx context.Context, att *attempt) (Decision, error) {
	ruled := att.ruled
	switch {
	case ruled.Verdict == effect.Allow || att.line.Observed:
		return g.allow(), nil
	case ruled.Verdict != effect.Ask:
		return Decision{Verdict: effect.Deny, Reason: ruled.reason()}, nil
	case att.line.Decision == effect.Deny:
		const tooLong = "%s The call has %d bytes, and a person can approve at most %d. Divide it into smaller calls."
		reason := fmt.Sprintf(tooLong, ruled.reason(), len(att.call.Input.Canonical()), approval.ReadableMax)
		return Decision{Verdict: effect.Deny, Reason: reason}, nil
	}

	request := g.newRequest(att)
	if g.runsApproved(att, request) || g.sharesApproval(ctx, att) {
		return g.allow(), nil
	}

	// The call's own approval comes before a standing one and before a click, so that none is left over.
	if g.Approvals().IsApproved(request, att.call.Session) {
		return g.needApproval(ctx, att, request)
	}

	accepted := g.useStanding(ctx, att, request)
	if accepted {
		return g.allow(), nil
	}

	if att.call.CanAsk {
		att.pending.Data.Approval = store.ApprovalClick // recorded only if the call runs
		return Decision{Verdict: effect.Ask, Reason: ruled.reason() + g.standingHint(att, "")}, nil
	}
	return g.needApproval(ctx, att, request)
}

// newRequest returns what a person would have to approve.
func (g *Governor) newRequest(att *attempt) *approval.Request {
	request := &approval.Request{
		ID:          att.line.ID,
		At:          att.line.At,
		AgentID:     g.AgentID(att.call.Agent),
		Project:     att.line.Project,
		Folder:      att.line.Folder,
		Tool:        att.call.Tool,
		Input:       att.call.Input,
		Text:        att.call.Input.AppendCanonical(nil),
		Effects:     att.ruled.Effects,
		Rule:        att.ruled.Rule,
		Message:     att.ruled.Message,
		ToolVersion: att.call.toolVersion(),
	}
	g.Approvals().Identify(request, att.call.Session)
	return request
}

// needApproval denies a call until a person has signed an approval, which it then uses.
func (g *Governor) needApproval(ctx context.Context, att *attempt, request *approval.Request) (Decision, error) {
	waiting, err := g.Approvals().Hold(request, att.call.Session)
	if err != nil {
		return Decision{}, err
	}
	if !waiting.Approved() {
		return g.denyUntilApproved(att, waiting, ""), nil
	}

	// The approval is for the name that another integration has for the agent.
	if waiting.Call != request.Call {
		_, agent, _ := strings.Cut(waiting.AgentID, ".")
		att.pending.Agent = g.AgentID(agent)
	}

	proof, unusable := g.Approvals().Spend(ctx, waiting, att.pending.Agent, att.pending.Data)
	if unusable == nil {
		g.markApproved(att, waiting.Call, *waiting, proof)
		return g.allow(), nil
	}
	if proof != (store.Proof{}) {
		att.line.Proofs = []store.Proof{proof}
	}

	// If the region refused the approval, its request is gone, and this attempt waits for a new one.
	waiting, err = g.Approvals().Hold(request, att.call.Session)
	if err != nil {
		return Decision{}, err
	}
	return g.denyUntilApproved(att, waiting, fmt.Sprintf(" A person approved this call, but %v.", unusable)), nil
}

// markApproved notes that the region has accepted a call, in a session of its own, under the approval with an id.
func (g *Governor) markApproved(att *attempt, id string, request approval.Request, proof store.Proof) {
	// A second integration has the same input, unless the first one is the gateway.
	if att.call.Event != EventGateway {
		request.Text = nil
	}
	att.pending.Session = proof.Session
	att.pending.Data.Approval = id
	att.pending.Request = &request

	att.line.Proofs = []store.Proof{proof}
	att.line.Approval = id
	att.line.Approver = proof.Approver // from the receipt, because the request's file may name anybody
	att.line.ApprovedBy = g.Config.Person
}

// denyUntilApproved notes under which request a call waits, and tells the agent how to go on.
func (g *Governor) denyUntilApproved(att *attempt, waiting *approval.Request, remark string) Decision {
	att.line.Waiting = waiting.ID
	if isFirstAttempt := waiting.ID == att.line.ID; isFirstAttempt {
		att.line.Awaits = waiting.Call
		att.pending.Data.Meta.Awaits = waiting.Call
	} else {
		att.pending.Data.Meta.Repeats = waiting.ID
	}

	reason := fmt.Sprintf("%s%s Ask the user to run `bizra approve %s` in a terminal, then repeat the same call.%s",
		att.ruled.reason(), remark, waiting.ID, g.standingHint(att, waiting.ID))
	return Decision{Verdict: effect.Deny, Approval: waiting.ID, Reason: reason}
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
		part = "`" + calltext.OneLine(j.Part, partShownMax) + "`"
	}
	return fmt.Sprintf("The rule %s %s %s. %s", j.Rule, verb, part, j.Message)
}

const partShownMax = 300

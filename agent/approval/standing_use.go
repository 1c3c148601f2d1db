package approval

import (
	"context"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/protocol/outcome"
)

// neededStanding describes the standing approval that the call needs.
func (q *Inquiry) neededStanding() (*StandingApproval, error) {
	call := q.att.Call
	return q.gate.requests.NewStanding(q.att.Ruling.Rule, settings.RealProject(call.Dir), call.ToolVersion())
}

// isCoveredBy reports whether a standing approval is for the call.
func (q *Inquiry) isCoveredBy(standing *StandingApproval) bool {
	rules := q.gate.rules
	scope := policy.Scope{Rule: standing.Rule, Match: standing.Match, Project: standing.Project}
	return rules.Evaluator.Covers(scope, q.att.Call, rules.FactsOf(q.att.Call))
}

// useStanding submits a call under its standing approval, if it has one, and reports whether the region accepted that.
func (q *Inquiry) useStanding(ctx context.Context) bool {
	// If the region knows of a second rule, it would refuse each attempt of the waiting call, with an entry.
	if q.regionErr != nil || len(q.regionRequest.Rules) > 1 || q.att.Call.CheckOnly {
		return false
	}
	standing, err := q.neededStanding()
	if err != nil || !q.gate.requests.HasStanding(standing.ID, q.att.Pending.Agent) || !q.isCoveredBy(standing) {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, StandingTimeout)
	defer cancel()

	proof := q.submitAhead(ctx, standing.ID, outcome.ApprovalStanding)
	if lacksApproval(&proof) && proof.Reason != outcome.ReasonApprovalDiffers {
		q.gate.requests.ForgetStanding(standing.ID, q.att.Pending.Agent)
	}
	if !q.att.Pending.InLedger() {
		return false
	}

	q.att.Line.Standing = true
	q.att.Pending.Noisy = nil // nobody has seen these targets
	q.endPendingRequest(ctx)
	return true
}

// standingHint returns a sentence for a question, if a standing approval could have prevented it. waiting is the call's
// id, if it waits.
func (q *Inquiry) standingHint(requestName string) string {
	standing, err := q.neededStanding()
	if err != nil || !q.gate.home.Protected() {
		return ""
	}
	if q.gate.requests.HasStanding(standing.ID, q.gate.home.AgentID(q.att.Call.Agent)) || !q.isCoveredBy(standing) {
		return ""
	}

	// An approval for one version of a tool needs a waiting call, which names that version.
	switch {
	case standing.ToolVersion == "":
		return "To always allow calls like this in this project, " +
			"the user can run `bizra approve --always " + standing.Rule + "` in the project directory."
	case requestName != "":
		return "To always allow calls like this to this tool in this project, " +
			"the user can run `bizra approve --always " + requestName + "`."
	}
	return ""
}

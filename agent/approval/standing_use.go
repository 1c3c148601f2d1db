package approval

import (
	"context"
	"errors"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
)

// neededStanding returns the standing approval that the call would need, whether or not it has been granted.
func (q *Inquiry) neededStanding() (*StandingApproval, error) {
	if q.att.Ruling.ByAlias {
		return nil, errors.New("the region accepts a standing approval only for a rule that it applies")
	}
	if effect.MovesMoney(q.att.Ruling.Effects) {
		return nil, errStandingPayment
	}

	call := q.att.Call
	return q.gate.requests.NewStanding(q.att.Ruling.Rule, settings.RealProject(call.Dir), toolVersion(q.att))
}

// isCoveredBy reports whether the call stays within the rule and the project of a standing approval.
func (q *Inquiry) isCoveredBy(standing *StandingApproval) bool {
	rules := q.gate.rules
	scope := policy.Scope{Rule: standing.Rule, Match: standing.Match, Project: standing.Project}
	return rules.Evaluator.Covers(scope, q.att.Call, rules.FactsOf(q.att.Call))
}

// useStanding submits the call under its standing approval, if it has one, and reports whether the region accepted it.
func (q *Inquiry) useStanding(ctx context.Context) bool {
	// A standing approval covers only one rule. If the request names a second one, the region would reject each attempt
	// of the held call, and add an entry each time.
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

	// An approval that merely does not cover this call is still active, so its file stays.
	if outcome.LacksApproval(proof.Reason) && proof.Reason != outcome.ReasonApprovalDiffers {
		q.gate.requests.ForgetStanding(standing.ID, q.att.Pending.Agent)
	}
	if !q.att.Pending.InLedger() {
		return false
	}

	q.att.Line.Standing = true
	q.att.Pending.Noisy = nil // no person has reviewed these targets
	q.endPendingRequest(ctx)
	return true
}

// standingHint returns advice to grant a standing approval, if one would have covered the call, and otherwise "".
// requestName is "" unless the call has a request in the region.
func (q *Inquiry) standingHint(requestName string) string {
	standing, err := q.neededStanding()
	if err != nil || !q.gate.home.IsProtected() {
		return ""
	}
	if q.gate.requests.HasStanding(standing.ID, q.gate.home.AgentID(q.att.Call.Agent)) || !q.isCoveredBy(standing) {
		return ""
	}

	// An approval for one version of a tool needs a request, which identifies that version.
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

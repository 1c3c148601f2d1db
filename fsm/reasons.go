package fsm

import (
	"cmp"
	"fmt"

	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/children"
	"github.com/bizra/bizra/fsm/computemarket"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/memories"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
)

// Denial reasons, which an entry records along with the reject code. Other regions must compute the same entries, so a
// reason must never change. It is therefore a token, and its message is not part of the entry. The modules and packages
// session, grant and market define more.
const (
	reasonIhsan         = "ihsan-below-min"
	reasonSNR           = "snr-below-min"
	reasonPolicy        = "policy-hash-differs"
	reasonOperatorsOnly = "operators-only"
	reasonAgentsOnly    = "agents-only"
	reasonAgentType     = "agent-type-differs"
	reasonFate          = "fate-below-min"
	reasonFateRule      = "fate-rule-denies"
	reasonEffectsState  = "effects-not-evaluated"
	reasonTierFixed     = "budget-tier-fixed"
	ReasonAnalysisStale = "analysis-stale" // of a denial without an entry; the same proof may be sent again

	reasonPermanentFull = "too-many-lasting-records"

	reasonRulesChanged = "rules-changed"
	reasonRulesOlder   = "rules-not-newer"
)

// reasonMessages maps each reason to a message that explains it and says what to do.
//
//nolint:gochecknoglobals // constant
var reasonMessages = map[string]string{
	reasonIhsan: "metadata.ihsan_score is below the constitution's minimum. See GET /v1/policy.",
	reasonSNR:   "metadata.snr_score is below the constitution's minimum. See GET /v1/policy.",
	reasonPolicy: "payload.policy_hash does not match the active constitution. " +
		"Sign again with the hash from GET /v1/policy.",
	reasonOperatorsOnly: "Only an operator of this region can do this. " +
		"Sign with an operator key listed in the federation document.",
	reasonAgentsOnly: "Operator keys are for administering the region and cannot be used in sessions. " +
		"Sign with an agent key.",
	reasonAgentType:     "sender.agent_type does not match the type that the agent was registered with.",
	ReasonAnalysisStale: "The region's rules or agents changed while the call was being analyzed. Resend it.",
	reasonFate: "The call failed the FATE check for fidelity, accountability or transparency. " +
		"See its scores for details.",
	reasonEffectsState: "Rules are evaluated only for steps into computing, so this step cannot include effects, " +
		"tool, amounts, request or approval. Omit them, or set data.to to computing.",
	reasonRulesChanged: "The region's rules or the federation document changed after this proof was signed. " +
		"Review them with `bizra constitution show` and try again.",
	reasonRulesOlder: "The region's active rules have a later timestamp than this proof. " +
		"Check the clock and try again.",
	reasonTierFixed: "Only a session's first proof can set its tier. Omit data.tier, or open a new session.",
	outcome.ReasonBudgetExceeded: "A session's budget is never refilled. If the agent is not stuck in a loop, " +
		"continue in a new session, whose first proof can set a larger data.tier.",
	reasonPermanentFull: fmt.Sprintf("Each operator key, each invitation and the group of self-registered agents is "+
		"limited to %d permanent records. Use another operator key or a new invitation.",
		PermanentRecordsMax),
	session.ReasonSessionExists: "A session with this ID already exists, and may belong to another agent. " +
		"Choose a different ID, such as one with a random part.",
	session.ReasonSessionUnknown: "No session with this ID exists in this region, or it expired after being idle for " +
		"limits.history_days. To open it, set payload.state_hash and data.region to document_digest and region from " +
		"GET /v1/policy.",
	session.ReasonNotATip: "payload.state_hash is not a tip of the session, because another step was committed first " +
		"or the previous step was not accepted. Fetch the session's tips and sign again.",
	session.ReasonOtherDocument: "For session.open, payload.state_hash must be the digest of the active federation " +
		"document. Sign again with document_digest from GET /v1/policy.",
	session.ReasonAgentNotNamed: "Only the agent that opened the session, " +
		"or an agent that it listed when opening it, can add steps. To open your own session, choose a different ID.",
	session.ReasonStepNotAllowed: "There is no valid transition from the session's state to data.to. A call must be " +
		"reported as done before it can be validated and committed, " +
		"and a recovery moves a session from failed to recovered.",
	session.ReasonNoRunningCall: "data.previous reports the result of a running call, but no call is running. " +
		"Omit it.",
	session.ReasonRecoveryReason: "A recovery step must include a reason.",
	session.ReasonTooManyTips: fmt.Sprintf("A session can have at most %d tips. Merge or terminate some first.",
		session.TipsMax),
	session.ReasonHeadsDiffer:   "Only tips in the same state can be merged.",
	session.ReasonHeadNotATip:   "One of the heads being merged is not a tip of the session.",
	session.ReasonStateNotAHead: "payload.state_hash must be one of the heads being merged.",
	session.ReasonNoAncestor: fmt.Sprintf(
		"data.ancestor is not an ancestor of the tip within the session's last %d steps and limits.history_days.",
		rollbackStepsMax),
}

// explainReason returns the message for a denial reason from any package, or "" if the reason is unknown.
func explainReason(reason string) string {
	return cmp.Or(
		reasonMessages[reason],
		computemarket.Explain(reason),
		memories.Explain(reason),
		approvals.Explain(reason),
		registry.Explain(reason),
		documents.Explain(reason),
		children.Explain(reason),
		grant.Explain(reason),
		market.Reason(reason).Explain(),
	)
}

// Message returns a message for the user that says what happened and what to do.
func (r *Receipt) Message() string {
	// PolicyHash is set only if the proof was denied for referencing another policy.
	if r.PolicyHash != "" {
		return "payload.policy_hash does not match the active constitution, whose hash is " + r.PolicyHash +
			". Sign again with that hash."
	}
	if text := cmp.Or(r.detailedMessage(), explainReason(r.Reason)); text != "" {
		return text
	}
	if r.Reason != "" && r.Code != pci.Success {
		return r.Code.Explain() + " Detail: " + r.Reason
	}
	return r.Code.Explain()
}

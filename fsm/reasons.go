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

// Reasons of denials, which entries have beside a reject code. Other regions compute the same entries, so a reason
// must never change. Therefore it is a token, and its sentence is not part of the entry. Packages session, grant and
// market have further reasons.
const (
	reasonIhsan         = "ihsan-below-min"
	reasonSNR           = "snr-below-min"
	reasonPolicy        = "policy-hash-differs"
	reasonOperatorsOnly = "operators-only"
	reasonAgentsOnly    = "agents-only"
	reasonAgentType     = "agent-type-differs"
	reasonFate          = "fate-below-min"
	reasonFateRule      = "fate-rule-denies"
	reasonEffectsState  = "effects-not-judged"
	reasonTierFixed     = "budget-tier-fixed"
	ReasonAnalysisStale = "analysis-stale" // of a denial without an entry; the same proof may be sent again

	reasonLastingFull = "too-many-lasting-records"

	reasonRulesChanged = "rules-changed"
	reasonRulesOlder   = "rules-not-newer"
)

// sentences explains each reason and says what to do.
//
//nolint:gochecknoglobals // constant
var sentences = map[string]string{
	reasonIhsan: "metadata.ihsan_score is below the constitution's minimum; GET /v1/policy shows it.",
	reasonSNR:   "metadata.snr_score is below the constitution's minimum; GET /v1/policy shows it.",
	reasonPolicy: "payload.policy_hash is not the hash of the constitution in force; " +
		"sign again with the one that GET /v1/policy shows.",
	reasonOperatorsOnly: "Only an operator of this region may do this; " +
		"sign with an operator key of the federation document.",
	reasonAgentsOnly: "An operator key administers the region and does not act in sessions; " +
		"sign with an agent's key.",
	reasonAgentType:     "sender.agent_type is not the one that the agent was registered with.",
	ReasonAnalysisStale: "The region's rules or agents changed while the call was being analyzed; send it again.",
	reasonFate:          "The call fails FATE's fidelity, accountability or transparency; its scores say why.",
	reasonEffectsState: "The rules judge only steps into computing, " +
		"so this step must have no effects, tool, amounts, request or approval. " +
		"Leave them out, or go to computing.",
	reasonRulesChanged: "The region's rules or the federation document have changed since this was signed; " +
		"look at them with `bizra constitution show`, and try again.",
	reasonRulesOlder: "The region's rules in force have a later timestamp than this proof; check the clock, and try again.",
	reasonTierFixed:  "Only a session's first proof chooses its tier; leave data.tier out, or open a new session.",
	outcome.ReasonBudgetExceeded: "A session's budget is never refilled. " +
		"If this is not a loop, continue in a new session, whose first proof can choose a larger data.tier.",
	reasonLastingFull: fmt.Sprintf("The state keeps at most %d permanent records for one operator key, one "+
		"invitation, or all agents that registered themselves; use another operator key or a new invitation.",
		LastingRecordsMax),
	session.ReasonSessionExists: "A session with this id exists; choose another id, or continue from its head.",
	session.ReasonSessionUnknown: "No session with this id exists here, or it was idle for limits.history_days; " +
		"to open it, set payload.state_hash and data.region to document_digest and region from GET /v1/policy.",
	session.ReasonNotATip: "payload.state_hash is not a tip of the session, because another step came first or the " +
		"step before it was not accepted; read the session's tips and sign again.",
	session.ReasonOtherDocument: "payload.state_hash of session.open is not the digest of the federation document " +
		"in force; read document_digest from GET /v1/policy, and sign again with that one.",
	session.ReasonAgentNotNamed: "Only the agent that opened the session, or one that it named then, " +
		"may take a step in it.",
	session.ReasonStepNotAllowed: "No path leads from the session's state to data.to. Only a call that is reported " +
		"done becomes validated and committed, and a recovery leads from failed to recovered.",
	session.ReasonNoRunningCall:  "data.previous is the result of a running call, but there is none; leave it out.",
	session.ReasonRecoveryReason: "A step of type recovery must give a reason.",
	session.ReasonTooManyTips: fmt.Sprintf("A session has at most %d tips; merge or end some first.",
		session.TipsMax),
	session.ReasonHeadsDiffer:   "Only tips in the same state can be merged.",
	session.ReasonHeadNotATip:   "A head of the merge is not a tip of the session.",
	session.ReasonStateNotAHead: "payload.state_hash must be one of the heads that are merged.",
	session.ReasonNoAncestor: fmt.Sprintf(
		"data.ancestor is not an ancestor of the tip within the session's last %d steps and limits.history_days.",
		rollbackStepsMax),
}

// sentence explains a reason and says what to do. It returns "" for an unknown reason.
func sentence(reason string) string {
	return cmp.Or(
		sentences[reason],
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

// Message says in a sentence what happened and what to do.
func (r *Receipt) Message() string {
	if r.PolicyHash != "" {
		return "payload.policy_hash is not the hash of the constitution in force, which is " + r.PolicyHash +
			"; sign again with that one."
	}
	if text := cmp.Or(r.explain(), sentence(r.Reason)); text != "" {
		return text
	}
	if r.Reason != "" && r.Code != pci.Success {
		return r.Code.Explain() + " Detail: " + r.Reason
	}
	return r.Code.Explain()
}

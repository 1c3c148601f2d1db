package fsm

import (
	"cmp"
	"fmt"

	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/memories"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/trading"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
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

	reasonChildExists        = "child-exists"
	ReasonChildUnknown       = "child-unknown"
	ReasonChildRemoved       = "child-removed"
	reasonChildrenFull       = "too-many-children"
	reasonChildTooLarge      = "child-too-large"
	reasonChildIsParent      = "child-is-parent"
	reasonChildrenOnly       = "children-only"
	ReasonChildKey           = "child-key-differs"
	ReasonChildVersion       = "child-version-not-next"
	ReasonChildAdoption      = "child-adoption-invalid"
	reasonChildAdoptions     = "child-adoptions-spent"
	ReasonChildQuota         = "child-quota"
	reasonAnchorCertificate  = "anchor-certificate-invalid"
	reasonAnchorOrigin       = "anchor-of-another-ledger"
	ReasonAnchorGeneration   = "anchor-of-another-generation"
	ReasonAnchorDocument     = "anchor-document-differs"
	ReasonAnchorNotNewer     = "anchor-not-newer"
	ReasonAnchorNotExtending = "anchor-not-extending"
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
	reasonChildExists: "A child has or had this name, and a name is never used twice; choose another one.",
	ReasonChildUnknown: "No child has this name in this region; " +
		"`bizra federation child list` shows the names that its operators have registered.",
	ReasonChildRemoved: "An operator has removed this child; " +
		"register it anew under another name with `bizra federation child add`.",
	reasonChildrenFull: fmt.Sprintf(
		"A region has at most %d children; remove one, or register this one in another region.", ChildrenMax),
	reasonChildTooLarge: entry.ErrChildTooLarge.Error(),
	reasonChildIsParent: "The child is this federation, and a federation cannot be its own parent; " +
		"use the document of another one.",
	reasonChildrenOnly: "Only the agents of the child in data.child may send its actions, " +
		"and they may send no others; their ids are child/<child>/<region>.",
	ReasonChildKey: "The child's document, as the parent knows it, does not list this cosign key for this region; " +
		"a region that it lists must send child.adopt first.",
	ReasonChildVersion: "The document is not the one after the child's that the parent knows; " +
		"send each version once, in order.",
	ReasonChildAdoption: "The signatures do not prove that this document follows the child's that the parent knows; " +
		"if it did, register the child anew under another name.",
	reasonChildAdoptions: fmt.Sprintf("A child may adopt %d documents a day; try again after midnight UTC.",
		ChildAdoptionsPerDay),
	ReasonChildQuota: "This region of the child has used up its share of the parent's ledger and processors; " +
		"anchor less often.",
	reasonAnchorCertificate: "data.certificate is not a certificate with exactly a quorum of the child's regions; " +
		"send it without the lines of witnesses.",
	reasonAnchorOrigin: "A region of a child may anchor only its own ledger.",
	ReasonAnchorGeneration: "The region has begun a new generation, which cannot continue its anchors; " +
		"register the child anew under another name with `bizra federation child add`.",
	ReasonAnchorDocument: "The certificate names another document of the child than the parent knows; " +
		"send child.adopt first, or wait for a newer certificate.",
	ReasonAnchorNotNewer: "The parent already has this anchor, or one of a longer ledger; " +
		"wait for a newer certificate.",
	ReasonAnchorNotExtending: "data.proof does not show that the ledger extends the last anchor. " +
		"Prove it from the size of that anchor; if that fails too, the ledger has forked.",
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
		trading.Explain(reason),
		memories.Explain(reason),
		approvals.Explain(reason),
		registry.Explain(reason),
		documents.Explain(reason),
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

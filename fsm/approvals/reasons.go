package approvals

import (
	"fmt"

	"github.com/bizra/bizra/protocol/outcome"
)

// Reasons of denials. They are bytes of the ledger, so they must never change. Package outcome has those that
// clients test for.
const (
	reasonApprovalUntil   = "approval-until-out-of-range"
	reasonApprovalRule    = "approval-rule-unknown"
	reasonApprovalsFull   = "approval-limit-reached"
	ReasonNoApprover      = "no-approver"
	reasonApprovesItself  = "approves-itself"
	reasonApprovesOther   = "approves-another-owner"
	reasonApproverDiffers = "approver-not-demanded"
	reasonApprovalNotOnce = "approval-not-once"
	reasonRequestUnknown  = "request-unknown"
	reasonRequestDiffers  = "request-differs"
)

//nolint:gochecknoglobals // constant
var sentences = map[string]string{
	reasonApprovalUntil: "data.until must be a time in Unix milliseconds, after now and at most 30 days ahead.",
	reasonApprovalRule: "data.rule must name a rule of the constitution that asks. " +
		"A rule that denies has no exceptions, and one about outside targets needs an approval for each call.",
	reasonApprovalsFull: "The agent has 64 standing approvals. End one first.",
	ReasonNoApprover: "Only an operator, or an approver that an operator has accepted or registered, " +
		"can approve a call or report an injection.",
	reasonApprovesItself: "An agent cannot approve its own calls; a person approves them with another key.",
	reasonApprovesOther: "An approver can approve only calls of agents that have the same owner, " +
		"unless a rule asks its team.",
	reasonApproverDiffers: "A rule says who approves this call. `by: owner` needs an approver of the agent's owner. " +
		"`by: team:NAME` needs an approver in that team, with another owner than the agent. " +
		"An operator's key is neither; `bizra agent teams` sets the teams of an approver.",
	reasonApprovalNotOnce: "A team approves each call by itself, for one use; leave out --for and --always.",
	reasonRequestUnknown: "The request in data.request no longer waits: its call has run, was withdrawn or has " +
		"changed. `bizra approve` lists those that do.",
	reasonRequestDiffers: "This call has a request. Its approval must have the same effects and data.binding, " +
		"and the request's entry in data.request; `bizra approve` does that.",
	outcome.ReasonApprovalNeeded: "With data.request, the call reaches its approvers. " +
		"When one has signed approval.grant, repeat the call with its id in data.approval instead.",
	outcome.ReasonApprovalUnknown: "The state holds no approval of the call named in data.approval; " +
		"have the call approved.",
	outcome.ReasonApprovalExpired: "The approval named in data.approval has ended, " +
		"or its signer may not approve this call now; have the call approved again.",
	outcome.ReasonApprovalSpent: "The approval named in data.approval has been used up, or somebody ended it; " +
		"have the call approved again.",
	outcome.ReasonApprovalDiffers: "The approval named in data.approval is for a call with another tool, input, " +
		"folders, resource, effects or amounts, or a rule needs a request for it. " +
		"Sign the approved input with the same salt, or have this call approved.",
	outcome.ReasonRequestRejected: "A person has rejected this call, and that is final for a day; do something else.",
	outcome.ReasonRequestExpired: "Nobody decided about this call in time, so it is denied; " +
		"it can ask again a day later.",
	outcome.ReasonRequestsFull: fmt.Sprintf("The agent has %d calls that wait or are approved, or %d with those that "+
		"were denied within a day; decide about some with `bizra approve`, or try again later.",
		OpenRequestsMax, RequestsMax),
}

// Explain says what a reason of this package means and what to do. It returns "" for any other reason.
func Explain(reason string) string { return sentences[reason] }

package approvals

import (
	"fmt"

	"github.com/bizra/bizra/protocol/outcome"
)

// Denial reasons. They are part of the ledger, so they must never change. Package outcome has those that clients test
// for.
const (
	reasonApprovalUntil   = "approval-until-out-of-range"
	reasonApprovalRule    = "approval-rule-unknown"
	reasonApprovalsFull   = "approval-limit-reached"
	ReasonNoApprover      = "no-approver"
	reasonApprovesItself  = "approves-itself"
	reasonApprovesOther   = "approves-another-owner"
	reasonApproverDiffers = "approver-not-demanded"
	reasonApprovalNotOnce = "approval-not-once"
	reasonSeatTaken       = "approver-not-needed"
	reasonSeatsTooMany    = "approvers-too-many"
	reasonRequestUnknown  = "request-unknown"
	reasonRequestDiffers  = "request-differs"
)

//nolint:gochecknoglobals // constant
var sentences = map[string]string{
	reasonApprovalUntil: "data.until must be a future time in Unix milliseconds, at most 30 days from now.",
	reasonApprovalRule: "data.rule must be the name of an ask rule in the constitution. Deny rules have no " +
		"exceptions, and rules about untrusted targets require a separate approval for each call.",
	reasonApprovalsFull: "The agent has reached the limit of 64 standing approvals. Revoke one first.",
	ReasonNoApprover: "Only an operator, or an approver accepted or registered by an operator, " +
		"can approve a call or report a prompt injection.",
	reasonApprovesItself: "An agent cannot approve its own calls. An approver must sign with a different key.",
	reasonApprovesOther: "An approver can only approve calls from agents with the same owner, " +
		"unless a rule requires approval from the approver's team.",
	reasonApproverDiffers: "A rule restricts who can approve this call. `by: owner` requires an approver with the " +
		"same owner as the agent. `by: team:NAME` requires an approver in that team with a different owner. " +
		"An operator key satisfies neither. Use `bizra agent teams` to set an approver's teams.",
	reasonSeatTaken: "The call still needs another person's signature: this person, or enough others of the same " +
		"team, have signed. Run `bizra approve ID --show` to see who is missing.",
	reasonSeatsTooMany:    "The call's rules require more than 8 signatures. Ask an operator to change them.",
	reasonApprovalNotOnce: "Team approvals are single-use and apply to one call. Omit --for and --always.",
	reasonRequestUnknown: "The request in data.request is no longer pending because its call has run, " +
		"been withdrawn or changed. Run `bizra approve` to list pending approvals.",
	reasonRequestDiffers: "This call has an approval request. The approval must have the same effects and " +
		"data.binding, and must reference the request's entry in data.request. `bizra approve` sets these for you.",
	outcome.ReasonApprovalNeeded: "Include data.request to send the call to its approvers. " +
		"After they have signed approval.grant, retry the call with its ID in data.approval instead.",
	outcome.ReasonApprovalUnknown: "No approval was found for the call in data.approval. " +
		"Request approval for the call.",
	outcome.ReasonApprovalExpired: "The approval in data.approval has expired, " +
		"or its signer can no longer approve this call. Request approval again.",
	outcome.ReasonApprovalSpent: "The approval in data.approval has already been used or was revoked. " +
		"Request approval again.",
	outcome.ReasonApprovalDiffers: "The approval in data.approval is for a call with a different tool, input, " +
		"directories, resource, effects or amounts, or a rule requires an approval request. " +
		"Sign the approved input with the same salt, or request approval for this call.",
	outcome.ReasonRequestRejected: "An approver rejected this call, so its request cannot be repeated for one day. " +
		"Try a different approach.",
	outcome.ReasonRequestExpired: "This call was denied because its approval request timed out. " +
		"You can request approval again after one day.",
	outcome.ReasonRequestsFull: fmt.Sprintf("Too many calls have requested approval. A conversation can have %d "+
		"pending or approved calls, or %d including calls denied in the past day. An agent can have %d and %d. "+
		"Review some with `bizra approve`, or try again later.",
		ConversationOpenRequestsMax, ConversationRequestsMax, OpenRequestsMax, RequestsMax),
}

// Explain says what a reason of this package means and what to do. It returns "" for any other reason.
func Explain(reason string) string { return sentences[reason] }

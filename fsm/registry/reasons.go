package registry

import (
	"fmt"

	"github.com/bizra/bizra/protocol/federation"
)

// Denial reasons. They are part of the ledger, so they must never change. Package grant has more.
const (
	reasonOperatorsFew  = "operators-too-few"
	reasonCosignersLate = "cosigners-expired"
	reasonAgentExists   = "agent-exists"
	ReasonAgentUnknown  = "agent-unknown"
	ReasonAgentRevoked  = "agent-revoked"
	reasonKeyTaken      = "key-taken"
	reasonOwnerDiffers  = "owner-differs"
	reasonVoterExists   = "voter-exists"
	reasonVoterUnknown  = "voter-unknown"
	reasonVoterIDSpent  = "voter-id-spent"
	reasonVotersFull    = "too-many-voters"
	reasonLastVoter     = "last-voter"
)

//nolint:gochecknoglobals // constant
var sentences = map[string]string{
	reasonOperatorsFew: "This action requires signatures from more of the region's operators, " +
		"as set by operators_needed in the federation document. Specify their keys with --cosigner.",
	reasonCosignersLate: "The other operators' signatures have expired. They must sign again.",
	reasonAgentExists:   "An agent with this ID is already registered. Revoke it first, or choose a different ID.",
	ReasonAgentUnknown:  "No agent with this ID is registered. Run `bizra agent list` to see the registered agents.",
	ReasonAgentRevoked:  "The agent has already been revoked.",
	reasonKeyTaken: "The public key already belongs to another agent, an operator, a node or a region. " +
		"Generate a new key with `bizra keygen`.",
	reasonOwnerDiffers: "A revoked agent's ID can only be registered again for the same owner.",
	reasonVoterExists:  "The node is already a voter.",
	reasonVoterUnknown: "The node is not a voter in this region. Run `bizra status` to list the voters.",
	reasonVoterIDSpent: "The node was previously a voter and may have voted. Generate a new node key, " +
		"because a former voter's key can never vote again.",
	reasonVotersFull: fmt.Sprintf("A region can have at most %d voters. Remove or replace one first.",
		federation.VotersMax),
	reasonLastVoter: "The last voter cannot be removed. Add another voter first.",
}

// Explain says what a reason of this package means and what to do. It returns "" for any other reason.
func Explain(reason string) string { return sentences[reason] }

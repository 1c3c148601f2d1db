package registry

import (
	"fmt"

	"github.com/bizra/bizra/protocol/federation"
)

// Reasons of denials. They are bytes of the ledger, so they must never change. Package grant has further ones.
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
	reasonOperatorsFew: "More operators of the region must sign this; " +
		"operators_needed in the federation document says how many. Name their keys with --cosigner.",
	reasonCosignersLate: "The signatures of the other operators have expired; they must sign again.",
	reasonAgentExists:   "An agent with this id is already registered; revoke it first, or choose another id.",
	ReasonAgentUnknown:  "No agent with this id is registered; `bizra agent list` shows those that are.",
	ReasonAgentRevoked:  "The agent is already revoked.",
	reasonKeyTaken: "The public key already belongs to another agent, an operator, a node or a region; " +
		"make a new one with `bizra keygen`.",
	reasonOwnerDiffers: "A revoked agent's id can be registered again only for the same owner.",
	reasonVoterExists:  "The node is already a voter.",
	reasonVoterUnknown: "The node is not a voter of this region; `bizra status` lists them.",
	reasonVoterIDSpent: "The node has been a voter before and may have voted; " +
		"make a new node key, since an old one never votes again.",
	reasonVotersFull: fmt.Sprintf("A region has at most %d voters; remove one first, or replace one.",
		federation.VotersMax),
	reasonLastVoter: "The last voter cannot be removed; add another first.",
}

// Explain says what a reason of this package means and what to do. It returns "" for any other reason.
func Explain(reason string) string { return sentences[reason] }

package grant

import "fmt"

// Denial reasons. A denial creates a ledger entry only if an operator signed the proof, and [ReasonTrusted] never
// creates one.
const (
	ReasonInvitationUnknown = "invitation-unknown"
	ReasonInvitationUsed    = "invitation-used"
	ReasonInvitationExpired = "invitation-expired"
	ReasonInvitationRevoked = "invitation-revoked"
	ReasonInvitationClosed  = "invitation-closed"
	ReasonInvitationBusy    = "invitation-busy"
	ReasonInvitationRole    = "invitation-role-differs"

	ReasonUnknown = "access-unknown"
	ReasonPending = "access-waiting"
	ReasonExpired = "access-expired"
	ReasonLapsed  = "access-lapsed"
	ReasonRevoked = "access-revoked"

	// ReasonUnchanged is returned for a join, renewal, release or registration that has already happened. It indicates
	// success.
	ReasonUnchanged = "access-unchanged"

	ReasonLedger     = "access-of-another-ledger"
	ReasonConsent    = "access-without-consent"
	ReasonNameTaken  = "access-name-taken"
	ReasonRotating   = "access-rotation-unfinished"
	ReasonDiffers    = "access-rotation-differs"
	ReasonByDocument = "access-needs-document"
	ReasonVotes      = "access-of-a-voter"
	ReasonPrefix     = "access-outside-prefix"
	ReasonTrusted    = "access-trusted-by-rule"
	ReasonChanges    = "access-too-many-changes"
	ReasonAgentsFull = "access-too-many-agents"
)

const newInvitationHint = "ask an operator to create a new code with `bizra invite`."

//nolint:gochecknoglobals // constant
var explanations = map[string]string{
	ReasonInvitationUnknown: "The region does not recognize this invitation; " +
		"make sure that you copied the entire code, or " + newInvitationHint,
	ReasonInvitationUsed: "This invitation has already been used; " + newInvitationHint +
		" If it was stolen, revoke the thief's access with `bizra access revoke`.",
	ReasonInvitationExpired: "This invitation has expired; " + newInvitationHint,
	ReasonInvitationRevoked: "This invitation was revoked; " + newInvitationHint,
	ReasonInvitationClosed:  "This invitation was closed when the region was restored; " + newInvitationHint,
	ReasonInvitationBusy:    "This invitation is rate limited. Try again in a few seconds.",
	ReasonInvitationRole:    "This invitation is for a different role. Use the command that `bizra invite` printed.",

	ReasonUnknown: "No such key, token or name exists in this region. Run `bizra access list` to see who has access.",
	ReasonPending: "This key is pending until an operator accepts it with `bizra access accept`.",
	ReasonExpired: "Access has expired. Ask an operator for a new invitation or token.",
	ReasonLapsed:  "This key's lease has expired. Join again with the same invitation and key.",
	ReasonRevoked: "Access was revoked, and this key or token is permanently invalid. " +
		"Ask an operator for a new invitation or token.",
	ReasonUnchanged: "This change is already in the ledger. No further action is needed.",

	ReasonLedger: "data.ledger refers to a different federation, or to different keys for this region. " +
		"Sign again using the active federation document.",
	ReasonConsent: "A key in the proof is missing its consent signature. Every key in a join request must sign.",
	ReasonNameTaken: "This name is already in use. Choose a different name, " +
		"or revoke its holder with `bizra access revoke`.",
	ReasonRotating: "Two invitations with this name are already in use. " +
		"Revoke the older one with `bizra access revoke NAME" + previousSuffix + "`, and invite again.",
	ReasonDiffers: "An invitation with this name already exists with a different owner or teams. " +
		"Use the same owner and teams to rotate it, or choose a different name.",
	ReasonByDocument: "Operators and regions can only be added or removed through the federation document. " +
		"Use `bizra access accept` or `bizra federation propose`.",
	ReasonVotes: "This node is a voter, so it can only be removed with region.voter. " +
		"`bizra access revoke NAME` sends that action.",
	ReasonPrefix: "Only a workstation can register agents this way, " +
		"and their IDs must start with its name followed by a dot.",
	ReasonTrusted: "A rule trusts this name, owner or team, or restricts a team that the agent would leave. This " +
		"change therefore requires as many operators as changing the rule does. Specify their keys with --cosigner.",
	ReasonChanges: fmt.Sprintf("The first items in this proof already change %d grants. Include fewer items per proof.",
		ChangesMax),
	ReasonAgentsFull: fmt.Sprintf("A workstation can have at most %d agents; reuse one of them, or %s",
		AgentsMax, newInvitationHint),
}

// Explain returns a description of reason and what to do about it, or "" if reason is unknown.
func Explain(reason string) string { return explanations[reason] }

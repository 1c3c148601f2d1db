package grant

import "fmt"

// Reasons of denials. They make an entry only if an operator has signed the proof, and [ReasonTrusted] never does.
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

	// ReasonUnchanged answers a join, renewal, release or registration that has happened already. It means success.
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

const askAgain = "ask an operator for a new line from `bizra invite`."

//nolint:gochecknoglobals // constant
var sentences = map[string]string{
	ReasonInvitationUnknown: "The region does not know this invitation; copy the whole line, or " + askAgain,
	ReasonInvitationUsed: "This invitation has been used already; " + askAgain +
		" If it was stolen, `bizra access revoke` shuts the thief out.",
	ReasonInvitationExpired: "This invitation has expired; " + askAgain,
	ReasonInvitationRevoked: "This invitation was revoked; " + askAgain,
	ReasonInvitationClosed:  "This invitation was closed when the region was restored; " + askAgain,
	ReasonInvitationBusy:    "This invitation is being used too often; try again in a few seconds.",
	ReasonInvitationRole:    "This invitation is for another role; use the command that `bizra invite` printed.",

	ReasonUnknown: "The region knows no such key, token or name; `bizra access list` shows who has access.",
	ReasonPending: "This key waits until an operator accepts it with `bizra access accept`.",
	ReasonExpired: "This access has expired; ask an operator for a new invitation or token.",
	ReasonLapsed:  "The lease of this key has ended; join again with the same invitation and key.",
	ReasonRevoked: "This access was revoked, and its key or token never counts again; " +
		"ask an operator for a new invitation or token.",
	ReasonUnchanged: "The ledger has this already; nothing more is needed.",

	ReasonLedger: "data.ledger names another federation, or other keys of this region; " +
		"sign again with the federation document in force.",
	ReasonConsent:   "A key in the proof has not signed its consent; every key that a newcomer brings must sign.",
	ReasonNameTaken: "This name is in use; choose another one, or end its holder with `bizra access revoke`.",
	ReasonRotating: "Two invitations with this name are in use already; " +
		"end the older one with `bizra access revoke NAME" + previousSuffix + "`, and invite again.",
	ReasonDiffers: "An invitation with this name is in use, and has another owner or other teams; " +
		"keep those to rotate it, or choose another name.",
	ReasonByDocument: "Only a federation document adds or removes an operator or a region; " +
		"use `bizra access accept` or `bizra federation propose`.",
	ReasonVotes:  "This node is a voter, which only region.voter removes; `bizra access revoke NAME` sends that.",
	ReasonPrefix: "Only a laptop registers agents, and only with ids that begin with its name and a dot.",
	ReasonTrusted: "A rule trusts this name, owner or team, or restricts a team that the agent would leave. " +
		"So this needs as many operators as a change of the rule; name their keys with --cosigner.",
	ReasonChanges: fmt.Sprintf("The first items of this proof already change %d grants; name fewer at a time.",
		ChangesMax),
	ReasonAgentsFull: fmt.Sprintf("A laptop has at most %d agents; use one of them, or %s", AgentsMax, askAgain),
}

// Explain explains a reason and says what to do. It returns "" for an unknown reason.
func Explain(reason string) string { return sentences[reason] }

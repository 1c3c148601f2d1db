// Package action lists the actions that a proof can request, such as [SessionTransition] or [AgentRegister].
//
// [Of] returns an action's [Info], which specifies who may sign it. The state machine, the SDK and the web UI all share
// this table. Actions are applied by the state machine, not by this package.
package action

import (
	"slices"
	"strings"
)

// The values of payload.action.
const (
	SessionOpen       = "session.open"
	SessionTransition = "session.transition"
	SessionBranch     = "session.branch"
	SessionMerge      = "session.merge"
	SessionRollback   = "session.rollback"
	PatternElevate    = "pattern.elevate"
	PatternReport     = "pattern.report"
	MemoryStore       = "memory.store"
	MemoryForget      = "memory.forget"
	ApprovalGrant     = "approval.grant"
	ApprovalEnd       = "approval.end"
	MarketIssue       = "market.issue"
	MarketReassess    = "market.reassess"
	MarketBuy         = "market.buy"
	MarketRelease     = "market.release"
	MarketPay         = "market.pay"
	AgentRegister     = "agent.register"
	AgentRevoke       = "agent.revoke"
	AgentReset        = "agent.reset" // closes an agent's circuit breaker
	AgentTeams        = "agent.teams"
	AttachmentErase   = "attachment.erase"
	AccessInvite      = "access.invite"
	AccessJoin        = "access.join"
	AccessGrant       = "access.grant"
	AccessRevoke      = "access.revoke"
	AccessRenew       = "access.renew"
	AccessRelease     = "access.release"
	AccessRegister    = "access.register" // a workstation registers an agent
	RegionVoter       = "region.voter"
	RegionRules       = "region.rules"
	RegionLimitKey    = "region.limitkey" // starts the month's key for limits that count each value of an argument
	RegionRecover     = "region.recover"
	RegionReopen      = "region.reopen"      // a recovered region resumes serving all clients
	RegionConfirm     = "region.confirm"     // restarts the lock on another region
	FederationAdopt   = "federation.adopt"   // in a federation of one region
	FederationApprove = "federation.approve" // in a federation of several regions
	ChildRegister     = "child.register"
	ChildRemove       = "child.remove"
	ChildAnchor       = "child.anchor"
	ChildAdopt        = "child.adopt"
	ChildReport       = "child.report" // replaces the patterns that a region of a child offers
)

// Family is the name prefix shared by related actions.
type Family string

// The families that callers treat as a whole.
const (
	SessionFamily Family = "session."
	MemoryFamily  Family = "memory."
	MarketFamily  Family = "market."
	AccessFamily  Family = "access."
	ChildFamily   Family = "child."
)

// Has reports whether the named action belongs to f. It also recognizes actions added in later releases.
func (f Family) Has(name string) bool { return strings.HasPrefix(name, string(f)) }

// Senders specifies who may sign an action.
type Senders uint8

// The kinds of senders.
const (
	Agents    Senders = iota + 1
	Operators         // the region's operators
	AgentsAndOperators
	Invitations // invitations that an operator recorded with [AccessInvite]
	Holders     // keys admitted by an invitation
	Children    // the regions of a child federation
)

// Info describes an action.
type Info struct {
	Name    string
	Senders Senders
	// BuildsOnHead indicates that the action extends the session tip identified by payload.state_hash. All other
	// actions specify their region in data.region.
	BuildsOnHead bool
	// ChangesRegion indicates that the action can change the federation document, or a region's voters, rules or
	// children. Such an action may require signatures from multiple operators.
	ChangesRegion bool
	// Revokes indicates that the action can revoke a permission or erase an attachment, which restoring an earlier
	// backup would undo. It is not set for [RegionVoter], where this depends on the payload.
	Revokes bool
	Words   Words
}

// Words holds the phrases used to describe an action to users, as in "alice revoked the agent bob" or "alice wanted to
// revoke an agent".
type Words struct {
	Do, Did    string // the verb, as an infinitive and in the past tense
	Object     string // empty if the object is a session or a license, which the caller supplies
	BeforeName string // if set, it replaces Object when a name follows
}

// All returns all actions.
func All() []Info { return slices.Clone(actionTable) }

// Of returns the Info for the named action, or the zero Info if the action is unknown.
func Of(name string) Info {
	for i := range actionTable {
		if actionTable[i].Name == name {
			return actionTable[i]
		}
	}
	return Info{}
}

// NeedsOperator reports whether only an operator of the region may send an action.
func NeedsOperator(name string) bool { return Of(name).Senders == Operators }

// actionTable describes every action. The most frequent ones come first, because [Of] searches it linearly.
//
//nolint:gochecknoglobals // constant
var actionTable = []Info{
	{
		Name: SessionOpen, Senders: Agents,
		Words: Words{Do: "open", Did: "opened"},
	},
	{
		Name: SessionTransition, Senders: Agents, BuildsOnHead: true,
		Words: Words{Do: "move", Did: "moved"},
	},
	{
		Name: SessionBranch, Senders: Agents, BuildsOnHead: true,
		Words: Words{Do: "branch", Did: "branched", BeforeName: "as"},
	},
	{
		Name: SessionMerge, Senders: Agents, BuildsOnHead: true,
		Words: Words{Do: "merge", Did: "merged"},
	},
	{
		Name: SessionRollback, Senders: Agents, BuildsOnHead: true,
		Words: Words{Do: "roll back", Did: "rolled back"},
	},
	{
		Name: PatternElevate, Senders: Agents,
		Words: Words{Do: "publish", Did: "published", Object: "a pattern", BeforeName: "the pattern"},
	},
	{
		Name: PatternReport, Senders: AgentsAndOperators,
		Words: Words{Do: "report", Did: "reported", Object: "an injection", BeforeName: "an injection in conversation"},
	},
	{
		Name: MemoryStore, Senders: Agents,
		Words: Words{Do: "store", Did: "stored", Object: "a memory", BeforeName: "a memory in the scope"},
	},
	{
		Name: MemoryForget, Senders: AgentsAndOperators,
		Words: Words{Do: "forget", Did: "forgot", Object: "a memory"},
	},
	{
		Name: ApprovalGrant, Senders: AgentsAndOperators,
		Words: Words{Do: "grant", Did: "granted", Object: "an approval", BeforeName: "an approval to"},
	},
	{
		Name: ApprovalEnd, Senders: AgentsAndOperators,
		Words: Words{
			Do: "reject or revoke", Did: "rejected or revoked", Object: "an approval", BeforeName: "an approval for",
		},
	},
	{
		Name: MarketIssue, Senders: Agents,
		Words: Words{Do: "acquire", Did: "acquired"},
	},
	{
		Name: MarketReassess, Senders: Agents,
		Words: Words{Do: "set the price of", Did: "set the price of"},
	},
	{
		Name: MarketBuy, Senders: Agents,
		Words: Words{Do: "buy", Did: "bought"},
	},
	{
		Name: MarketRelease, Senders: Agents,
		Words: Words{Do: "release", Did: "released"},
	},
	{
		Name: MarketPay, Senders: AgentsAndOperators,
		Words: Words{Do: "pay", Did: "paid", Object: "an owner", BeforeName: "the owner"},
	},
	{
		Name: AgentRegister, Senders: Operators,
		Words: Words{Do: "register", Did: "registered", Object: "an agent", BeforeName: "the agent"},
	},
	{
		Name: AgentRevoke, Senders: Operators, Revokes: true,
		Words: Words{Do: "revoke", Did: "revoked", Object: "an agent", BeforeName: "the agent"},
	},
	{
		Name: AgentReset, Senders: Operators,
		Words: Words{Do: "reset", Did: "reset", Object: "a circuit breaker", BeforeName: "the circuit breaker of"},
	},
	{
		Name: AgentTeams, Senders: Operators, Revokes: true,
		Words: Words{Do: "set", Did: "set", Object: "the teams of an agent", BeforeName: "the teams of"},
	},
	{
		Name: RegionLimitKey, Senders: Operators,
		Words: Words{Do: "replace", Did: "replaced", Object: "the key of the limits"},
	},
	{
		Name: AttachmentErase, Senders: Operators, Revokes: true,
		Words: Words{
			Do: "erase", Did: "erased",
			Object:     "attachments",
			BeforeName: "the attachments of",
		},
	},
	{
		Name: AccessInvite, Senders: Operators,
		Words: Words{Do: "create", Did: "created", Object: "an invitation", BeforeName: "the invitation"},
	},
	{
		Name: AccessJoin, Senders: Invitations,
		Words: Words{Do: "join", Did: "joined", Object: "the region"},
	},
	{
		Name: AccessGrant, Senders: Operators,
		Words: Words{Do: "grant", Did: "granted", Object: "access", BeforeName: "access to"},
	},
	{
		Name: AccessRevoke, Senders: Operators, Revokes: true,
		Words: Words{Do: "revoke", Did: "revoked", Object: "access", BeforeName: "the access of"},
	},
	{
		Name: AccessRenew, Senders: Holders,
		Words: Words{Do: "renew", Did: "renewed", Object: "a lease"},
	},
	{
		Name: AccessRelease, Senders: Holders,
		Words: Words{Do: "release", Did: "released", Object: "a lease"},
	},
	{
		Name: AccessRegister, Senders: Holders,
		Words: Words{Do: "register", Did: "registered", Object: "a workstation agent", BeforeName: "the agent"},
	},
	{
		Name: RegionVoter, Senders: Operators, ChangesRegion: true,
		Words: Words{
			Do: "change", Did: "changed",
			Object:     "the region's voters or leader",
			BeforeName: "the region's voters or leader:",
		},
	},
	{
		Name: RegionRules, Senders: Operators, ChangesRegion: true, Revokes: true,
		Words: Words{Do: "replace", Did: "replaced", Object: "the region's own rules"},
	},
	{
		Name: RegionRecover, Senders: Operators, ChangesRegion: true,
		Words: Words{Do: "recover", Did: "recovered", Object: "the region"},
	},
	{
		Name: RegionReopen, Senders: Operators,
		Words: Words{Do: "reopen", Did: "reopened", Object: "the region"},
	},
	{
		Name: RegionConfirm, Senders: Operators, ChangesRegion: true,
		Words: Words{Do: "confirm", Did: "confirmed", Object: "another region's checkpoint"},
	},
	{
		Name: FederationAdopt, Senders: Operators, ChangesRegion: true, Revokes: true,
		Words: Words{Do: "adopt", Did: "adopted", Object: "a new federation document"},
	},
	{
		Name: FederationApprove, Senders: Operators, ChangesRegion: true, Revokes: true,
		Words: Words{Do: "approve", Did: "approved", Object: "a new federation document"},
	},
	{
		Name: ChildRegister, Senders: Operators, ChangesRegion: true,
		Words: Words{
			Do: "register", Did: "registered",
			Object:     "a child federation",
			BeforeName: "the child federation",
		},
	},
	{
		Name: ChildRemove, Senders: Operators, ChangesRegion: true, Revokes: true,
		Words: Words{Do: "remove", Did: "removed", Object: "a child federation", BeforeName: "the child federation"},
	},
	{
		Name: ChildAnchor, Senders: Children,
		Words: Words{
			Do: "anchor", Did: "anchored",
			Object:     "a child federation's certificate",
			BeforeName: "a certificate of the child federation",
		},
	},
	{
		Name: ChildAdopt, Senders: Children,
		Words: Words{
			Do: "submit", Did: "submitted",
			Object:     "a child federation's next document",
			BeforeName: "the next document of the child federation",
		},
	},
	{
		Name: ChildReport, Senders: Children,
		Words: Words{
			Do: "report", Did: "reported",
			Object:     "a child federation's patterns",
			BeforeName: "patterns of the child federation",
		},
	},
}

// ClipBytes is the maximum length of a string returned by [Clip], in bytes.
const ClipBytes = 64

// Clip truncates an action name for use in a receipt, the response to a proof, because the sender can make it
// arbitrarily long. It drops a trailing partial character, because nodes reject messages that contain invalid UTF-8.
func Clip(action string) string {
	return strings.ToValidUTF8(action[:min(len(action), ClipBytes)], "")
}

// Package action lists the actions that a proof can request, such as [SessionTransition] or [AgentRegister].
//
// [Of] returns the [Info] of an action, which says who may sign it. The state machine, the SDK and the web UI all read
// this one table. The package does not apply actions: the state machine does.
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
	AttachmentErase   = "text.erase"
	AccessInvite      = "access.invite"
	AccessJoin        = "access.join"
	AccessGrant       = "access.grant"
	AccessRevoke      = "access.revoke"
	AccessRenew       = "access.renew"
	AccessRelease     = "access.release"
	AccessRegister    = "access.register" // a workstation registers an agent
	RegionVoter       = "region.voter"
	RegionRules       = "region.rules"
	RegionRecover     = "region.recover"
	RegionReopen      = "region.reopen"      // a recovered region serves everybody again
	RegionConfirm     = "region.confirm"     // restarts the lock on another region
	FederationAdopt   = "federation.adopt"   // in a federation of one region
	FederationApprove = "federation.approve" // in a federation of several regions
	ChildRegister     = "child.register"
	ChildRemove       = "child.remove"
	ChildAnchor       = "child.anchor"
	ChildAdopt        = "child.adopt"
	ChildReport       = "child.report" // replaces the patterns that a region of a child offers
)

// Family is the beginning that the names of related actions share.
type Family string

// The families that callers treat as a whole.
const (
	SessionFamily Family = "session."
	MemoryFamily  Family = "memory."
	MarketFamily  Family = "market."
	AccessFamily  Family = "access."
	ChildFamily   Family = "child."
)

// Has reports whether an action belongs to the family. It also knows the actions of newer programs.
func (f Family) Has(name string) bool { return strings.HasPrefix(name, string(f)) }

// Senders says who may sign an action.
type Senders uint8

// The kinds of senders.
const (
	Agents    Senders = iota + 1
	Operators         // of the region
	AgentsAndOperators
	Invitations // that an operator has recorded with [AccessInvite]
	Holders     // keys that an invitation has admitted
	Children    // the regions of a child federation
)

// Info describes an action.
type Info struct {
	Name    string
	Senders Senders
	// BuildsOnHead says that the action extends the tip of a session that payload.state_hash names.
	// All other actions name their region in data.region.
	BuildsOnHead bool
	// ChangesRegion says that the action can change the federation document, or a region's voters, rules or
	// children. It may then need the signatures of several operators.
	ChangesRegion bool
	// Revokes says that the action can take a right or a text away, which a restore from an earlier backup would
	// undo. For [RegionVoter] that depends on the data, so it is not set.
	Revokes bool
	Words   Words
}

// Words tell people about an action: "alice revoked the agent bob", or "alice wanted to revoke an agent".
type Words struct {
	Do, Did    string // the verb, as an infinitive and in the past tense
	Object     string // empty if the object is a session or a license, which the caller names
	BeforeName string // if set, it replaces Object when a name follows
}

// All returns all actions.
func All() []Info { return slices.Clone(table) }

// Of describes the action with a name. It returns the zero Info if there is none.
func Of(name string) Info {
	for i := range table {
		if table[i].Name == name {
			return table[i]
		}
	}
	return Info{}
}

// NeedsOperator reports whether only an operator of the region may send an action.
func NeedsOperator(name string) bool { return Of(name).Senders == Operators }

// table begins with the most frequent actions, because [Of] searches it in order.
//
//nolint:gochecknoglobals // constant
var table = []Info{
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
		Words: Words{Do: "end", Did: "ended", Object: "an approval", BeforeName: "an approval of"},
	},
	{
		Name: MarketIssue, Senders: Agents,
		Words: Words{Do: "take out", Did: "took out"},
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
		Words: Words{Do: "give back", Did: "gave back"},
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
		Name: AttachmentErase, Senders: Operators, Revokes: true,
		Words: Words{
			Do: "erase", Did: "erased",
			Object:     "texts beside the ledger",
			BeforeName: "texts beside the ledger, those of",
		},
	},
	{
		Name: AccessInvite, Senders: Operators,
		Words: Words{Do: "make", Did: "made", Object: "an invitation", BeforeName: "the invitation"},
	},
	{
		Name: AccessJoin, Senders: Invitations,
		Words: Words{Do: "join", Did: "joined", Object: "the region"},
	},
	{
		Name: AccessGrant, Senders: Operators,
		Words: Words{Do: "give", Did: "gave", Object: "access", BeforeName: "access to"},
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
		Words: Words{Do: "give back", Did: "gave back", Object: "a lease"},
	},
	{
		Name: AccessRegister, Senders: Holders,
		Words: Words{Do: "register", Did: "registered", Object: "an agent of a laptop", BeforeName: "the agent"},
	},
	{
		Name: RegionVoter, Senders: Operators, ChangesRegion: true,
		Words: Words{
			Do: "change", Did: "changed",
			Object:     "the voters or the leader of the region",
			BeforeName: "the voters or the leader of the region:",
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
		Words: Words{Do: "confirm", Did: "confirmed", Object: "a checkpoint of another region"},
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
			Object:     "a certificate of a child federation",
			BeforeName: "a certificate of the child federation",
		},
	},
	{
		Name: ChildAdopt, Senders: Children,
		Words: Words{
			Do: "bring", Did: "brought",
			Object:     "the next document of a child federation",
			BeforeName: "the next document of the child federation",
		},
	},
	{
		Name: ChildReport, Senders: Children,
		Words: Words{
			Do: "report", Did: "reported",
			Object:     "patterns of a child federation",
			BeforeName: "patterns of the child federation",
		},
	},
}

// ClipBytes is the most bytes that [Clip] returns.
const ClipBytes = 64

// Clip shortens the name of an action for a receipt. It removes a character that was cut in half, because nodes reject
// a message with invalid UTF-8.
func Clip(action string) string {
	return strings.ToValidUTF8(action[:min(len(action), ClipBytes)], "")
}

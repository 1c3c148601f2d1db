// Package grant defines the access control records in a region's ledger, and the payloads of the access.* actions.
//
// A [Grant] gives a [Role] to an invitation, a key or a token. An operator creates grants with an [Invite] or a
// [Batch]. An [Invitee] redeems an invitation with [JoinDraft]. [Read] parses these payloads.
//
// A grant contains no secret: an invitation is identified by its public key, and a token by its hash. The package keeps
// no state and does no I/O. The state machine applies the actions, and nodes decide what each role may request.
package grant

import (
	"crypto/sha256"
	"encoding/base32"
	"fmt"
	"strings"

	"github.com/bizra/bizra/protocol/federation"
)

// Limits of grants.
const (
	NameBytesMax    = 96   // of an invitation, a holder or a token; an operator may choose at most 63 bytes
	BatchMax        = 200  // items in each list of one action
	ChangesMax      = 4096 // after so many changes of grants, an action must have no further item
	HoldersMax      = 1000 // of one invitation; if it is reusable, one more replaces the lease that ends first
	AgentsMax       = 64   // of one workstation, including revoked ones
	PredecessorsMax = 1024 // former operators whose grants have passed to one operator
	JoinsPerHour    = 4000 // of one invitation: the rate and the burst of a token bucket
)

// Durations, in milliseconds.
const (
	HourMillis       = 3_600_000
	ValidMillis      = HourMillis      // of an invitation, unless its operator chooses another time
	LeaseMillis      = HourMillis      // of a holder of a reusable invitation
	RenewAfterMillis = LeaseMillis / 6 // an earlier renewal gets [ReasonUnchanged]
	RecoveryMillis   = 72 * HourMillis // at most, of a grant with the role [Recovery]
)

// Kind says what proves a grant.
type Kind string

// The kinds of grants.
const (
	KindInvitation Kind = "invitation" // a key that can only sign access.join
	KindKey        Kind = "key"
	KindToken      Kind = "token" // a bearer token for HTTP
)

// Role says what a grant allows.
type Role string

// The roles.
const (
	ReadReplica Role = "member"
	Voter       Role = "voter"
	Reader      Role = "reader"
	Agent       Role = "agent"
	Workstation Role = "laptop"
	Approver    Role = "approver" // a login or a token that sends approvals, or a key that signs them
	Operator    Role = "operator" // an operator's login or token, not the operator key
	Region      Role = "region"   // a request to join the federation; it allows nothing in this region
	Recovery    Role = "recovery" // reads the mirror of the region in [Grant.Owner], and nothing else
)

// Roles returns the roles that an operator can give to a new grant of this kind.
func (k Kind) Roles() []Role {
	switch k {
	case KindInvitation:
		return []Role{ReadReplica, Voter, Reader, Agent, Workstation, Approver, Operator, Region}
	case KindKey:
		return []Role{ReadReplica, Reader, Operator, Recovery}
	case KindToken:
		return []Role{Reader, Agent, Approver, Operator}
	default:
		return nil
	}
}

// NeedsAcceptance reports whether an invitee with this role has no rights until operators accept it.
func (r Role) NeedsAcceptance() bool {
	return r == Voter || r == Operator || r == Region || r == Approver
}

// State says whether a grant counts.
type State string

// The states. The ledger stores the first four, and [Grant.StateAt] derives the others.
const (
	Pending State = "waiting"
	Active  State = "active"
	Revoked State = "revoked" // permanently
	Closed  State = "closed"  // an invitation from before the region was restored
	Expired State = "expired"
	Lapsed  State = "lapsed" // its lease has ended; the same key can join again
	Used    State = "used"   // an invitation without further uses
)

// Purpose names a further key that an invitee brings.
type Purpose string

// The purposes. A workstation may bring an approver key, and an approver must. An operator must bring an operator key.
// A region must bring log, cosign and operator keys, and may bring recovery and login keys.
const (
	ApproverKey Purpose = "approver"
	OperatorKey Purpose = "operator"
	RecoveryKey Purpose = "recovery"
	LoginKey    Purpose = "login"
	LogKey      Purpose = "log"
	CosignKey   Purpose = "cosign"

	holderKey Purpose = "holder" // the invitee's own key
	agentKey  Purpose = "agent"  // a later agent of a workstation
)

// Issuer says which operator gave a right, and when. If that operator is removed, the right either passes to a
// successor, who then appears here, or is revoked.
type Issuer struct {
	_        struct{}       `cbor:",toarray"`
	Operator federation.Key // zero if no operator gave the right
	Entry    int64          // index of the entry that gave it
	Personal bool           // it is that operator's own login or token, and never passes to a successor
}

// Grant is the state's record of an invitation, a key or a token. Its times are Unix milliseconds on the leader's
// clock, so a server compares them with its own clock.
type Grant struct {
	_     struct{} `cbor:",toarray"`
	Name  string   // a later grant can take the name of one that has ended
	Kind  Kind
	Role  Role           // use [Grant.RoleAt] to decide a request
	State State          // see [Grant.StateAt]
	Key   federation.Key // a public key, or the result of [HashToken]
	Owner string         // of its agents; may be empty for other roles
	Teams []string       // that its future agents get

	// A grant is revoked with each of these operators, unless it [Grant.OutlivesIssuers].
	IssuedBy   Issuer  // a holder has that of its invitation
	AcceptedBy *Issuer // nil unless an operator accepted it
	TeamsBy    *Issuer // nil unless an operator set its teams later; then the last one who did

	Invitation string         // [Grant.IssuedName] of the invitation that admitted it, if any
	Via        federation.Key // key of that invitation
	Parent     federation.Key // the invitation or workstation with which it is revoked, if any

	CreatedMillis int64
	ExpiresMillis int64 // 0 means never
	RevokedMillis int64

	// These fields belong to invitations.
	Reusable   bool
	Max        int64 // uses; 0 if it is reusable
	Uses       int64 // joins so far
	HoldMillis int64 // how long a holder without a lease keeps its role; 0 means until it is revoked
	ExpiresLog int64 // its end in log time, so that setting the clocks back does not open it again
	RefillLog  int64 // log time at which its bucket of joins is full again; see [JoinsPerHour]

	// These fields belong to keys.
	Leased    bool // its holder must renew it before ExpiresMillis
	Accepted  bool // by an operator; a voter that still waits may then follow the ledger as a member
	Label     string
	Keys      map[Purpose]federation.Key
	Addresses []string
	Agents    []string // ids of the agents that end with it; the first one has Key, unless that is a login
}

// StateAt returns the state at a time.
func (g *Grant) StateAt(nowMillis int64) State {
	ended := g.ExpiresMillis != 0 && nowMillis >= g.ExpiresMillis
	switch {
	case g.State == Revoked || g.State == Closed:
		return g.State
	case g.Kind == KindInvitation && !g.Reusable && g.Uses >= g.Max:
		return Used
	case ended && g.Leased:
		return Lapsed
	case ended:
		return Expired
	default:
		return g.State
	}
}

// RoleAt returns the role that the holder has at a time, or "" if it has none. An invitation has none. [Voter] means
// only that the node may follow the ledger: the list of voters decides who votes.
func (g *Grant) RoleAt(nowMillis int64) Role {
	switch state := g.StateAt(nowMillis); {
	case g.Kind == KindInvitation || g.Role == Region:
		return ""
	case state == Active:
		return g.Role
	case state == Pending && g.Role == Voter && g.Accepted:
		return ReadReplica
	default:
		return ""
	}
}

// OutlivesIssuers reports whether the grant is that of an active voter or region. Only a change of the voters or of the
// federation document ends it, because the loss of a vote can cost the quorum.
func (g *Grant) OutlivesIssuers() bool {
	return g.Kind == KindKey && g.State == Active && (g.Role == Voter || g.Role == Region)
}

// IsLogin reports whether a person connects with the grant's key. The approver key of a workstation is no login,
// because it would then approve calls alone.
func (g *Grant) IsLogin() bool {
	_, signsWithAnother := g.Keys[ApproverKey]
	return g.Role == Reader || g.Role == Operator || (g.Role == Approver && signsWithAnother)
}

// Refusal returns the reason why the grant does not count at a time, or "" if it is active. See [Explain].
func (g *Grant) Refusal(nowMillis int64) string {
	state := g.StateAt(nowMillis)
	switch {
	case state == Active:
		return ""
	case g.Kind == KindInvitation:
		return "invitation-" + string(state)
	default:
		return "access-" + string(state)
	}
}

// IsSingleUse reports whether the grant is an invitation for one invitee.
func (g *Grant) IsSingleUse() bool { return g.Max == 1 && !g.Reusable }

// previousSuffix ends the name of a rotated invitation. It has a dot, so no operator can choose it for an invitation.
const previousSuffix = ".previous"

// PreviousName returns the name that a reusable invitation gets when a new one takes its name.
func PreviousName(name string) string { return name + previousSuffix }

// IsPreviousName reports whether a name is a result of [PreviousName].
func IsPreviousName(name string) bool { return strings.HasSuffix(name, previousSuffix) }

// IssuedName returns the name under which an invitation was issued. Its agents keep that name after a rotation.
func (g *Grant) IssuedName() string { return strings.TrimSuffix(g.Name, previousSuffix) }

// HolderName returns the name that an invitation gives to an invitee. An invitation for one use passes on its own
// name. The name is also the id of an agent or a workstation. The state machine numbers voters instead.
func (g *Grant) HolderName(key federation.Key) string {
	if g.IsSingleUse() {
		return g.Name
	}
	return NameFor(g.IssuedName(), key)
}

// NameFor returns a name that ends with eight characters of a key, such as pods-x7k2m4ab.
func NameFor(prefix string, key federation.Key) string {
	lowerCase := base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567")
	return prefix + "-" + lowerCase.EncodeToString(key[:5])
}

// AgentPrefix returns what the ids of a workstation's later agents begin with. The name of a workstation has no dot.
func AgentPrefix(laptop string) string { return laptop + "." }

// ApproverName returns the name of the grant for a workstation's approver key.
func ApproverName(laptop string) string { return AgentPrefix(laptop) + "approver" }

// ApproverID returns the id of the agent that an accepted approver key becomes.
func ApproverID(key federation.Key) string { return fmt.Sprintf("approver-%x", key[:8]) }

// HashToken returns what the ledger records of a token.
func HashToken(token string) federation.Key { return sha256.Sum256([]byte("bizra-token-v1:" + token)) }

// SenderID returns the sender.agent_id under which an invitation or a holder signs.
func SenderID(key federation.Key) string { return fmt.Sprintf("access-%x", key[:8]) }

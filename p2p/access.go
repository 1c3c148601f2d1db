package p2p

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/internal/lru"
	"github.com/bizra/bizra/protocol/federation"
)

// Role is the role of a peer, as seen from this node's region.
type Role uint8

// The roles, from least to most.
const (
	Unauthorized Role = iota // unknown or retired, or its access has ended
	Client                   // a registered agent or a login of this region; not a node
	Foreign                  // a voter of another region, by the federation document or by that region's ledger
	ReadReplica              // a node of this region without a vote: invited, a Raft non-voter, or only in the document
	Voter                    // a current Raft voter of this region
)

// Roles returns all roles.
func Roles() []Role { return []Role{Unauthorized, Client, Foreign, ReadReplica, Voter} }

// String returns the name used in logs, in the HTTP API and in docs/reference/protocol.md.
func (r Role) String() string {
	return [...]string{
		Unauthorized: "stranger", Client: "client", Foreign: "foreign", ReadReplica: "read-replica", Voter: "voter",
	}[r]
}

// Reasons why a peer may not use a protocol. [Access.Allow] wraps them in [ErrRefused].
var (
	ErrRefused         = errors.New("refused")
	ErrUnknownProtocol = errors.New("unknown protocol")
	ErrUnauthorized    = errors.New("the peer is neither in the federation document nor invited")
	ErrRetired         = errors.New("the node was removed from its region's voters")
	ErrClient          = errors.New("an agent key can only submit proofs and use the HTTP API")
	ErrForeignRegion   = errors.New("the peer belongs to another region")
	ErrOwnRegion       = errors.New("the protocol is for other regions, but the peer belongs to this region")
	ErrNotVoter        = errors.New("the peer is not a current voter of this region")
)

// Rule lists the roles that may open streams of a protocol to a node.
type Rule struct {
	Protocol protocol.ID
	From     []Role
	Why      string // for docs/reference/protocol.md
}

// Rules returns the access rules. Protocols without a rule are refused. A rule is about who opens the stream: a Raft
// non-voter receives RPCs but may not send any, and a voter hands out its region's keys but never on request.
func Rules() []Rule {
	region := []Role{ReadReplica, Voter}
	return []Rule{
		{ProtocolRaft, []Role{Voter}, "only voters send Raft RPCs; non-voters receive them"},
		{ProtocolSubmit, region, "a region's nodes forward proofs to its leader; clients submit over HTTP"},
		{
			ProtocolHTTP,
			[]Role{Client, ReadReplica, Voter},
			"registered agents submit and read over an encrypted connection, identified by their key",
		},
		{
			ProtocolEntries,
			[]Role{Foreign, ReadReplica, Voter},
			"read replicas copy the region's ledger; voters in other regions mirror and replay it",
		},
		{
			ProtocolJoin, Roles(),
			"a new node requests to join or redeems an invitation; a workstation looks up the voters; an unknown " +
				"peer receives the federation document and the voters only if it has been introduced",
		},
		{ProtocolPending, []Role{Voter}, "a voter collects pending requests from the other voters for an operator"},
		{ProtocolBootstrap, Roles(), "served only by a server that has no region yet, " +
			"and only to the holder of its login code"},
		{ProtocolStatus, region, "a region's nodes compare clocks, progress and checkpoints"},
		{ProtocolRead, region, "a node asks the leader for the log index that a linearizable read requires"},
		{
			ProtocolCertificates,
			[]Role{Foreign, ReadReplica, Voter},
			"a node fetches certificates that gossip did not deliver; voters in other regions receive only their own",
		},
		{ProtocolPatterns, []Role{Foreign, ReadReplica, Voter}, "a node fetches patterns that gossip did not deliver"},
		{
			ProtocolAnchors, region,
			"a node fetches the region's anchor chain from a voter, and a voter fetches it from the leader",
		},
		{
			ProtocolGossip,
			[]Role{Foreign, ReadReplica, Voter},
			"checkpoints, certificates and other messages for all nodes; package gossip decides who may send what",
		},
		{ProtocolKeys, []Role{Voter}, "a voter sends the region's keys to a new voter; they are never sent on request"},
		{
			ProtocolAttest,
			[]Role{Foreign},
			"voters of different regions exchange checkpoints, cosignatures and certificates",
		},
		{ProtocolDirect, []Role{Foreign}, "leaders send the checkpoints and votes that are too frequent for gossip"},
		{
			ProtocolRecover, Roles(),
			"a recovering region has no known nodes, so requests require its operator's signature, " +
				"and reading entries requires approval",
		},
		{ProtocolMirror, []Role{Foreign, Voter}, "a voter whose mirror is behind requests a proof or a voucher"},
		{
			ProtocolReadmission, Roles(),
			"the voter of a recovered region may be unknown; its request is valid only with its operators' signatures",
		},
	}
}

// RaftPeers is an immutable snapshot of a region's Raft configuration.
type RaftPeers struct {
	Voters, NonVoters map[peer.ID]struct{}
}

// NewRaftPeers returns a snapshot with these peers.
func NewRaftPeers(voters, nonVoters []peer.ID) RaftPeers {
	set := func(ids []peer.ID) map[peer.ID]struct{} {
		m := make(map[peer.ID]struct{}, len(ids))
		for _, id := range ids {
			m[id] = struct{}{}
		}
		return m
	}
	return RaftPeers{Voters: set(voters), NonVoters: set(nonVoters)}
}

// AccessConfig configures an [Access].
type AccessConfig struct {
	// Region is this node's region.
	Region string
	// Raft returns the region's current Raft configuration, or ok = false if the node has none yet. The voters in the
	// document then count as current. It is called for every stream and every Raft RPC, so it must not block.
	Raft func() (peers RaftPeers, ok bool)
	// Client reports whether the key belongs to a registered agent or a login of this region. It is called as often
	// as Raft. Nil: no key does.
	Client func(p peer.ID) bool
	// Ended returns [ErrAccessRevoked] or [ErrAccessExpired] if a refused peer once had access, and otherwise nil. It
	// may be nil.
	Ended func(p peer.ID) error
	// Behind reports whether the node may lack entries of its region, so that it may not know a peer that has access.
	// Nil: it never does.
	Behind func() bool
	// Foreign returns the voters of other regions according to this node's mirrors of their ledgers. They count in
	// addition to those in the document, which may be older. It is called as often as Raft, and its result must not
	// change. Nil: none.
	Foreign func() map[peer.ID]ForeignVoter
	// ReadReplica returns when a peer's membership ends by the ledger; zero means never. The error is [ErrUnauthorized]
	// if the ledger has no such read replica, and otherwise says why it has ended. It must not block. Nil: there are
	// none.
	ReadReplica func(p peer.ID) (until time.Time, err error)
	// Recovery reports whether an operator has approved that a peer reads a mirror. Such a peer stays unauthorized, but
	// does not share the limits of strangers. It must not block. Nil: there are none.
	Recovery func(p peer.ID) bool
	// Directory is [NewDirectory], or a version that shares directories between nodes in one process.
	Directory func(d *federation.Document) *Directory
	// NoRaft reports whether this node runs no Raft. It then does not learn whom other regions have removed, and gives
	// their voters no entries and patterns. Nil: it runs Raft.
	NoRaft func() bool
	// Logger receives refusals. Nil: slog.Default().
	Logger *slog.Logger
}

func (c AccessConfig) withDefaults() AccessConfig {
	if c.Raft == nil {
		c.Raft = func() (RaftPeers, bool) { return RaftPeers{}, false }
	}
	if c.Client == nil {
		c.Client = func(peer.ID) bool { return false }
	}
	if c.Recovery == nil {
		c.Recovery = func(peer.ID) bool { return false }
	}
	if c.NoRaft == nil {
		c.NoRaft = func() bool { return false }
	}
	if c.Foreign == nil {
		c.Foreign = func() map[peer.ID]ForeignVoter { return nil }
	}
	if c.ReadReplica == nil {
		c.ReadReplica = func(peer.ID) (time.Time, error) { return time.Time{}, ErrUnauthorized }
	}
	if c.Directory == nil {
		c.Directory = NewDirectory
	}

	c.Logger = cmp.Or(c.Logger, slog.Default())
	return c
}

// Access decides who may use which protocol with this node. It uses the federation document, the Raft configuration and
// the ledgers. Its methods are safe for concurrent use.
type Access struct {
	cfg          AccessConfig
	rules        []Rule
	localRegions []string                  // this region
	directory    atomic.Pointer[Directory] // nil before the first document

	replicaLookupMu sync.Mutex // held from reading the ledger until storing the result; before mu

	mu                  sync.Mutex
	replicaCache        map[peer.ID]time.Time // remembered read replicas, with their ends; at most AdmissionsMax
	replicaCacheVersion uint64                // counts the changes of admitted
	nodesCache          *regionNodes          // cache; nil before the first use

	introduced lru.Cache[peer.ID, struct{}] // unauthorized peers that have shown what they know; see [Known]

	voterChanges map[string]VoterChanges // by region; under mu
	refusals     refusalLog
}

// NewAccess returns an Access without a document. Until [Access.SetDocument], all peers except those in the Raft
// configuration are unauthorized peers.
func NewAccess(cfg AccessConfig) *Access {
	introduced := lru.New[peer.ID, struct{}](introducedMax)
	return &Access{
		cfg:          cfg.withDefaults(),
		rules:        Rules(),
		localRegions: []string{cfg.Region},
		replicaCache: make(map[peer.ID]time.Time),
		introduced:   introduced,
	}
}

// Region returns this node's region.
func (a *Access) Region() string { return a.cfg.Region }

// SetDocument replaces the document, which the caller must not change afterward.
func (a *Access) SetDocument(d *federation.Document) error {
	if _, ok := d.Region(a.cfg.Region); !ok {
		return fmt.Errorf("access: federation document %q version %d has no region %q", d.Name, d.Version, a.cfg.Region)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.directory.Store(a.buildDirectory(d))
	return nil
}

// Document returns the current document, or nil.
func (a *Access) Document() *federation.Document {
	if directory := a.directory.Load(); directory != nil {
		return directory.document
	}
	return nil
}

// Role returns the current role of a peer.
func (a *Access) Role(id peer.ID) Role {
	directory := a.directory.Load()

	raft, hasRaft := a.cfg.Raft()
	if role := a.configuredRole(id, directory, raft, hasRaft); role != Unauthorized {
		return role
	}

	// A region retires a key only for itself. If another region lists it, it is still a voter there.
	if directory.isRetiredBy(id, a.cfg.Region) && len(a.claimingRegions(id)) == 0 {
		return Unauthorized
	}

	if a.isCachedReplica(id) {
		return ReadReplica
	}
	if len(a.claimingRegions(id)) > 0 {
		return Foreign
	}
	if _, err := a.cfg.ReadReplica(id); err == nil {
		// A voter checks the heartbeats of all read replicas, also of those that are connected to other voters.
		if !a.cfg.NoRaft() {
			_ = a.refreshReplica(id) // it has just been a read replica
		}
		return ReadReplica
	}
	if a.cfg.Client(id) {
		return Client
	}
	return Unauthorized
}

// Place is the role of a peer and its region.
type Place struct {
	Role Role

	// Regions are those that claim the peer as a node: none for clients and unauthorized peers. The caller must not
	// change them.
	Regions []string
}

// Of reports whether the peer may be a node of this region.
func (p Place) Of(region string) bool { return slices.Contains(p.Regions, region) }

// Region returns the peer's region, or "". If several regions claim the peer, the document's comes first.
func (p Place) Region() string {
	if len(p.Regions) == 0 {
		return ""
	}
	return p.Regions[0]
}

// RegionOf returns the peer's region for display. Use [Place.Of] to decide about access.
func (a *Access) RegionOf(p peer.ID) string { return a.Place(p).Region() }

// Place returns the role and the regions of a peer. Only voters of other regions can have several regions; see
// [ForeignVoter].
func (a *Access) Place(p peer.ID) Place {
	place := Place{Role: a.Role(p)}
	switch place.Role {
	case ReadReplica, Voter:
		place.Regions = a.localRegions
	case Foreign:
		if directory := a.directory.Load(); directory != nil {
			place.Regions = directory.peers[p].regions
		}
		for _, region := range a.claimingRegions(p) {
			if !place.Of(region) {
				place.Regions = append(slices.Clip(place.Regions), region)
			}
		}
	}

	return place
}

// Allow returns nil if the peer may open a stream of the protocol, or keep using one. Otherwise the error wraps
// [ErrRefused] and the reason. Refusals are logged at most once a minute for each peer. [Access.Role] leaves no trace.
func (a *Access) Allow(p peer.ID, proto protocol.ID) error {
	reason := a.refusalReason(p, proto)
	if reason == nil {
		return nil
	}
	if a.refusals.shouldLog(p, time.Now()) {
		a.logRefusal(p, proto, reason)
	}
	return fmt.Errorf("%w: protocol %s from peer %v: %w", ErrRefused, abbreviate(string(proto)), p, reason)
}

func (a *Access) logRefusal(p peer.ID, proto protocol.ID, reason error) {
	attrs := []any{"peer", p, "protocol", abbreviate(string(proto)), "reason"}

	// A new node knows only the bootstrap voters until it has the ledger. The others try again.
	if errors.Is(reason, ErrUnauthorized) && a.isBehind() {
		a.cfg.Logger.Info("peer refused", append(attrs, "this node is not up to date and may not know it yet")...)
		return
	}
	a.cfg.Logger.Warn("peer refused", append(attrs, reason.Error())...)
}

func (a *Access) isBehind() bool { return a.cfg.Behind != nil && a.cfg.Behind() }

// refusalReason returns the reason why a peer may not use a protocol, or nil.
func (a *Access) refusalReason(p peer.ID, proto protocol.ID) error {
	i := slices.IndexFunc(a.rules, func(r Rule) bool { return r.Protocol == proto })
	if i < 0 {
		return ErrUnknownProtocol
	}

	role := a.Role(p)
	switch {
	case role == Foreign && (proto == ProtocolEntries || proto == ProtocolPatterns) && a.cfg.NoRaft():
		return ErrForeignRegion
	case slices.Contains(a.rules[i].From, role):
		return nil
	case proto == ProtocolStatus && a.Removed(p):
		// A voter that a recovery has left behind must learn that, and stop. The handler tells it nothing else.
		return nil
	case role == Foreign && slices.Contains(a.rules[i].From, Client) && a.cfg.Client(p):
		// Otherwise another region could lock out an agent by listing its key as a voter.
		return nil
	case a.isRetired(p):
		return ErrRetired
	case role == Unauthorized:
		return ErrUnauthorized
	case role == Client:
		return ErrClient
	case role == Foreign:
		return ErrForeignRegion
	case !slices.Contains(a.rules[i].From, Voter):
		return ErrOwnRegion
	default:
		return ErrNotVoter
	}
}

// mayBeUnknownClient reports whether a peer that was refused may be a client that this node does not know yet.
func (a *Access) mayBeUnknownClient(proto protocol.ID, refusal error) bool {
	forClients := slices.ContainsFunc(a.rules, func(r Rule) bool {
		return r.Protocol == proto && slices.Contains(r.From, Client)
	})
	return forClients && errors.Is(refusal, ErrUnauthorized) && a.isBehind()
}

// Listed returns the peer's addresses from the document, the histories and the mirrors that can be dialed. The caller
// must not change them.
func (a *Access) Listed(p peer.ID) []string {
	added := slices.Concat(a.cfg.Foreign()[p].Addresses, a.directory.Load().votersFromHistories()[p].Addresses)
	return append(slices.Clip(a.documentAddresses(p)), filterDialable(added, nil)...)
}

// documentAddresses returns the addresses from the document alone.
func (a *Access) documentAddresses(p peer.ID) []string {
	if directory := a.directory.Load(); directory != nil {
		return directory.peers[p].addresses
	}
	return nil
}

const (
	refusalLogInterval = time.Minute
	refusalLogPeersMax = 1024 // in each minute
)

// refusalLog remembers which peers' refusals were logged in the current minute.
type refusalLog struct {
	mu     sync.Mutex
	logged map[peer.ID]bool
	since  time.Time
}

func (r *refusalLog) shouldLog(p peer.ID, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	if now.Sub(r.since) >= refusalLogInterval {
		r.logged = make(map[peer.ID]bool)
		r.since = now
	}
	if r.logged[p] || len(r.logged) >= refusalLogPeersMax {
		return false
	}

	r.logged[p] = true
	return true
}

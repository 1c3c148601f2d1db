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

// The roles, in order of increasing privilege.
const (
	Unauthorized Role = iota // unknown or retired, or its access has ended
	Client                   // a registered agent or a login of this region; not a node
	Foreign                  // a voter of another region, by the federation document or by that region's ledger
	ReadReplica              // a non-voting node of this region: invited, a Raft non-voter, or only in the document
	Voter                    // a current Raft voter of this region
)

// Roles returns all roles.
func Roles() []Role { return []Role{Unauthorized, Client, Foreign, ReadReplica, Voter} }

// String returns the name used in logs, in the HTTP API and in docs/spec/network.md.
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
	Why      string // for docs/spec/network.md
}

// Rules returns the access rules. Protocols without a rule are refused. A rule applies to the side that opens the
// stream: a Raft non-voter receives RPCs but may not send any, and a voter pushes its region's keys but never serves
// them on request.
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
		{ProtocolStatus, region, "a region's nodes compare clocks, progress and checkpoints; " +
			"a voter relays the state of the other voters, and the leader's list of regions that are not signing"},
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
			"a leader delivers its checkpoint, certificate and evidence, and gets the cosignature",
		},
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
	// Client reports whether the key belongs to a registered agent or a login of this region. It is called as often as
	// Raft. If nil, there are no clients.
	Client func(p peer.ID) bool
	// Ended returns [ErrAccessRevoked] or [ErrAccessExpired] if a refused peer once had access, and otherwise nil. It
	// may be nil.
	Ended func(p peer.ID) error
	// Behind reports whether this node's ledger may be behind, so that it may not yet know a peer that has access. If
	// nil, the node is never behind.
	Behind func() bool
	// Foreign returns the voters of other regions according to this node's mirrors of their ledgers. They count in
	// addition to those in the document, which may be older. It is called as often as Raft, and a returned map must not
	// change afterward. It may be nil.
	Foreign func() map[peer.ID]ForeignVoter
	// ReadReplica looks up a read replica in the ledger, and returns when its access expires; zero means never. The
	// error is [ErrUnauthorized] if the ledger has no such read replica, and otherwise says why its access has ended.
	// It must not block. If nil, the ledger has no read replicas.
	ReadReplica func(p peer.ID) (until time.Time, err error)
	// Recovery reports whether an operator has approved the peer to read a mirror. Such a peer remains [Unauthorized],
	// but is exempt from the limits that unauthorized peers share. It must not block. It may be nil.
	Recovery func(p peer.ID) bool
	// Directory is [NewDirectory], or a version that shares directories between nodes in one process.
	Directory func(d *federation.Document) *Directory
	// NoRaft reports whether this node runs without Raft. Such a node does not learn which voters other regions have
	// removed, so it serves no entries or patterns to other regions. If nil, the node runs Raft.
	NoRaft func() bool
	// Logger logs refusals. The default is slog.Default().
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
	localRegions []string                  // only this node's region; shared by the results of Place
	directory    atomic.Pointer[Directory] // nil before the first document

	// replicaLookupMu is held from a ledger lookup until its result is in replicaCache. Acquire it before mu.
	replicaLookupMu sync.Mutex

	mu                  sync.Mutex
	replicaCache        map[peer.ID]time.Time // when each read replica expires; at most ReplicaCacheMax entries
	replicaCacheVersion uint64                // incremented when replicaCache gains or loses an entry
	nodesCache          *regionNodes          // nil before the first use

	introducedPeers lru.Cache[peer.ID, struct{}] // unauthorized peers that have been introduced; see [Known]

	voterChanges map[string]VoterChanges // by region; guarded by mu
	refusals     refusalLog
}

// NewAccess returns an Access without a document. Until [Access.SetDocument], all peers except those in the Raft
// configuration are unauthorized peers.
func NewAccess(cfg AccessConfig) *Access {
	introduced := lru.New[peer.ID, struct{}](introducedMax)
	return &Access{
		cfg:             cfg.withDefaults(),
		rules:           Rules(),
		localRegions:    []string{cfg.Region},
		replicaCache:    make(map[peer.ID]time.Time),
		introducedPeers: introduced,
	}
}

// Region returns this node's region.
func (a *Access) Region() string { return a.cfg.Region }

// SetDocument replaces the federation document, which lists the regions and their initial voters, and which the caller
// must not change afterward.
func (a *Access) SetDocument(d *federation.Document) error {
	if _, ok := d.Region(a.cfg.Region); !ok {
		return fmt.Errorf("access: federation document %q version %d has no region %q", d.Name, d.Version, a.cfg.Region)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.directory.Store(a.buildDirectory(d))
	return nil
}

// Document returns the current federation document, or nil.
func (a *Access) Document() *federation.Document {
	if directory := a.directory.Load(); directory != nil {
		return directory.document
	}
	return nil
}

// Role returns the current role of a peer. The Raft configuration takes precedence. Next is the federation document,
// without the voters that their region has since retired. The other sources follow: the verified changes of each
// region's voters, this node's copies of other regions' ledgers, and this region's ledger.
func (a *Access) Role(id peer.ID) Role {
	directory := a.directory.Load()

	raft, hasRaft := a.cfg.Raft()
	if role := a.configuredRole(id, directory, raft, hasRaft); role != Unauthorized {
		return role
	}

	// A key that this region has retired, by removing it from its voters, must not come back as a read replica or
	// client below. But if another region lists it, it is still a voter there.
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
		// A voter caches the result, because it checks the heartbeats of all read replicas, including those that are
		// connected to other voters.
		if !a.cfg.NoRaft() {
			_ = a.refreshReplica(id) // the same lookup has just succeeded
		}
		return ReadReplica
	}
	if a.cfg.Client(id) {
		return Client
	}
	return Unauthorized
}

// Place is the role of a peer, together with the regions that it belongs to.
type Place struct {
	Role Role

	// Regions lists the regions that claim the peer as one of their nodes. It is empty for clients and unauthorized
	// peers. The caller must not modify it.
	Regions []string
}

// IsInRegion reports whether region claims the peer as one of its nodes.
func (p Place) IsInRegion(region string) bool { return slices.Contains(p.Regions, region) }

// Region returns the peer's region, or "". If several regions claim the peer, it prefers the one in the document.
func (p Place) Region() string {
	if len(p.Regions) == 0 {
		return ""
	}
	return p.Regions[0]
}

// RegionOf returns the peer's region for display. Use [Place.IsInRegion] for access decisions.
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
			// The region in the federation document comes first, and then any that have added the peer since.
			place.Regions = directory.peers[p].regions
		}
		for _, region := range a.claimingRegions(p) {
			if !place.IsInRegion(region) {
				// Clip forces a copy, because the slice may belong to the directory.
				place.Regions = append(slices.Clip(place.Regions), region)
			}
		}
	}

	return place
}

// Allow returns nil if the peer may open a stream of the protocol, or keep using one. Otherwise the error wraps
// [ErrRefused] and the reason. Refusals are logged at most once a minute for each peer. To check a peer without
// logging, use [Access.Role].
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

	// Don't warn while this node's ledger is behind: a new node knows only the initial voters, and so refuses
	// legitimate peers. They will retry.
	if errors.Is(reason, ErrUnauthorized) && a.isBehind() {
		a.cfg.Logger.Info("peer refused", append(attrs, "this node is not up to date and may not know it yet")...)
		return
	}
	a.cfg.Logger.Warn("peer refused", append(attrs, reason.Error())...)
}

func (a *Access) isBehind() bool { return a.cfg.Behind != nil && a.cfg.Behind() }

// refusalReason returns why a peer may not use a protocol, or nil if it may.
func (a *Access) refusalReason(p peer.ID, proto protocol.ID) error {
	i := slices.IndexFunc(a.rules, func(r Rule) bool { return r.Protocol == proto })
	if i < 0 {
		return ErrUnknownProtocol
	}

	role := a.Role(p)
	switch {
	case role == Foreign && (proto == ProtocolEntries || proto == ProtocolPatterns) && a.cfg.NoRaft():
		// A node without Raft does not learn which voters other regions have removed, so it could serve a removed one.
		return ErrForeignRegion
	case slices.Contains(a.rules[i].From, role):
		return nil
	case proto == ProtocolStatus && a.IsRemoved(p):
		// A voter that was removed by a recovery must find that out, so that it stops. The status handler tells it
		// nothing else.
		return nil
	case role == Foreign && slices.Contains(a.rules[i].From, Client) && a.cfg.Client(p):
		// A client keeps its rights. Otherwise another region could lock it out by listing its key as a voter.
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

// mayBeUnknownClient reports whether a refused peer may be a legitimate client whose registration has not reached this
// node's ledger yet.
func (a *Access) mayBeUnknownClient(proto protocol.ID, refusal error) bool {
	forClients := slices.ContainsFunc(a.rules, func(r Rule) bool {
		return r.Protocol == proto && slices.Contains(r.From, Client)
	})
	return forClients && errors.Is(refusal, ErrUnauthorized) && a.isBehind()
}

// ListedAddresses returns the peer's dialable addresses from the federation document, from the verified changes of each
// region's voters, and from this node's copies of other regions' ledgers. The caller must not modify the result.
func (a *Access) ListedAddresses(p peer.ID) []string {
	added := slices.Concat(a.cfg.Foreign()[p].Addresses, a.directory.Load().votersFromHistories()[p].Addresses)
	return append(slices.Clip(a.documentAddresses(p)), filterDialable(added, nil)...)
}

// documentAddresses returns the peer's addresses in the federation document.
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

// shouldLog reports whether this is the peer's first refusal in the current minute, and records it. After
// refusalLogPeersMax peers, it returns false for the rest of the minute.
func (r *refusalLog) shouldLog(p peer.ID, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	if now.Sub(r.since) >= refusalLogInterval {
		r.logged = make(map[peer.ID]bool)
		r.since = now
	}

	// Anybody can create keys, so the number of peers must be bounded too.
	if r.logged[p] || len(r.logged) >= refusalLogPeersMax {
		return false
	}

	r.logged[p] = true
	return true
}

package wire

import (
	"slices"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
)

// Roles of a node.
const (
	RoleVoter       = "voter"
	RoleReadReplica = "member"
)

// Status is a node's own view of itself and its region. It may be out of date.
type Status struct {
	Program      string         `json:"program"` // version of the program
	Federation   string         `json:"federation"`
	Region       string         `json:"region"`
	Node         string         `json:"node"`
	NodeKey      string         `json:"node_key"`
	PeerID       string         `json:"peer_id"`
	Role         string         `json:"role"`
	Addresses    []string       `json:"addresses"` // multiaddrs with /p2p
	HTTP         string         `json:"http,omitempty"`
	Ready        bool           `json:"ready"`
	Reason       string         `json:"reason,omitempty"`      // why it is not ready
	ReasonCode   string         `json:"reason_code,omitempty"` // the same for programs, such as `no-leader`
	Removed      bool           `json:"removed,omitempty"`     // operators removed it from the voters
	Started      string         `json:"started"`               // RFC 3339
	Document     DocumentStatus `json:"document"`
	Raft         RaftStatus     `json:"raft"`
	Voters       []VoterStatus  `json:"voters"`
	Ledger       LedgerStatus   `json:"ledger"`
	OpenBreakers []string       `json:"open_breakers,omitempty"` // at most 100 agents whose circuit breaker is open

	// Findings lists what needs attention, the most severe first.
	Findings []Finding `json:"findings,omitempty"`

	// Nodes lists all voters of the region by name, and then at most 100 read replicas. It includes this node.
	Nodes        []NodeStatus `json:"nodes,omitempty"`
	NodesOmitted int          `json:"nodes_omitted,omitempty"` // number of further read replicas

	// why a ready node could not confirm with a majority of the voters that it has all committed entries
	Unconfirmed string `json:"unconfirmed,omitempty"`

	// Gaps lists at most 100 machines whose records have been missing for more than ten minutes and less than a day.
	Gaps []outcome.Numbering `json:"gaps,omitempty"`

	Regions []RegionStatus `json:"regions,omitempty"` // other regions, on a voter
	Disk    *DiskStatus    `json:"disk,omitempty"`    // nil until the node has measured it
	Twins   []TwinStatus   `json:"twins,omitempty"`   // what ran twice in the last ten minutes

	// how far this node's clock is ahead of the median of the voters' clocks
	ClockMillis int64 `json:"clock_ms,omitempty"`
	// the node could not apply its configuration at the last SIGHUP; its log says why
	ReloadFailed bool `json:"reload_failed,omitempty"`
	// the node could not open its call index, so it cannot list or search calls
	IndexFailed bool `json:"index_failed,omitempty"`
	// the last request to the embedding endpoint failed, so memories are found by their words alone
	WordsOnly bool     `json:"words_only,omitempty"`
	Expiries  []Expiry `json:"expiries,omitempty"`
	// digest of the removals of voters, which an invitation pins; missing if there were none
	VoterHistory string `json:"voter_history,omitempty"`

	StateVersion outcome.StateVersionStatus `json:"state_version"`
	Retention    RetentionStatus            `json:"retention"`
	SetAside     []SetAside                 `json:"set_aside,omitempty"`

	Attestation AttestationStatus `json:"attestation"`
	Local       *LocalEvent       `json:"local,omitempty"`  // nil in a federation of one region
	Parent      *ParentStatus     `json:"parent,omitempty"` // nil unless this node has the option --parent

	// Recovery is missing unless the region was recovered, and is not both reopened and readmitted yet.
	Recovery *RecoveryStatus `json:"recovery,omitempty"`
	// Readmissions lists the other regions that have asked this node for their readmission.
	Readmissions []string `json:"readmissions,omitempty"`
}

// RecoveryStatus says what remains to be done after a recovery of the region.
type RecoveryStatus struct {
	Generation       string `json:"generation"`        // which region.reopen must name
	OperatorsOnly    bool   `json:"operators_only"`    // the region serves nobody else until region.reopen
	NeedsReadmission bool   `json:"needs_readmission"` // the other regions have not adopted its new keys yet

	// RequestExpires is missing unless this node sends the readmission request.
	RequestExpires outcome.Time      `json:"request_expires,omitempty"`
	Deliveries     []RequestDelivery `json:"deliveries,omitempty"`
}

// RequestDelivery is the result of the last attempt to send a readmission request to another region.
type RequestDelivery struct {
	Region string `json:"region"`
	Error  string `json:"error,omitempty"` // why none of its voters has the request
}

// IsCurrent reports whether the node is known to have everything that its region has committed. If not, what is missing
// on this node may still exist.
func (s *Status) IsCurrent() bool { return s.Ready && s.Unconfirmed == "" }

// ListedReadReplicasMax limits the read replicas in [Status.Nodes]. Those that are up are left out first.
const ListedReadReplicasMax = 100

// Values of [NodeStatus.State].
const (
	NodeUp      = "up"
	NodeDown    = "down"    // it does not respond, or its heartbeats have stopped
	NodeUnknown = "unknown" // the responding node has no recent information about it
)

// NodeStatus is a voter or a read replica of the responding node's region.
type NodeStatus struct {
	Name        string `json:"name"`
	Fingerprint string `json:"fingerprint"` // of its node key
	NodeKey     string `json:"node_key"`
	Role        string `json:"role"`  // voter or member; nonvoter or awaited for a future voter
	State       string `json:"state"` // up, down or unknown
	Leader      bool   `json:"leader,omitempty"`
	Entries     int64  `json:"entries,omitempty"` // in its ledger, as it claims; 0: unknown
	Version     string `json:"version,omitempty"` // of its program, as it claims

	// by its last heartbeat, a read replica's ledger is more than a minute behind the region's, or longer than that
	OutOfSync bool `json:"out_of_sync,omitempty"`
}

// Values of [Expiry.What].
const (
	ExpiresCertificate = "certificate" // for HTTPS
	ExpiresInvitation  = "invitation"  // of a read replica
)

// Limits beyond which a [Status] has a finding.
const (
	ClockSkewMax = time.Second // between nodes; a leader whose clock is 2 s off gives up leadership
	MirrorLagMax = time.Minute // of a mirror behind its region

	AttestationDelayMax = 5 * time.Second // age of the oldest unattested checkpoint
)

// ExpiryWarningPeriod is how long before an [Expiry] a node begins to warn.
const ExpiryWarningPeriod = 14 * 24 * time.Hour

// Expiry says when something that a node needs ends.
type Expiry struct {
	What string `json:"what"`
	At   string `json:"at"` // RFC 3339
}

// Kinds of a [TwinStatus].
const (
	TwinNode = "node" // two processes have one node key; the first one started earlier
	// TwinRegion means that two generations of the region take proofs.
	// The first address is that of the responding node.
	TwinRegion = "region"
)

// TwinStatus names a node or a region that runs twice.
type TwinStatus struct {
	Kind   string `json:"kind"`
	Name   string `json:"name"`  // of the node, or its peer ID; for a region, a voter of the other generation
	First  string `json:"first"` // multiaddr
	Second string `json:"second"`
	Seen   string `json:"seen"` // when both last ran; RFC 3339
}

// DiskStatus is the use of a node's disk.
type DiskStatus struct {
	FreeBytes int64  `json:"free_bytes"`
	FreeFiles uint64 `json:"free_files"` // inodes; 2⁶³-1 if the file system has no limit
	MinBytes  int64  `json:"min_bytes"`  // with less free space, a leader accepts no proofs; negative: no limit
	Low       bool   `json:"low"`        // there is less than min_bytes

	UsedBytes int64 `json:"used_bytes,omitempty"` // by the node's home
	// GrowthBytes is the growth of the home in a day. It is missing until the node has measured for ten minutes.
	GrowthBytes *int64 `json:"growth_bytes,omitempty"`
	// SteadyBytes estimates the size at which pruning will hold the home. It is missing once pruning has begun.
	SteadyBytes int64 `json:"steady_bytes,omitempty"`
	// FullOn is the day (UTC, YYYY-MM-DD) on which only min_bytes will be free, if that is within a hundred years.
	FullOn string `json:"full_on,omitempty"`
}

// WarnBytes returns the free space below which a disk counts as filling up.
func (d *DiskStatus) WarnBytes() int64 { return 4 * d.MinBytes }

// What pruning can wait for; see [RetentionStatus].
const (
	WaitsForHorizon  = "horizon"  // the region's clock was ahead
	WaitsForSnapshot = "snapshot" // the node has no newer certified snapshot
	WaitsForArchive  = "archive"  // the backup is behind, damaged or missing
	WaitsForExport   = "export"   // the receiver of logs lacks old calls
	WaitsForParent   = "parent"   // old entries are not anchored
	WaitsForStore    = "store"    // reading or deleting failed
)

// RetentionStatus says how long a node keeps entries, and what holds up their deletion.
type RetentionStatus struct {
	KeepDays int    `json:"keep_days,omitempty"` // days with proofs; 0: the node deletes nothing
	Archive  string `json:"archive,omitempty"`   // directory on the node's machine, or "none"
	// horizon, snapshot, archive, export, parent or store
	WaitsFor string `json:"waits_for,omitempty"`
	Reason   string `json:"reason,omitempty"`    // the same, for people
	LateDays int    `json:"late_days,omitempty"` // days with proofs that should have been deleted

	// ArchiveFirst is the first entry in the archive. It is not 0 if the archive began at a snapshot.
	ArchiveFirst int64 `json:"archive_first,omitempty"`
}

// NoArchive is the [RetentionStatus.Archive] of a node that prunes without one.
const NoArchive = "none"

// SetAside sums up the copies of a region's ledger that a node no longer follows, and has not deleted yet.
type SetAside struct {
	Region string `json:"region"`
	Stores int    `json:"stores"` // directories in set-aside, in the node's data directory
	Bytes  int64  `json:"bytes"`  // they count against that region's disk quota
}

// DocumentStatus names the active federation document.
type DocumentStatus struct {
	Version int64  `json:"version"`
	Digest  string `json:"digest"`

	PolicyHash string `json:"policy_hash"` // of the document's constitution

	// EndedBy is the document version in which the other regions removed or replaced this region, as far as this node
	// knows.
	EndedBy int64 `json:"ended_by,omitempty"`
}

// RaftStatus is the node's Raft status.
type RaftStatus struct {
	State        string `json:"state"` // leader, follower, candidate or shutdown; empty on a read replica
	Term         uint64 `json:"term"`
	Leader       string `json:"leader,omitempty"` // node key of the leader, "" if there is none
	LastIndex    uint64 `json:"last_index"`
	CommitIndex  uint64 `json:"commit_index"`
	AppliedIndex uint64 `json:"applied_index"`
	Receiving    string `json:"receiving,omitempty"` // progress of a snapshot that the node receives
}

// SuffrageAwaited is the suffrage of a node that an operator made a voter but that has not joined Raft yet.
const SuffrageAwaited = "awaited"

// VoterStatus is a server in the region's Raft configuration, or a node that will become one.
type VoterStatus struct {
	Name      string   `json:"name"`
	NodeKey   string   `json:"node_key"`
	PeerID    string   `json:"peer_id,omitempty"`
	Suffrage  string   `json:"suffrage"` // voter, nonvoter (while it catches up) or awaited
	Leader    bool     `json:"leader"`
	Addresses []string `json:"addresses"`
	Detail    string   `json:"detail,omitempty"` // why a change of its vote is not complete; only the leader knows

	// A voter also has the last status of the other voters.
	Silent      bool   `json:"silent,omitempty"`     // it does not respond
	ClockMillis int64  `json:"clock_ms,omitempty"`   // how far its clock is ahead of this node's
	Term        uint64 `json:"term,omitempty"`       // its Raft term
	Entries     int64  `json:"entries,omitempty"`    // entries in its ledger; 0: unknown
	FreeBytes   int64  `json:"free_bytes,omitempty"` // free space on its disk; 0: unknown

	WriteMillis int64 `json:"write_ms,omitempty"` // median of its last writes to Raft's log; also for this node
	// age of the oldest entry that this node has and the voter lacks; 0 if it lacks none
	BehindMillis int64 `json:"behind_ms,omitempty"`
	// its options --keep and --archive; also for this node; "": unknown
	Retention string `json:"retention,omitempty"`
}

// LedgerStatus describes the node's copy of the region's ledger.
type LedgerStatus struct {
	Size    int64        `json:"size"`
	Root    string       `json:"root"`
	LogTime outcome.Time `json:"log_time,omitempty"` // of the last entry, RFC 3339
	Seal    *SealStatus  `json:"seal,omitempty"`     // the latest

	First   int64 `json:"first,omitempty"`   // index of the first entry that this node has not pruned
	Horizon int64 `json:"horizon,omitempty"` // index of the first entry that execution may still read
	// After clocks were far ahead, the horizon may stand still, or correct proofs may be refused, until these times.
	HorizonWaitsUntil outcome.Time `json:"horizon_waits_until,omitempty"`
	RefusesUntil      outcome.Time `json:"refuses_until,omitempty"`

	// AheadMillis is how far log time is ahead of the region's clock now, because that clock was once ahead.
	AheadMillis int64        `json:"ahead_ms,omitempty"`
	AheadUntil  outcome.Time `json:"ahead_until,omitempty"` // when the clock will have caught up
}

// SealStatus describes a seal.
type SealStatus struct {
	Number int64        `json:"number"`
	Size   int64        `json:"size"`
	Root   string       `json:"root"`
	State  string       `json:"state"`
	Time   outcome.Time `json:"time"`
}

// AttestationStatus says how much of the region's ledger is attested.
type AttestationStatus struct {
	Attested int64        `json:"attested"`       // number of entries that the latest certificate covers
	Root     string       `json:"root,omitempty"` // root over these entries
	Time     outcome.Time `json:"time,omitempty"` // log time in the certificate, RFC 3339
	Waiting  int64        `json:"waiting"`        // number of seals without a certificate
	Needed   int          `json:"needed"`         // number of cosignatures from other regions that a certificate needs
	// WaitingMillis is the age of the oldest checkpoint without a certificate, or 0 if there is none.
	WaitingMillis int64 `json:"waiting_ms,omitempty"`
	// Unsigned says why this node cannot sign for its region. While such a node leads, the region gets no new
	// certificates.
	Unsigned string `json:"unsigned,omitempty"`
	// Missing lists the regions that have not cosigned the oldest waiting checkpoint. Only voters have it.
	Missing []string `json:"missing,omitempty"`
	// Evidence is true if this region is proven to have lied. The other regions do not vote for it then.
	Evidence bool `json:"evidence,omitempty"`
}

// IsLate reports whether a checkpoint has waited too long for its certificate.
func (a *AttestationStatus) IsLate() bool {
	return a.WaitingMillis >= AttestationDelayMax.Milliseconds()
}

// RefusalNotExtending is the [RegionStatus.Refusal] of a ledger that contradicts this region's lock.
const RefusalNotExtending = "not-extending"

// RegionStatus describes a voter's mirror of another region's ledger, and the votes between the two regions.
type RegionStatus struct {
	Region     string      `json:"region"`
	Following  bool        `json:"following"`
	Size       int64       `json:"size"`        // number of entries executed
	LagEntries int64       `json:"lag_entries"` // how many entries the other region was ahead at its last message
	LagMillis  int64       `json:"lag_ms"`      // the same in log time
	AgeMillis  int64       `json:"age_ms"`      // the mirror had all committed entries at most this long ago
	Seal       *SealStatus `json:"seal,omitempty"`
	// RFC 3339; the next entry's time is too far ahead of this node's clock until then
	EarlyUntil string `json:"early_until,omitempty"`
	// last entry or seal from one of its nodes that failed re-execution
	Refused string `json:"refused,omitempty"`
	// entry or seal from most of its nodes that failed re-execution
	Blamed  string `json:"blamed,omitempty"`
	Rebuilt int    `json:"rebuilt,omitempty"` // how often the mirror was discarded since the node started
	Reason  string `json:"reason,omitempty"`  // why the mirror does not follow the region
	// the region does not accept this node as a voter of the federation
	Denied bool `json:"denied,omitempty"`

	Voted     int64  `json:"voted"`               // number of its entries that this region voted for
	Attested  int64  `json:"attested"`            // number of its entries that its latest known certificate covers
	Waiting   int    `json:"waiting,omitempty"`   // number of its checkpoints that wait for this region's vote
	Missing   int    `json:"missing,omitempty"`   // number of this region's seals that it has not cosigned
	Pending   bool   `json:"pending,omitempty"`   // it gets no votes until this region has taken over the locks on it
	Refuses   string `json:"refuses,omitempty"`   // why it refuses to cosign this region's checkpoints
	Refusal   string `json:"refusal,omitempty"`   // why this region refuses to cosign its checkpoints
	Diverged  string `json:"diverged,omitempty"`  // why executing its ledger gave another result
	Evidence  bool   `json:"evidence,omitempty"`  // it signed two statements that cannot both be true
	Heard     string `json:"heard,omitempty"`     // time of its last message, RFC 3339
	Connected int    `json:"connected,omitempty"` // number of its nodes that this node is connected to
	Silent    bool   `json:"silent,omitempty"`    // it is not connected, and has sent nothing recently
	Unheard   bool   `json:"unheard,omitempty"`   // the same, but this node has only just started

	// SIZE:ROOT of its latest certificate that this node knows
	Certificate string `json:"certificate,omitempty"`
	// version of the federation document that this certificate names
	CertificateVersion int64 `json:"certificate_version,omitempty"`
	// SIZE:ROOT of this region's lock on it, which every further vote must extend; only voters know it
	Lock string `json:"lock,omitempty"`
	// this region cannot compare its ledger with the lock, or cannot verify its state; that may need a confirmation
	Unproven bool `json:"unproven,omitempty"`
	// SIZE:ROOT:STATE of the state from a snapshot for which too few regions vouch
	Unverified string `json:"unverified,omitempty"`
	// this region has prepared to readmit it, and casts no votes for it until the next federation document
	Frozen bool `json:"frozen,omitempty"`
	// its mirror shows that it was recovered, and is not readmitted yet
	Recovered bool `json:"recovered,omitempty"`
}

// IsActive reports whether a region is running, and nothing shows that it needs new keys. The readmission of such a
// region would take it away from its present voters.
func (s *Status) IsActive(region string) bool {
	if region == s.Region {
		return !s.needsKeys()
	}
	return slices.ContainsFunc(s.Regions, func(r RegionStatus) bool {
		inContact := !r.Silent && !r.Unheard && !r.Denied

		// A voter that was recovered from an older disk keeps its node key, but does not continue the mirror.
		contradictsMirror := r.Blamed != "" || r.Diverged != ""
		return r.Region == region && inContact && !contradictsMirror && !r.needsKeys()
	})
}

// CannotVote returns the regions that cannot vote on a federation document until they are readmitted, sorted.
func (s *Status) CannotVote() (names []string) {
	if s.needsKeys() {
		names = append(names, s.Region)
	}
	for i := range s.Regions {
		// A request alone shows nothing, because a thief can send one while the region works.
		r := &s.Regions[i]
		works := r.Following && !r.Silent
		isLost := slices.Contains(s.Readmissions, r.Region) && !works
		if isLost || r.needsKeys() {
			names = append(names, r.Region)
		}
	}

	slices.Sort(names)
	return names
}

func (s *Status) needsKeys() bool {
	return s.Attestation.Evidence || (s.Recovery != nil && s.Recovery.NeedsReadmission)
}

func (r *RegionStatus) needsKeys() bool { return r.Evidence || r.Recovered }

// MissingRegions returns the other regions that are known not to sign this region's checkpoints now.
func (s *Status) MissingRegions() (names []string) {
	isolated := s.Local != nil && s.Local.Local
	for i := range s.Regions {
		r := &s.Regions[i]
		cannotSign := isolated || r.Silent || r.Evidence
		refuses := r.Denied || r.Refuses != ""
		isLate := s.Attestation.IsLate() && slices.Contains(s.Attestation.Missing, r.Region)
		if cannotSign || refuses || isLate {
			names = append(names, r.Region)
		}
	}
	return names
}

// Signing returns the number of regions that sign this region's checkpoints now, this one included. If exact is false,
// the node cannot tell, and the number is an upper bound.
func (s *Status) Signing() (count int, exact bool) {
	// Nobody cosigns for a region that is in evidence, or has left the federation.
	if s.Attestation.Evidence || s.Document.EndedBy > 0 {
		return 0, true
	}

	missing := s.MissingRegions()
	count = 1 + len(s.Regions) - len(missing)

	// A late checkpoint lacks a quorum, even if this node does not see whose votes are missing.
	if s.Attestation.IsLate() && count > s.Attestation.Needed {
		return s.Attestation.Needed, false
	}

	unheard := slices.ContainsFunc(s.Regions, func(r RegionStatus) bool {
		return r.Unheard && !slices.Contains(missing, r.Region)
	})
	return count, s.IsCurrent() && !unheard && s.Attestation.Unsigned == ""
}

// Reachability has the results of new connections between a node and the other voters of its region.
type Reachability struct {
	Voters []VoterReachability `json:"voters"` // without the responding node
}

// VoterReachability has the results for one voter.
type VoterReachability struct {
	Name   string      `json:"name"`
	PeerID string      `json:"peer_id"`
	To     ProbeResult `json:"to"`   // from the responding node to the voter
	From   ProbeResult `json:"from"` // from the voter to the responding node
}

// ProbeResult is the address that worked, or the reason why none did.
type ProbeResult struct {
	Address string `json:"address,omitempty"`
	Fault   string `json:"fault,omitempty"`
	// the cause of the fault, if it is known: no-address, port-closed, wrong-peer, not-asked or denied
	Cause string `json:"cause,omitempty"`
}

// Values of [ProbeResult.Cause].
const (
	ProbeNoAddress  = "no-address"  // no address of the other node is known
	ProbePortClosed = "port-closed" // its machine responds, but nothing listens
	ProbeWrongPeer  = "wrong-peer"  // another node listens
	ProbeNotAsked   = "not-asked"   // the voter has not tried to connect, because the request to it failed
	ProbeDenied     = "denied"      // the same, because the voter does not accept this node's key
)

// Peer is a node that the responding node knows.
type Peer struct {
	PeerID    string   `json:"peer_id"`
	NodeKey   string   `json:"node_key,omitempty"`
	Name      string   `json:"name,omitempty"` // a read replica names itself, to the voters of its region
	Region    string   `json:"region,omitempty"`
	Role      string   `json:"role,omitempty"`
	Connected bool     `json:"connected"`
	Addresses []string `json:"addresses"` // multiaddrs with /p2p/ID
	RTTMillis float64  `json:"rtt_ms,omitempty"`

	// alive, suspect, left or unknown, from its heartbeats or its region's digest
	State       string   `json:"state,omitempty"`
	Seen        string   `json:"seen,omitempty"`     // time of that message, RFC 3339
	Version     string   `json:"version,omitempty"`  // version of its program, as it claims
	Entries     uint64   `json:"entries,omitempty"`  // entries in its ledger, as it claims
	ClockMillis *int64   `json:"clock_ms,omitempty"` // how far its clock is ahead of this node's, by its last heartbeat
	Score       float64  `json:"score"`              // gossip score; negative if the node misbehaved
	Muted       bool     `json:"muted,omitempty"`
	Probation   bool     `json:"probation,omitempty"`
	Why         []string `json:"why,omitempty"` // reasons for the score, worst first
}

// RegionPeers counts a region's nodes by their liveness.
type RegionPeers struct {
	Region  string `json:"region"`
	Alive   int    `json:"alive"`
	Suspect int    `json:"suspect"`
	Left    int    `json:"left"`
	Seen    string `json:"seen,omitempty"` // time of the region's last digest, RFC 3339; "" for the own region
}

// Peers is the list of peers, sorted by region, name and peer id.
type Peers struct {
	Peers   []Peer        `json:"peers"`
	Regions []RegionPeers `json:"regions"`
}

// Network is what a node knows about the federation and about the last hour of its region.
type Network struct {
	Regions []NetworkRegion `json:"regions"` // all, in the order of the federation document
	// the other nodes of this region, without addresses
	Nodes          []Peer   `json:"nodes"`
	Samples        []Sample `json:"samples"`                   // oldest first
	Commit         Latency  `json:"commit"`                    // of all samples
	Certificate    Latency  `json:"certificate"`               // the same
	OpenMembership bool     `json:"open_membership,omitempty"` // nodes on this machine may join without a token
}

// NetworkRegion describes a region by its last digest and its latest certificate.
type NetworkRegion struct {
	Region string `json:"region"`
	// name or peer ID of the sender of its digest; "": this node has no recent one
	Leader      string  `json:"leader,omitempty"`
	Voters      int     `json:"voters"`
	VotersAlive int     `json:"voters_alive"`
	Alive       int     `json:"alive"`            // voters and read replicas
	RTTMillis   float64 `json:"rtt_ms,omitempty"` // to the nearest of its connected nodes
	// number of entries that the certificate covers; 0: there is none
	Attested  int64        `json:"attested"`
	Time      outcome.Time `json:"time,omitempty"` // log time in the certificate, RFC 3339
	Cosigners []string     `json:"cosigners"`      // other regions that signed the certificate
}

// Sample is what a node measured since the sample before.
type Sample struct {
	Time        outcome.Time `json:"time"`
	Entries     int64        `json:"entries"`        // in the ledger
	Rate        float64      `json:"rate"`           // new entries a second
	Signing     int          `json:"signing"`        // regions that can sign
	Commit      Latency      `json:"commit"`         // from the proposal of a Raft entry to its result, on the leader
	Certificate Latency      `json:"certificate"`    // from the voters' agreement on a seal to its certificate
	Gini        *float64     `json:"gini,omitempty"` // of the region's market, if it has one
}

// Latency is estimated from the buckets of a histogram. It is empty if nothing was measured, and on a read replica.
type Latency struct {
	MedianMillis float64 `json:"median_ms,omitempty"`
	P99Millis    float64 `json:"p99_ms,omitempty"`
}

// Evidence proves that a region signed two checkpoints that contradict each other. `bizra verify` checks it.
type Evidence struct {
	Region   string `json:"region"`
	Evidence []byte `json:"evidence"` // in the encoding of the protocol
}

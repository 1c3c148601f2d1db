package wire

import (
	"slices"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
)

// Roles of a node.
const (
	RoleVoter       = "voter"
	RoleReadReplica = "read-replica"
)

// Status is a node's own view of itself and its region. It may be out of date.
type Status struct {
	Program          string         `json:"program"` // version of the binary
	Federation       string         `json:"federation"`
	Region           string         `json:"region"`
	Node             string         `json:"node"`
	NodeKey          string         `json:"node_key"`
	PeerID           string         `json:"peer_id"`
	Role             string         `json:"role"`
	Addresses        []string       `json:"addresses"` // multiaddrs with /p2p
	HTTP             string         `json:"http,omitempty"`
	Ready            bool           `json:"ready"`
	Reason           string         `json:"reason,omitempty"`      // why it is not ready
	ReasonCode       string         `json:"reason_code,omitempty"` // machine-readable reason, such as `no-leader`
	Removed          bool           `json:"removed,omitempty"`     // operators removed it from the voters
	Started          string         `json:"started"`               // RFC 3339
	Document         DocumentStatus `json:"document"`
	Raft             RaftStatus     `json:"raft"`
	Voters           []VoterStatus  `json:"voters"`
	Ledger           LedgerStatus   `json:"ledger"`
	OpenBreakers     []string       `json:"open_breakers,omitempty"`     // at most 100 agents with an open breaker
	FrequentlyDenied []string       `json:"frequently_denied,omitempty"` // at most 100 such agents with instances

	// Findings lists the issues that need attention, most severe first.
	Findings []Finding `json:"findings,omitempty"`

	// Nodes lists all voters of the region by name, and then at most 100 read replicas. It includes this node.
	Nodes        []NodeStatus `json:"nodes,omitempty"`
	NodesOmitted int          `json:"nodes_omitted,omitempty"` // number of read replicas not listed

	// Unconfirmed explains why a ready node could not confirm with a majority of voters that it has all committed
	// entries.
	Unconfirmed string `json:"unconfirmed,omitempty"`

	// Gaps lists at most 100 machines whose records have been missing for more than ten minutes and less than a day.
	Gaps []outcome.Numbering `json:"gaps,omitempty"`

	Regions    []RegionStatus    `json:"regions,omitempty"`    // other regions; set only on voters
	Disk       *DiskStatus       `json:"disk,omitempty"`       // nil until the node has measured it
	Duplicates []DuplicateStatus `json:"duplicates,omitempty"` // duplicates seen in the last ten minutes

	// ClockMillis is how far this node's clock is ahead of the median voter clock, in milliseconds.
	ClockMillis int64 `json:"clock_ms,omitempty"`
	// ReloadFailed reports that the node failed to apply its configuration on the last SIGHUP. See the node's log for
	// the cause.
	ReloadFailed bool `json:"reload_failed,omitempty"`
	// IndexFailed reports that the node failed to open its call index and cannot list or search calls.
	IndexFailed bool `json:"index_failed,omitempty"`
	// PortPressure is set if the peer port has refused many connections or streams in the last minute. It is the IPv4
	// address, IPv6 /56 or "loopback" with the most connections, streams and recent refusals.
	PortPressure string `json:"port_pressure,omitempty"`
	// KeywordSearchOnly reports that the last request to the embedding endpoint failed, so memory search uses keywords
	// only.
	KeywordSearchOnly bool     `json:"keyword_search_only,omitempty"`
	Expiries          []Expiry `json:"expiries,omitempty"`
	// VoterHistory is the digest of all voter removals, which invitations pin. It is omitted if no voter has been
	// removed.
	VoterHistory string `json:"voter_history,omitempty"`

	StateVersion outcome.StateVersionStatus `json:"state_version"`
	LimitKey     *LimitKeyStatus            `json:"limit_key,omitempty"` // nil if this month has none
	Retention    RetentionStatus            `json:"retention"`
	SetAside     []SetAside                 `json:"set_aside,omitempty"`

	Attestation AttestationStatus `json:"attestation"`
	Local       *LocalEvent       `json:"local,omitempty"`  // nil in a single-region federation
	Parent      *ParentStatus     `json:"parent,omitempty"` // nil unless the node runs with --parent

	// Recovery is set after the region is recovered, until it has been both reopened and readmitted.
	Recovery *RecoveryStatus `json:"recovery,omitempty"`
	// Readmissions lists the other regions that have sent this node a readmission request.
	Readmissions []string `json:"readmissions,omitempty"`
}

// LimitKeyStatus describes the month's secret, with which the leader counts each value of an argument.
type LimitKeyStatus struct {
	Digest string `json:"digest"`         // SHA-256 of its attachment
	Lost   bool   `json:"lost,omitempty"` // this voter lacks the attachment
}

// RecoveryStatus describes the steps that remain after a region is recovered.
type RecoveryStatus struct {
	Generation       string `json:"generation"`        // generation to specify in region.reopen
	OperatorsOnly    bool   `json:"operators_only"`    // only operators are served until region.reopen
	NeedsReadmission bool   `json:"needs_readmission"` // the other regions have not adopted its new keys yet

	// RequestExpires is set only while this node is sending the readmission request.
	RequestExpires outcome.Time      `json:"request_expires,omitempty"`
	Deliveries     []RequestDelivery `json:"deliveries,omitempty"`
}

// RequestDelivery is the result of the last attempt to send a readmission request to another region.
type RequestDelivery struct {
	Region string `json:"region"`
	Error  string `json:"error,omitempty"` // why none of the region's voters received the request
}

// IsCurrent reports whether the node is known to have all of its region's committed entries. If it returns false, data
// that is missing on this node may exist elsewhere.
func (s *Status) IsCurrent() bool { return s.Ready && s.Unconfirmed == "" }

// ListedReadReplicasMax is the maximum number of read replicas in [Status.Nodes]. Replicas that are up are omitted
// first.
const ListedReadReplicasMax = 100

// Values of [NodeStatus.State].
const (
	NodeUp      = "up"
	NodeDown    = "down"    // the node is not responding or has stopped sending heartbeats
	NodeUnknown = "unknown" // the responding node has no recent information about it
)

// NodeStatus is a voter or a read replica of the responding node's region.
type NodeStatus struct {
	Name        string `json:"name"`
	Fingerprint string `json:"fingerprint"` // fingerprint of the node key
	NodeKey     string `json:"node_key"`
	Role        string `json:"role"`  // voter or read-replica; nonvoter or awaited for a future voter
	State       string `json:"state"` // up, down or unknown
	Leader      bool   `json:"leader,omitempty"`
	Entries     int64  `json:"entries,omitempty"` // self-reported ledger size; 0 if unknown
	Version     string `json:"version,omitempty"` // self-reported binary version

	// OutOfSync reports that, as of its last heartbeat, a read replica's ledger is more than a minute behind the
	// region's ledger or is longer than the region's ledger.
	OutOfSync bool `json:"out_of_sync,omitempty"`
}

// Values of [Expiry.What].
const (
	ExpiresCertificate = "certificate" // for HTTPS
	ExpiresInvitation  = "invitation"  // of a read replica
)

// Thresholds above which a [Status] includes a finding.
const (
	ClockSkewMax = time.Second // between nodes; a leader whose clock is off by 2 s steps down
	MirrorLagMax = time.Minute // of a mirror behind its region

	AttestationDelayMax = 5 * time.Second // age of the oldest unattested checkpoint
)

// ExpiryWarningPeriod is how long before an [Expiry] a node starts warning about it.
const ExpiryWarningPeriod = 14 * 24 * time.Hour

// Expiry is the expiration time of a credential that a node depends on.
type Expiry struct {
	What string `json:"what"`
	At   string `json:"at"` // RFC 3339
}

// Kinds of a [DuplicateStatus].
const (
	DuplicateNode = "node" // two processes share a node key; First started earlier
	// DuplicateRegion means that two generations of the region are accepting proofs. The first address belongs to
	// the responding node.
	DuplicateRegion = "region"
)

// DuplicateStatus identifies a node or region that is running twice.
type DuplicateStatus struct {
	Kind   string `json:"kind"`
	Name   string `json:"name"`  // node name or peer ID; for a region, a voter of the other generation
	First  string `json:"first"` // multiaddr
	Second string `json:"second"`
	Seen   string `json:"seen"` // when both were last seen running, RFC 3339
}

// DiskStatus describes a node's disk usage.
type DiskStatus struct {
	FreeBytes int64  `json:"free_bytes"`
	FreeFiles uint64 `json:"free_files"` // inodes; 2⁶³-1 if the file system has no limit
	MinBytes  int64  `json:"min_bytes"`  // free space a leader requires to accept proofs; no limit if negative
	Low       bool   `json:"low"`        // free space is below min_bytes

	UsedBytes int64 `json:"used_bytes,omitempty"` // size of the data directory
	// GrowthBytes is the daily growth of the data directory. It is omitted until the node has ten minutes of
	// measurements.
	GrowthBytes *int64 `json:"growth_bytes,omitempty"`
	// SteadyBytes is the estimated steady-state size of the data directory with pruning. It is omitted once pruning has
	// started.
	SteadyBytes int64 `json:"steady_bytes,omitempty"`
	// FullOn is the projected date (UTC, YYYY-MM-DD) when free space drops to min_bytes, if that is within 100 years.
	FullOn string `json:"full_on,omitempty"`
}

// WarnBytes returns the free space threshold for a low disk space warning.
func (d *DiskStatus) WarnBytes() int64 { return 4 * d.MinBytes }

// Conditions that can block pruning; see [RetentionStatus].
const (
	WaitsForHorizon  = "horizon"  // the region's clock was ahead
	WaitsForSnapshot = "snapshot" // the node has no newer certified snapshot
	WaitsForArchive  = "archive"  // the backup is behind, damaged or missing
	WaitsForExport   = "export"   // old calls have not reached the log receiver
	WaitsForParent   = "parent"   // old entries are not anchored
	WaitsForStore    = "store"    // reading or deleting failed
)

// RetentionStatus describes how long a node retains entries and what is blocking their deletion.
type RetentionStatus struct {
	KeepDays int    `json:"keep_days,omitempty"` // retention in days with proofs; 0 disables pruning
	Archive  string `json:"archive,omitempty"`   // directory on the node's machine, or "none"
	// WaitsFor is the condition blocking pruning: horizon, snapshot, archive, export, parent, or store.
	WaitsFor string `json:"waits_for,omitempty"`
	Reason   string `json:"reason,omitempty"`    // human-readable form of waits_for
	LateDays int    `json:"late_days,omitempty"` // days with proofs that should have been deleted

	// RaisedByHistory is true if the node retains more than its --keep, because limits.history_days is larger.
	RaisedByHistory bool `json:"raised_by_history,omitempty"`
	// ArchiveFirst is the index of the first archived entry. It is nonzero if the archive started from a snapshot.
	ArchiveFirst int64 `json:"archive_first,omitempty"`
	// ArchiveFault says what to do if the archive is damaged, or is missing although the node has pruned entries.
	ArchiveFault string `json:"archive_fault,omitempty"`
}

// NoArchive is the value of [RetentionStatus.Archive] for a node that prunes without archiving.
const NoArchive = "none"

// SetAside summarizes the copies of a region's ledger that a node no longer follows but has not yet deleted.
type SetAside struct {
	Region string `json:"region"`
	Stores int    `json:"stores"` // number of directories under set-aside in the data directory
	Bytes  int64  `json:"bytes"`  // total size, which counts against the region's disk quota
}

// DocumentStatus identifies the active federation document.
type DocumentStatus struct {
	Version int64  `json:"version"`
	Digest  string `json:"digest"`

	PolicyHash string `json:"policy_hash"` // hash of the document's constitution

	// PolicyOutdated reports that the constitution predates the default rule `undeclared-tool`, and that operators have
	// not applied one since.
	PolicyOutdated bool `json:"policy_outdated,omitempty"`

	// EndedBy is the federation document version in which the other regions removed or replaced this region, if known
	// to this node.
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
	Receiving    string `json:"receiving,omitempty"` // progress of an incoming snapshot
}

// SuffrageAwaited is the suffrage of a node that has been promoted to voter but has not joined the Raft cluster yet.
const SuffrageAwaited = "awaited"

// VoterStatus is a server in the region's Raft configuration, or a node that will become one.
type VoterStatus struct {
	Name      string   `json:"name"`
	NodeKey   string   `json:"node_key"`
	PeerID    string   `json:"peer_id,omitempty"`
	Suffrage  string   `json:"suffrage"` // voter, nonvoter (while it catches up) or awaited
	Leader    bool     `json:"leader"`
	Addresses []string `json:"addresses"`
	Detail    string   `json:"detail,omitempty"` // why a suffrage change is incomplete; set only on the leader
	// Leaving is true if an operator has removed the voter, but it is still in the Raft configuration.
	Leaving bool `json:"leaving,omitempty"`

	// Voters also report the last known status of the other voters.
	Silent      bool   `json:"silent,omitempty"`   // the voter is not responding
	ClockMillis int64  `json:"clock_ms,omitempty"` // how far its clock is ahead of this node's
	Term        uint64 `json:"term,omitempty"`     // its Raft term
	Entries     int64  `json:"entries,omitempty"`  // ledger size; 0 if unknown
	// Disk is the voter's free space and its forecast, if it has responded.
	Disk *DiskStatus `json:"disk,omitempty"`

	WriteMillis int64 `json:"write_ms,omitempty"` // median latency of recent Raft log writes; also set for this node
	// BehindMillis is the age of the oldest entry that this node has and the voter is missing, or 0 if the voter is
	// caught up.
	BehindMillis int64 `json:"behind_ms,omitempty"`
	// Retention holds the voter's --keep and --archive flags, or "" if unknown. It is also set for this node.
	Retention string `json:"retention,omitempty"`
	// KeptTexts has the paths on the voter where a repair has kept attachments that it could not recover. No erasure
	// reaches them. It is also set for this node.
	KeptTexts []string `json:"kept_texts,omitempty"`
	// ErasedThrough is the entry of the latest erasure that the voter has completed, or nil if it does not say.
	ErasedThrough *int64 `json:"erased_through,omitempty"`
	// AttachmentsDamaged is set if the voter has found that it has lost attachments. It is also set for this node.
	AttachmentsDamaged bool `json:"attachments_damaged,omitempty"`
	// StateDamage names the damage that the voter has found in its state, if any. It is also set for this node.
	StateDamage string `json:"state_damage,omitempty"`
}

// LedgerStatus describes the node's copy of the region's ledger.
type LedgerStatus struct {
	Size       int64             `json:"size"`
	Root       string            `json:"root"`
	LogTime    outcome.Time      `json:"log_time,omitempty"`   // log time of the last entry, RFC 3339
	Checkpoint *CheckpointStatus `json:"checkpoint,omitempty"` // latest checkpoint

	First   int64 `json:"first,omitempty"`   // index of the first entry that this node has not pruned
	Horizon int64 `json:"horizon,omitempty"` // index of the first entry that execution may still read
	// If clocks were far ahead, the horizon may stall or valid proofs may be rejected until these times.
	HorizonWaitsUntil outcome.Time `json:"horizon_waits_until,omitempty"`
	RefusesUntil      outcome.Time `json:"refuses_until,omitempty"`

	// AheadMillis is how far log time is currently ahead of the region's clock, because that clock was previously set
	// ahead.
	AheadMillis int64        `json:"ahead_ms,omitempty"`
	AheadUntil  outcome.Time `json:"ahead_until,omitempty"` // when the clock will have caught up
}

// CheckpointStatus describes a checkpoint.
type CheckpointStatus struct {
	Number int64        `json:"number"`
	Size   int64        `json:"size"`
	Root   string       `json:"root"`
	State  string       `json:"state"`
	Time   outcome.Time `json:"time"`
}

// AttestationStatus describes how much of the region's ledger is attested.
type AttestationStatus struct {
	Attested int64        `json:"attested"`       // number of entries that the latest certificate covers
	Root     string       `json:"root,omitempty"` // Merkle root of those entries
	Time     outcome.Time `json:"time,omitempty"` // log time in the certificate, RFC 3339
	Waiting  int64        `json:"waiting"`        // number of checkpoints without a certificate
	Needed   int          `json:"needed"`         // cosignatures from other regions required for a certificate
	// WaitingMillis is the age of the oldest checkpoint without a certificate, or 0 if there is none.
	WaitingMillis int64 `json:"waiting_ms,omitempty"`
	// Unsigned explains why this node cannot sign for its region. While the node is the leader, the region receives no
	// new certificates.
	Unsigned string `json:"unsigned,omitempty"`
	// Missing lists the regions that have not cosigned the oldest pending checkpoint. It is set only on voters.
	Missing []string `json:"missing,omitempty"`
	// SignersUnknown reports that the node has no report from its leader on which regions are not signing.
	SignersUnknown bool `json:"signers_unknown,omitempty"`
	// Evidence reports whether there is proof that this region equivocated. If so, the other regions do not vote for
	// it.
	Evidence bool `json:"evidence,omitempty"`
}

// IsLate reports whether a checkpoint has waited too long for its certificate.
func (a *AttestationStatus) IsLate() bool {
	return a.WaitingMillis >= AttestationDelayMax.Milliseconds()
}

// RefusalNotExtending is the value of [RegionStatus.Refusal] for a ledger that conflicts with this region's lock.
const RefusalNotExtending = "not-extending"

// RegionStatus describes a voter's mirror of another region's ledger, and the votes between the two regions.
type RegionStatus struct {
	Region     string            `json:"region"`
	Following  bool              `json:"following"`
	Size       int64             `json:"size"`        // number of entries replayed
	LagEntries int64             `json:"lag_entries"` // lag in entries as of the region's last message
	LagMillis  int64             `json:"lag_ms"`      // lag in milliseconds of log time
	AgeMillis  int64             `json:"age_ms"`      // upper bound on the time since it was up to date or started
	Checkpoint *CheckpointStatus `json:"checkpoint,omitempty"`
	// EarlyUntil is the time (RFC 3339) until which the next entry's timestamp is too far ahead of this node's clock.
	EarlyUntil string `json:"early_until,omitempty"`
	// Refused is the last entry or checkpoint from one of the region's nodes that failed replay.
	Refused string `json:"refused,omitempty"`
	// Blamed is an entry or checkpoint from most of the region's nodes that failed replay.
	Blamed  string `json:"blamed,omitempty"`
	Rebuilt int    `json:"rebuilt,omitempty"` // times the mirror was discarded since the node started
	Reason  string `json:"reason,omitempty"`  // why the mirror is not following the region
	// Denied reports that the region does not accept this node as a voter in the federation.
	Denied bool `json:"denied,omitempty"`

	Voted      int64  `json:"voted"`                  // number of its entries that this region voted for
	Attested   int64  `json:"attested"`               // number of its entries that its latest known certificate covers
	Waiting    int    `json:"waiting,omitempty"`      // number of its checkpoints awaiting this region's vote
	Missing    int    `json:"missing,omitempty"`      // number of this region's checkpoints it has not cosigned
	Pending    bool   `json:"pending,omitempty"`      // voting is paused until this region takes over the locks on it
	Refuses    string `json:"refuses,omitempty"`      // why it refuses to cosign this region's checkpoints
	Refusal    string `json:"refusal,omitempty"`      // why this region refuses to cosign its checkpoints
	Diverged   string `json:"diverged,omitempty"`     // why replaying its ledger produced a different result
	Evidence   bool   `json:"evidence,omitempty"`     // it signed two conflicting statements
	LastSeen   string `json:"last_seen,omitempty"`    // time of its last message, RFC 3339
	Connected  int    `json:"connected,omitempty"`    // number of its nodes that this node is connected to
	Silent     bool   `json:"silent,omitempty"`       // it is not connected, and has sent nothing recently
	NotSeenYet bool   `json:"not_seen_yet,omitempty"` // silent, but this node has only just started

	// NotSigning reports that the region has neither cosigned for this one nor shown that it could, for a minute or
	// more.
	NotSigning bool `json:"not_signing,omitempty"`
	// Certificate is the region's latest known certificate, as SIZE:ROOT.
	Certificate string `json:"certificate,omitempty"`
	// CertificateVersion is the federation document version specified in that certificate.
	CertificateVersion int64 `json:"certificate_version,omitempty"`
	// Lock is this region's lock on the other region, as SIZE:ROOT. All later votes must extend it. It is set only on
	// voters.
	Lock string `json:"lock,omitempty"`
	// Unproven reports that this region cannot compare the other region's ledger with the lock or cannot verify its
	// state. A confirmation may be required.
	Unproven bool `json:"unproven,omitempty"`
	// Unverified identifies a snapshot state that too few regions vouch for, as SIZE:ROOT:STATE.
	Unverified string `json:"unverified,omitempty"`
	// Frozen reports that this region has prepared to readmit the other region and will not vote for it until the next
	// federation document.
	Frozen bool `json:"frozen,omitempty"`
	// Recovered reports that, according to the mirror, the region was recovered but has not been readmitted yet.
	Recovered bool `json:"recovered,omitempty"`
}

// IsActive reports whether a region is running and shows no sign of needing new keys. Readmitting an active region
// would take it away from its current voters.
func (s *Status) IsActive(region string) bool {
	if region == s.Region {
		return !s.needsNewKeys()
	}
	return slices.ContainsFunc(s.Regions, func(r RegionStatus) bool {
		inContact := !r.Silent && !r.NotSeenYet && !r.Denied

		// A voter that was recovered from an older disk keeps its node key, but does not continue the mirror.
		contradictsMirror := r.Blamed != "" || r.Diverged != ""
		return r.Region == region && inContact && !contradictsMirror && !r.needsNewKeys()
	})
}

// RegionsUnableToVote returns the sorted names of the regions that cannot vote on a federation document until they are
// readmitted.
func (s *Status) RegionsUnableToVote() (names []string) {
	if s.needsNewKeys() {
		names = append(names, s.Region)
	}
	for i := range s.Regions {
		// A readmission request alone proves nothing, because a thief can send one while the region works.
		r := &s.Regions[i]
		works := r.Following && !r.Silent
		isLost := slices.Contains(s.Readmissions, r.Region) && !works
		if isLost || r.needsNewKeys() {
			names = append(names, r.Region)
		}
	}

	slices.Sort(names)
	return names
}

// needsNewKeys reports whether the node's region has equivocated or was recovered, and so needs readmission.
func (s *Status) needsNewKeys() bool {
	return s.Attestation.Evidence || (s.Recovery != nil && s.Recovery.NeedsReadmission)
}

func (r *RegionStatus) needsNewKeys() bool { return r.Evidence || r.Recovered }

// MissingRegions returns the other regions that are known not to be signing this region's checkpoints.
func (s *Status) MissingRegions() (names []string) {
	isolated := s.Local != nil && s.Local.Local
	for i := range s.Regions {
		r := &s.Regions[i]
		cannotSign := isolated || r.Silent || r.Evidence || r.NotSigning
		refuses := r.Denied || r.Refuses != ""
		isLate := s.Attestation.IsLate() && slices.Contains(s.Attestation.Missing, r.Region)
		if cannotSign || refuses || isLate {
			names = append(names, r.Region)
		}
	}
	return names
}

// Signing returns the number of regions currently signing this region's checkpoints, including this region. If exact is
// false, count is an upper bound.
func (s *Status) Signing() (count int, exact bool) {
	// Nobody cosigns for a region that has equivocated, or has left the federation.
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
		return r.NotSeenYet && !slices.Contains(missing, r.Region)
	})
	return count, s.IsCurrent() && !unheard && !s.Attestation.SignersUnknown && s.Attestation.Unsigned == ""
}

// Reachability holds the results of connection probes between a node and the other voters in its region.
type Reachability struct {
	Voters []VoterReachability `json:"voters"` // excludes the responding node
}

// VoterReachability holds the probe results for one voter.
type VoterReachability struct {
	Name   string      `json:"name"`
	PeerID string      `json:"peer_id"`
	To     ProbeResult `json:"to"`   // from the responding node to the voter
	From   ProbeResult `json:"from"` // from the voter to the responding node
}

// ProbeResult holds the address that was reached, or the reason the probe failed.
type ProbeResult struct {
	Address string `json:"address,omitempty"`
	Fault   string `json:"fault,omitempty"`
	// Cause is the cause of the failure, if known: no-address, port-closed, wrong-peer, not-asked, or denied.
	Cause string `json:"cause,omitempty"`
}

// Values of [ProbeResult.Cause].
const (
	ProbeNoAddress  = "no-address"  // the other node has no known address
	ProbePortClosed = "port-closed" // the host responds, but nothing is listening on the port
	ProbeWrongPeer  = "wrong-peer"  // a different node is listening
	ProbeNotAsked   = "not-asked"   // not probed, because the request to the voter failed
	ProbeDenied     = "denied"      // not probed, because the voter rejects this node's key
)

// Peer is a node known to the responding node.
type Peer struct {
	PeerID    string   `json:"peer_id"`
	NodeKey   string   `json:"node_key,omitempty"`
	Name      string   `json:"name,omitempty"` // read replicas report their own names to their region's voters
	Region    string   `json:"region,omitempty"`
	Role      string   `json:"role,omitempty"`
	Connected bool     `json:"connected"`
	Addresses []string `json:"addresses"` // multiaddrs with /p2p/ID
	RTTMillis float64  `json:"rtt_ms,omitempty"`

	// State is alive, suspect, left, or unknown, based on the peer's heartbeats or its region's digest.
	State       string   `json:"state,omitempty"`
	Seen        string   `json:"seen,omitempty"`     // time of that message, RFC 3339
	Version     string   `json:"version,omitempty"`  // self-reported binary version
	Entries     uint64   `json:"entries,omitempty"`  // self-reported ledger size
	ClockMillis *int64   `json:"clock_ms,omitempty"` // clock offset ahead of this node, as of its last heartbeat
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
	Seen    string `json:"seen,omitempty"` // time of the region's last digest, RFC 3339; "" for the local region
}

// Peers is the list of peers, sorted by region, name and peer id.
type Peers struct {
	Peers   []Peer        `json:"peers"`
	Regions []RegionPeers `json:"regions"`
}

// Network is a node's view of the federation and of its region's activity over the last hour.
type Network struct {
	Regions []NetworkRegion `json:"regions"` // all regions, in federation document order
	// Nodes lists the other nodes in this region, without their addresses.
	Nodes         []Peer   `json:"nodes"`
	Samples       []Sample `json:"samples"`                  // oldest first
	Commit        Latency  `json:"commit"`                   // across all samples
	Certificate   Latency  `json:"certificate"`              // across all samples
	OpenAdmission bool     `json:"open_admission,omitempty"` // nodes on this machine may join without a token
}

// NetworkRegion describes a region based on its last digest and latest certificate.
type NetworkRegion struct {
	Region string `json:"region"`
	// Leader is the name or peer ID of the node that sent the region's digest, or "" if there is no recent digest.
	Leader      string  `json:"leader,omitempty"`
	Voters      int     `json:"voters"`
	VotersAlive int     `json:"voters_alive"`
	Alive       int     `json:"alive"`            // voters and read replicas
	RTTMillis   float64 `json:"rtt_ms,omitempty"` // round-trip time to its nearest connected node
	// Attested is the number of entries that the certificate covers, or 0 if there is no certificate.
	Attested  int64        `json:"attested"`
	Time      outcome.Time `json:"time,omitempty"` // log time in the certificate, RFC 3339
	Cosigners []string     `json:"cosigners"`      // other regions that signed the certificate
}

// Sample holds a node's measurements since the previous sample.
type Sample struct {
	Time        outcome.Time `json:"time"`
	Entries     int64        `json:"entries"`        // ledger size
	Rate        float64      `json:"rate"`           // new entries per second
	Signing     int          `json:"signing"`        // regions that can sign
	Commit      Latency      `json:"commit"`         // from the proposal of a Raft entry to its result, on the leader
	Certificate Latency      `json:"certificate"`    // from the voters agreeing on a checkpoint to its certificate
	Gini        *float64     `json:"gini,omitempty"` // of the region's market, if it has one
}

// Latency holds latencies estimated from histogram buckets. It is empty on read replicas and when nothing was measured.
type Latency struct {
	MedianMillis float64 `json:"median_ms,omitempty"`
	P99Millis    float64 `json:"p99_ms,omitempty"`
}

// Evidence proves that a region signed two conflicting checkpoints. Use `bizra verify` to verify it.
type Evidence struct {
	Region   string `json:"region"`
	Evidence []byte `json:"evidence"` // in the protocol's encoding
}

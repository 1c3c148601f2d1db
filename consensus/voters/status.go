package voters

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/time/rate"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// Limits of the messages of [p2p.ProtocolStatus].
const (
	statusLatestCheckpoints  = 8 // latest checkpoints, which are always in a status
	CheckpointsPerRequestMax = 8 // requested checkpoints
	statusTextBytesMax       = 64
	statusOptionsBytesMax    = 256
	statusProbeBytesMax      = 1 << 10
	statusRequestBytesMax    = 4 << 10
	statusResponseBytesMax   = 32 << 10 // with a survey that names every region
	statusTimeout            = 5 * time.Second
	statusPerPeerPerSec      = 250                    // the leader sends one request per checkpoint
	checkpointWaitMax        = 100 * time.Millisecond // for a requested checkpoint that is not applied yet
	statusPerPeerBurst       = 200
	probePerSecond           = 1 // test connections that other nodes can make this one open
	probeBurst               = 8
)

// CheckpointDigest is the digest of a checkpoint that a replica computed.
type CheckpointDigest struct {
	_      struct{} `cbor:",toarray"`
	Number int64
	Size   int64    // ledger entries that it covers
	Body   [32]byte // SHA-256 of [entry.UnsignedCheckpoint.Body]
}

func digestOfCheckpoint(number int64, s *entry.UnsignedCheckpoint) CheckpointDigest {
	return CheckpointDigest{Number: number, Size: s.Size, Body: sha256.Sum256(s.Body())}
}

// NodeStatus is what a node reports about itself. It is not verified.
type NodeStatus struct {
	Version     string `cbor:"1,keyasint,omitempty"` // of bizra
	ClockMillis int64  `cbor:"2,keyasint"`           // Unix time
	Region      string `cbor:"3,keyasint"`
	// Role is Follower, Candidate, Leader or Shutdown, or "" if Raft is not running.
	Role         string             `cbor:"4,keyasint,omitempty"`
	Phase        region.Phase       `cbor:"5,keyasint,omitempty"`
	AppliedIndex uint64             `cbor:"6,keyasint,omitempty"`  // in Raft's log
	Entries      int64              `cbor:"7,keyasint,omitempty"`  // in the ledger
	Checkpoints  []CheckpointDigest `cbor:"8,keyasint,omitempty"`  // the requested and the latest ones, by number
	DiskLow      bool               `cbor:"9,keyasint,omitempty"`  // as leader, it would accept only operators' proofs
	Withheld     []CheckpointDigest `cbor:"10,keyasint,omitempty"` // the same for withheld checkpoints
	// Recoveries is how often the region was recovered from one disk, as far as the node knows.
	Recoveries   int64 `cbor:"11,keyasint,omitempty"`
	StateVersion int64 `cbor:"13,keyasint,omitempty"` // latest that its program supports
	// Acknowledged is the last committed Raft entry that the requesting node has acknowledged to this one.
	Acknowledged         uint64       `cbor:"12,keyasint,omitempty"`
	Probe                *ProbeResult `cbor:"15,keyasint,omitempty"` // if the request asked for it
	Term                 uint64       `cbor:"16,keyasint,omitempty"` // in Raft
	CommitLatencyBuckets []uint64     `cbor:"17,keyasint,omitempty"` // see [StatusConfig.CommitLatencyBuckets]
	Process              *processInfo `cbor:"20,keyasint,omitempty"` // if the request has one too
	WriteMillis          int64        `cbor:"18,keyasint,omitempty"` // see [region.ReplicaStatus.WriteTime]
	Retention            string       `cbor:"30,keyasint,omitempty"` // see [StatusConfig.Retention]
	// LastEntry is the end of a voter's Raft log. It is zero until the voter has opened its log.
	LastEntry region.LogPosition `cbor:"21,keyasint,omitzero"`
	Disk      *DiskReport        `cbor:"22,keyasint,omitempty"` // of a voter

	AttachmentsDamaged bool   `cbor:"23,keyasint,omitempty"` // see [region.ReplicaStatus.AttachmentDamage]
	StateDamage        string `cbor:"24,keyasint,omitempty"` // see [region.ReplicaStatus.StateDamage]

	KeptTexts     []string `cbor:"26,keyasint,omitempty"` // see [region.FindKeptTexts]
	ErasedThrough *int64   `cbor:"27,keyasint,omitempty"` // see [region.ReplicaStatus.ErasedThrough]; nil from 0.1.0

	Survey *Survey `cbor:"25,keyasint,omitempty"` // if the request asked for it
}

func (s *NodeStatus) runsRaft() bool { return s.Role != "" && s.Role != raft.Shutdown.String() }

// DiskReport describes the disk of a voter, so that the status of any node can warn about it.
type DiskReport struct {
	FreeBytes int64  `cbor:"1,keyasint,omitempty"`
	FreeFiles uint64 `cbor:"2,keyasint,omitempty"` // inodes
	MinBytes  int64  `cbor:"3,keyasint,omitempty"` // see [region.Config.DiskFreeMin]
	FullOn    string `cbor:"4,keyasint,omitempty"` // see [StatusConfig.DiskFullOn]
}

// ProbeResult is the result of a test connection back to the node that requested it.
type ProbeResult struct {
	Address string `cbor:"1,keyasint,omitempty"` // the address that worked
	Fault   string `cbor:"2,keyasint,omitempty"` // or the reason why none did
}

type statusRequest struct {
	Checkpoints []int64      `cbor:"1,keyasint,omitempty"` // numbers of requested checkpoints
	Withheld    []int64      `cbor:"2,keyasint,omitempty"` // numbers of requested withheld checkpoints
	Probe       bool         `cbor:"3,keyasint,omitempty"` // open a test connection to the requesting node
	Process     *processInfo `cbor:"4,keyasint,omitempty"` // of the requesting node; see [DuplicateDetector]
	Stop        *stopRequest `cbor:"5,keyasint,omitempty"`
	Survey      SurveyScope  `cbor:"6,keyasint,omitempty"`
}

// StatusConfig configures [ServeStatus].
type StatusConfig struct {
	Version      string
	StateVersion int64 // latest that this program supports
	Region       string
	Raft         func() region.ReplicaStatus
	// Retention has the node's retention options, which the voters compare. See [TruncateOptions].
	Retention string
	// Recoveries returns how often the region was recovered from one disk.
	Recoveries func() int64
	// Acknowledged returns the last committed Raft entry that a voter acknowledged to this node.
	Acknowledged func(peer.ID) uint64
	// Addresses returns the known addresses of a node. A test connection to that node uses no others.
	Addresses func(peer.ID) []string
	Wall      func() time.Time // wall clock
	// Read reads this node's state, possibly stale. It may fail while there is none.
	Read Reader
	// Changed returns a channel that is closed when the state changes. It may be nil.
	Changed func() <-chan struct{}
	// CommitLatencyBuckets returns the cumulative buckets of this node's commit latency, which only a leader can
	// measure. It may be nil.
	CommitLatencyBuckets func() []uint64
	// DiskFullOn returns the date (YYYY-MM-DD) on which the free space will fall to minBytes, or "". It may be nil.
	DiskFullOn func(freeBytes, minBytes int64) string
	// Duplicates responds when other nodes check for duplicate keys. It may be nil.
	Duplicates *DuplicateDetector
	// Survey returns this node's survey, or nil if it is no voter. It may be nil.
	Survey func(context.Context, SurveyScope) *Survey
}

// TruncateOptions truncates a node's retention options to the size that a status can carry, as valid UTF-8.
func TruncateOptions(text string) string {
	return strings.ToValidUTF8(text[:min(len(text), statusOptionsBytesMax)], "")
}

// ServeStatus serves this node's status on [p2p.ProtocolStatus]. It must run before Raft starts, because the first
// voters of a new region query each other before they bootstrap.
func ServeStatus(node host.Host, access *p2p.Access, cfg StatusConfig) (*p2p.Server, error) {
	if len(cfg.Version) > statusTextBytesMax {
		return nil, fmt.Errorf("status: Version has %d bytes (limit %d)", len(cfg.Version), statusTextBytesMax)
	}

	probeLimiter := rate.NewLimiter(probePerSecond, probeBurst)
	handle := func(ctx context.Context, from peer.ID, request *statusRequest) (*NodeStatus, error) {
		status, err := cfg.buildStatus(ctx, request)
		if err != nil {
			return nil, err
		}

		// Tell the caller which Raft entries it has acknowledged, so that it notices if its disk was rolled back.
		status.Acknowledged = cfg.Acknowledged(from)
		removed := access.IsRemoved(from)
		if removed {
			// A removed voter gets only what it needs to learn that the region was recovered from another voter's disk,
			// and that it must stop.
			status = &NodeStatus{Region: status.Region, Recoveries: status.Recoveries}
		}

		// The caller checks whether two processes run with the same node key.
		if request.Process != nil && cfg.Duplicates != nil {
			status.Process = cfg.Duplicates.handleQuery(from, request)
		}
		if request.Probe && !removed {
			status.Probe = cfg.probePeer(ctx, from, probeLimiter)
		}
		if request.Survey != SurveyNone && !removed && cfg.Survey != nil {
			status.Survey = cfg.Survey(ctx, request.Survey)

			// The caller assumes that the clock was read halfway through its request, and a survey can take a second.
			status.ClockMillis = (status.ClockMillis + cfg.Wall().UnixMilli()) / 2
		}
		return status, nil
	}

	limits := p2p.Limits{
		RequestBytesMax:  statusRequestBytesMax,
		ResponseBytesMax: statusResponseBytesMax,
		Timeout:          statusTimeout,
		PerPeerPerSecond: statusPerPeerPerSec,
		PerPeerBurst:     statusPerPeerBurst,
	}
	return p2p.Serve(node, access, p2p.ProtocolStatus, limits, handle), nil
}

// probePeer opens a test connection to a node's known addresses, so that the node learns whether it is reachable.
// Probes are rate-limited by limiter.
func (c StatusConfig) probePeer(ctx context.Context, to peer.ID, limiter *rate.Limiter) *ProbeResult {
	if !limiter.Allow() {
		return &ProbeResult{Fault: "too many concurrent requests"}
	}

	address, err := p2p.Probe(ctx, to, c.Addresses(to))
	result := &ProbeResult{Address: address}
	if err != nil {
		result.Fault = err.Error()
	}
	return result
}

// buildStatus returns this node's status, with the digests of the requested and the latest checkpoints, published and
// withheld. [ServeStatus] adds the fields that depend on the requesting peer.
func (c StatusConfig) buildStatus(ctx context.Context, request *statusRequest) (*NodeStatus, error) {
	if n := max(len(request.Checkpoints), len(request.Withheld)); n > CheckpointsPerRequestMax {
		detail := fmt.Sprintf("%d checkpoints requested (limit %d)", n, CheckpointsPerRequestMax)
		return nil, &p2p.RemoteError{Code: "too-many", Detail: detail}
	}

	if len(request.Checkpoints) > 0 && c.Changed != nil {
		c.awaitCheckpoint(ctx, request.Checkpoints[0])
	}

	raftStatus := c.Raft()
	status := &NodeStatus{
		Version:      c.Version,
		StateVersion: c.StateVersion,
		Region:       c.Region,
		Recoveries:   c.Recoveries(),
		Role:         raftStatus.Role,
		Term:         raftStatus.Term,
		Phase:        raftStatus.Phase,
		AppliedIndex: raftStatus.AppliedIndex,
		LastEntry:    raftStatus.LastEntry,
		Entries:      raftStatus.Entries,
		DiskLow:      raftStatus.DiskLow,
		WriteMillis:  raftStatus.WriteTime.Milliseconds(),
		Retention:    c.Retention,

		AttachmentsDamaged: raftStatus.AttachmentDamage != nil,
		ErasedThrough:      &raftStatus.ErasedThrough,
		StateDamage:        raftStatus.StateDamage,
		KeptTexts:          raftStatus.KeptTexts,
	}
	if free := raftStatus.Free; free != nil {
		status.Disk = &DiskReport{FreeBytes: free.Bytes, FreeFiles: free.Files, MinBytes: raftStatus.DiskFreeMin}
		if c.DiskFullOn != nil {
			status.Disk.FullOn = c.DiskFullOn(free.Bytes, raftStatus.DiskFreeMin)
		}
	}
	if c.CommitLatencyBuckets != nil {
		status.CommitLatencyBuckets = c.CommitLatencyBuckets()
	}

	// A read error is ignored, because the first voters of a new region need each other's clock and bootstrap phase
	// before they have a state.
	err := c.Read(ctx, func(v StateView) (err error) {
		status.Checkpoints, err = readCheckpointDigests(v, request.Checkpoints)
		if err == nil {
			status.Withheld, err = readCheckpointDigests(withheldView{v}, request.Withheld)
		}
		return err
	})
	if err != nil {
		status.Checkpoints = nil
		status.Withheld = nil
	}

	status.ClockMillis = c.Wall().UnixMilli()
	return status, nil
}

// awaitCheckpoint waits up to [checkpointWaitMax] until this node has applied a seal. The leader asks for this node's
// result as soon as the checkpoint is committed, which this node learns at about the same time.
func (c StatusConfig) awaitCheckpoint(ctx context.Context, number int64) {
	ctx, cancel := context.WithTimeout(ctx, checkpointWaitMax)
	defer cancel()

	for {
		// Get the channel before reading, so that no change in between is missed.
		changed := c.Changed()

		var applied bool
		err := c.Read(ctx, func(v StateView) error {
			applied = number < v.CheckpointCount()
			return nil
		})
		if applied || err != nil {
			return
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// readCheckpointDigests returns the digests of the requested checkpoints and of the latest [statusLatestCheckpoints],
// sorted by number. Another voter compares them with its own. It omits checkpoints that this node does not have or has
// pruned.
func readCheckpointDigests(v StateView, requested []int64) ([]CheckpointDigest, error) {
	count := v.CheckpointCount()
	numbers := slices.Clone(requested)
	for n := max(0, count-statusLatestCheckpoints); n < count; n++ {
		numbers = append(numbers, n)
	}

	slices.Sort(numbers)
	var digests []CheckpointDigest
	for _, n := range slices.Compact(numbers) {
		unsigned, err := v.CheckpointAt(n)
		if errors.Is(err, fsm.ErrNotFound) || errors.Is(err, merkle.ErrPruned) {
			continue
		}
		if err != nil {
			return nil, err
		}
		digests = append(digests, digestOfCheckpoint(n, unsigned))
	}

	return digests, nil
}

// StatusClient requests the status of other nodes of the region. It is safe for concurrent use.
type StatusClient struct {
	Host     host.Host
	Region   string
	Timeout  time.Duration                     // per request; 2 s by default
	OnStatus func(from peer.ID, s *NodeStatus) // called with every status received
}

// Status requests a node's status. checkpoints are the numbers of those whose digests it should include, at most
// [CheckpointsPerRequestMax].
func (c *StatusClient) Status(ctx context.Context, p peer.ID, checkpoints ...int64) (*NodeStatus, error) {
	return c.sendRequest(ctx, p, &statusRequest{Checkpoints: checkpoints})
}

// Probe asks a node to open a test connection to this one, and returns the result, which shows whether this node is
// reachable.
func (c *StatusClient) Probe(ctx context.Context, p peer.ID) (ProbeResult, error) {
	s, err := c.sendRequest(ctx, p, &statusRequest{Probe: true})
	if err == nil && s.Probe == nil {
		err = fmt.Errorf("%v runs a version of bizra that cannot test connections", p)
	}
	if err != nil {
		return ProbeResult{}, err
	}
	return *s.Probe, nil
}

// sendRequest sends a status request to a node. It validates the response and passes it to OnStatus before returning
// it.
func (c *StatusClient) sendRequest(ctx context.Context, p peer.ID, request *statusRequest) (*NodeStatus, error) {
	timeout := cmp.Or(c.Timeout, statusCallTimeout)
	if request.Probe {
		timeout = statusTimeout // the node must dial back before it responds
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	var s NodeStatus
	if err := p2p.CallLimit(ctx, c.Host, p, p2p.ProtocolStatus, statusResponseBytesMax, request, &s); err != nil {
		return nil, fmt.Errorf("get status of %v: %w", p, err)
	}
	if err := c.validateStatus(p, &s); err != nil {
		return nil, err
	}

	c.OnStatus(p, &s)
	return &s, nil
}

// validateStatus returns an error if a status is from another region, or exceeds the limits of the protocol.
func (c *StatusClient) validateStatus(p peer.ID, s *NodeStatus) error {
	if s.Region != c.Region {
		return fmt.Errorf("get status of %v: it belongs to region %.63q, not %q", p, s.Region, c.Region)
	}

	tooManyCheckpoints := max(len(s.Checkpoints), len(s.Withheld)) > statusLatestCheckpoints+CheckpointsPerRequestMax
	textTooLong := max(len(s.Version), len(s.Role)) > statusTextBytesMax || len(s.Retention) > statusOptionsBytesMax
	probeTooLong := s.Probe != nil && len(s.Probe.Address)+len(s.Probe.Fault) > statusProbeBytesMax
	dateTooLong := s.Disk != nil && len(s.Disk.FullOn) > len(time.DateOnly)
	tooLarge := tooManyCheckpoints || textTooLong || probeTooLong || dateTooLong
	if tooLarge || s.Phase > region.PhaseHasCommands {
		return fmt.Errorf("get status of %v: %w", p, p2p.ErrFrameMalformed)
	}
	return c.validateSurvey(p, s.Survey)
}

// Peer returns another voter's bootstrap phase, clock and disk state. It implements [region.Config.AskPeer].
func (c *StatusClient) Peer(ctx context.Context, id raft.ServerID) (region.Peer, error) {
	p, err := peer.Decode(string(id))
	if err != nil {
		return region.Peer{}, fmt.Errorf("parse peer ID %.80q: %w", id, err)
	}
	s, err := c.Status(ctx, p)
	if err != nil {
		return region.Peer{}, err
	}
	return region.Peer{
		Phase:       s.Phase,
		ClockMillis: s.ClockMillis,
		DiskLow:     s.DiskLow,
		WriteTime:   time.Duration(s.WriteMillis) * time.Millisecond,
		IsDamaged:   s.AttachmentsDamaged || s.StateDamage != "",
	}, nil
}

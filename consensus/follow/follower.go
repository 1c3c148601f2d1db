package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
)

// Errors of [Follower.Run].
var (
	// ErrDiverged means that most of the region's voters send data that this replica rejects. Either the replica's
	// state is wrong, or this binary is too old to replay the ledger.
	ErrDiverged = errors.New("this replica has diverged from its region")
	// ErrReplica means that the replica itself failed, for example because of its disk.
	ErrReplica = errors.New("this replica failed")
)

// Replica is the state machine that a [Follower] applies entries to. *fsm.Machine implements it. While the follower
// runs, nobody else may call ApplyParsed, ApplyCheckpoint, OfferDocument or Size.
type Replica interface {
	ApplyParsed(parsed []*entry.Entry, entries [][]byte) error
	ApplyCheckpoint(s *entry.UnsignedCheckpoint) error
	OfferDocument(canonical []byte) error
	// OwnDocumentDigest returns the digest of the document that the replica already has.
	OwnDocumentDigest() (digest [32]byte, ok bool)
	Size() int64
	View() (*fsm.View, error)
}

// Config configures a [Follower].
type Config struct {
	Host    host.Host
	Region  string // whose ledger to follow
	Replica Replica
	// Peers returns the nodes to follow, nearest first. It may contain this node. It is called often and concurrently,
	// and must not block.
	Peers func() []peer.ID
	// Voters returns the region's voters. The replica is considered wrong only if a majority of them agrees. Unless
	// Foreign is set, the signatures in entries from a voter are not verified, because the leader has done so, and the
	// follower leaves any other peer as soon as a voter responds. It is called like Peers.
	Voters func() []peer.ID
	// Connected reports whether this node is connected to a peer. If it is set, the follower chooses a non-voter only
	// if a connected voter cannot serve it, and leaves it when no voter is connected. It is called like Peers.
	Connected func(peer.ID) bool
	// OnReceive is called whenever bytes arrive from a peer. It must not block, and may be nil.
	OnReceive func(peer.ID)
	// Suspects are avoided for the first [suspectFor]; see [Follower.Suspects].
	Suspects []peer.ID
	// Sync enables state sync. If it is nil, the follower waits for a peer that has not pruned.
	Sync *StateSync
	// Foreign is set for another region's ledger. That whole region may be Byzantine, so the follower verifies
	// signatures and log times. If the replica rejects what most peers send, the follower calls OnRefused instead of
	// stopping.
	Foreign bool
	// OnRefused is called for every entry and checkpoint of a foreign ledger that the replica rejects. Run calls it
	// once for each peer, and again whenever that peer resends the data, which is a few times an hour. An error ends
	// Run.
	OnRefused func(*Refusal) error
	// OnExecuted is called by Run with each checkpoint that the replica has also computed, in order. Its number counts
	// the replica's own checkpoints.
	OnExecuted func(*entry.UnsignedCheckpoint)
	// OnCertificate, if set, makes the stream sparse; see sparse.go. Run calls it with the certificates that gossip may
	// not deliver. It must verify them, and an error counts against the peer.
	OnCertificate func(note []byte) error
	// OnAdvance is called by Run with the new size after each commit, and after each checkpoint with sealed = true.
	OnAdvance    func(size int64, sealed bool)
	ParseEntries EntryParser      // [ParseEntries], or the same with a cache
	Frames       *FrameCache      // shared with other nodes of this process; may be nil
	Wall         func() time.Time // wall clock, to check the log times of a foreign ledger
	Metrics      prometheus.Registerer
	Logger       *slog.Logger

	cpu         *cpuShare                                            // set by a mirror
	checkpoints *checkpointTracker                                   // set by a mirror that follows its region
	openStream  func(ctx context.Context, p peer.ID) (Stream, error) // replaced by tests
	avoidFor    time.Duration                                        // changed by tests
	// attestationLock returns the tree head that this node's region is locked on for this ledger. It is nil unless the
	// replica is a mirror.
	attestationLock func() (checkpoint.TreeHead, error)
	// retainedHead returns the prefix of the replica's ledger that a snapshot must not contradict.
	retainedHead func(*fsm.View) (checkpoint.TreeHead, error)
	// prepareLightClient gives the light client of state sync the documents and vouchers that the node knows from
	// elsewhere. It may be nil.
	prepareLightClient func(ctx context.Context, client *certificate.Client, turn *cpuShare) error
	// awaitOwnRegion is [MirrorsConfig.AwaitOwn]. It may be nil.
	awaitOwnRegion func(context.Context) error
	// afterFrame is called after each frame with the size of the last checkpoint, and may change the replica. It may be
	// nil.
	afterFrame func(sealedSize int64) error
	// singlePass makes Run return nil as soon as it has all entries of one peer, and blame no peer. Standby mirrors use
	// it.
	singlePass bool
}

const (
	openTimeout = 5 * time.Second        // to connect and open a stream
	silenceMax  = 3 * heartbeatInterval  // longest wait for a frame
	staleAfter  = 30 * time.Second       // a peer whose copy is older is left, if there are others
	retryMin    = 200 * time.Millisecond // before a failed peer is retried; doubled after each failure
	retryMax    = 10 * time.Second
	avoidFor    = 5 * time.Minute // how long a peer is avoided after it sent invalid data

	// The rate at which a mirror reads frames without entries or a checkpoint. The burst covers a federation document.
	idleFramesPerSecond = 20
	idleFramesBurst     = 64
)

// withDefaults returns c with defaults for the unexported fields that are not set, and with the region added to the
// logger.
func (c Config) withDefaults() Config {
	c.avoidFor = cmp.Or(c.avoidFor, avoidFor)
	c.checkpoints = cmp.Or(c.checkpoints, &checkpointTracker{})
	c.Logger = c.Logger.With("region", c.Region)
	if c.retainedHead == nil {
		c.retainedHead = latestCertifiedHead // the prefix of the ledger that a snapshot must not contradict
	}
	if c.openStream == nil {
		c.openStream = func(ctx context.Context, p peer.ID) (Stream, error) {
			// Ignore libp2p's own backoff, which can last minutes after a peer has returned.
			return c.Host.NewStream(network.WithForceDirectDial(ctx, "follow"), p, p2p.ProtocolEntries)
		}
	}
	return c
}

// Follower keeps a replica up to date with a region's ledger. The goroutine of Run owns all fields except the atomic
// ones and those guarded by mu. It lends them to the goroutine that applies a frame; see [Follower.consumeStream].
type Follower struct {
	cfg     Config
	metrics *followerMetrics
	history *peerHistory
	pos     replicaPosition

	idleFrames *rate.Limiter // see idleFramesPerSecond

	document            incomingDocument // from the current stream
	firstStreamAt       time.Time        // when the first stream was opened
	lagging             progressMark     // since when the replica is behind expectedSize with the current peer
	checkpointOwedSince time.Time        // zero unless the current peer owes a signed checkpoint
	certifiedSize       int64            // of the last certificate from the current stream

	// State sync.
	pruneSurvey        pruneSurvey
	snapshotPeers      []peer.ID       // the peers that claimed in the last survey to have pruned
	unconfirmedPruning progressMark    // since when only one peer has claimed that
	snapshotSender     peer.ID         // sent the snapshot that state sync imports, if known
	edgeAttempts       map[peer.ID]int // see [syncAttempt.fetchEdge]
	snapshotFailed     bool            // a snapshot was invalid, so prefer entries even if they will be pruned
	snapshotTrustErr   error           // why the light client last rejected a snapshot
	retiredRejectedAt  time.Time       // when the first snapshot with a retired certificate was rejected

	expectedSize atomic.Int64                // see [Follower.Expect]
	reader       atomic.Pointer[frameReader] // of the current or the last stream; nil before the first

	mu     sync.Mutex // guards the fields below
	status FollowerStatus
	// caughtUpAt is a lower bound for the last time at which the replica had everything that its region had committed.
	// It is zero if that never happened.
	caughtUpAt time.Time
	suspects   map[peer.ID]struct{} // non-voters that sent entries that no voter has confirmed yet
}

// replicaPosition is how far the replica has got.
type replicaPosition struct {
	size        int64
	checkpoints int64 // number of the next checkpoint
	sealedSize  int64 // size of the last checkpoint; 0 before the first
	timeMillis  int64 // log time of the last entry
}

// New returns a follower. Call Run to start it.
func New(cfg Config) (*Follower, error) {
	cfg = cfg.withDefaults()
	f := &Follower{
		cfg:         cfg,
		history:     newPeerHistory(cfg.avoidFor),
		suspects:    map[peer.ID]struct{}{},
		pruneSurvey: pruneSurvey{},
		idleFrames:  rate.NewLimiter(idleFramesPerSecond, idleFramesBurst),
	}
	f.edgeAttempts = map[peer.ID]int{}

	// Avoid the peers that may have forged the ledger of an earlier follower.
	f.history.markSuspects(cfg.Suspects, time.Now())
	if err := f.readPosition(); err != nil {
		return nil, err
	}
	f.metrics = newFollowerMetrics(&f.cfg, f.Status)
	f.status.Size = f.pos.size
	f.status.Checkpoints = f.pos.checkpoints
	return f, nil
}

// readPosition reloads f.pos from the replica: its number of entries, and the number and last size of its checkpoints.
// Its error wraps [ErrReplica].
func (f *Follower) readPosition() error {
	err := fsm.WithView(f.cfg.Replica, func(v *fsm.View) error {
		f.pos = replicaPosition{
			size: f.cfg.Replica.Size(), checkpoints: v.CheckpointCount(), timeMillis: v.LogTimeMillis(),
		}
		last, err := v.LastCheckpoint()
		if last != nil {
			f.pos.sealedSize = last.Size
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("follow: %w: %w", ErrReplica, err)
	}
	return nil
}

// Run follows one peer at a time, and fails over to the next when that peer fails. It returns the error of ctx when
// that ends. It also returns if the replica fails ([ErrReplica]), differs from its region ([ErrDiverged], [ErrForked]),
// or must be replaced by the store that state sync has built from a snapshot ([ErrSynced]). It must be called only
// once.
func (f *Follower) Run(ctx context.Context) error {
	defer f.metrics.Unregister()

	// Only catch up once, without failing over repeatedly.
	if f.cfg.singlePass {
		return f.runSinglePass(ctx)
	}

	if err := f.cfg.Sync.finishSwap(); err != nil {
		f.cfg.Logger.Warn("failed to remove the store replaced by state sync; check the disk", "error", err)
	}

	var voter peer.ID // a voter that responded while a read replica was being followed
	waits := 0        // since the last stream
	for {
		current := voter
		wait := time.Duration(0)
		if current == "" {
			current, wait = f.choosePeer()
		}
		if wait > 0 {
			// A read replica that has just lost its voter usually has another one within a few round trips.
			waits++
			wait = min(wait, periodic.Backoff(noPeersWaitMin, noPeersWait, waits))
			if err := periodic.Sleep(ctx, wait); err != nil {
				return err
			}
			continue
		}

		waits = 0
		var err error
		voter, err = f.followPreferringVoter(ctx, current)
		f.setStatus(func(s *FollowerStatus) {
			s.Peer = ""
			s.Following = false
			s.PeerIsVoter = false
		})

		switch {
		// Report a recovered panic even if ctx has ended meanwhile, or the caller would replay the same entry again.
		case isPanic(err):
			return err
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, ErrReplica):
			f.cfg.Logger.Error("stopped following because the replica failed", "error", err)
			return err
		case voter != "":
			f.cfg.Logger.Info("switched from following a read replica to a voter", "peer", voter, "replica", current)
			continue
		}

		if err := f.leavePeerAndMaybeSync(ctx, current, err); err != nil {
			return err
		}
	}
}

// choosePeer returns the peer to follow next. If none is available now, it returns how long to wait instead.
func (f *Follower) choosePeer() (p peer.ID, wait time.Duration) {
	f.history.forgetUnlisted(f.otherPeers(f.cfg.Peers()), time.Now())

	candidates := f.candidates()

	// The candidates exclude the peers that were already asked for entries that another peer has pruned. If none is
	// left, for example because the list of peers has changed, start over.
	if len(candidates) == 0 {
		clear(f.pruneSurvey)
	}
	return f.history.firstAvailable(candidates, time.Now())
}

// leavePeerAndMaybeSync records why the stream from p ended, and attempts state sync, the import of a snapshot, if the
// peers have pruned the entries that the replica needs. It returns nil if Run should try the next peer, and otherwise
// the error that ends Run.
func (f *Follower) leavePeerAndMaybeSync(ctx context.Context, p peer.ID, cause error) error {
	if err := f.leavePeer(p, cause); err != nil || !f.needsSync(p, cause) {
		return err
	}

	// If the replica only prefers a snapshot, the peers may still have the entries, so an unusable snapshot is no
	// reason to blame their region. The attempt can change that preference, so read it first.
	requiresSnapshot := !f.prefersSnapshot()
	err := f.attemptSync(ctx)

	// If a certified snapshot contradicts the replica, the region has rewritten its ledger. Only a mirror of another
	// region stops then, as it does if it cannot compare the snapshot with what its own region has cosigned
	// (errLockUnproven). A read replica keeps running, so that others can copy the entries that its region has lost.
	isRewritten := f.cfg.Foreign && errors.Is(err, ErrContradicted)
	if errors.Is(err, ErrSynced) || errors.Is(err, errLockUnproven) || isRewritten || isPanic(err) {
		return err
	}
	if f.cfg.Foreign && requiresSnapshot {
		return f.blameSnapshots()
	}
	return nil
}

// peers returns the nodes that may be followed, nearest first.
func (f *Follower) peers() []peer.ID {
	peers := f.otherPeers(f.cfg.Peers())

	// Look for the voter in this list. One that has only just connected is not in it yet, and must get its turn first.
	isConnectedVoter := func(p peer.ID) bool { return f.cfg.Connected(p) && f.isTrustedVoter(p) }
	if f.cfg.Connected == nil || slices.ContainsFunc(peers, isConnectedVoter) {
		return peers
	}
	return slices.DeleteFunc(peers, func(p peer.ID) bool { return !f.isTrustedVoter(p) })
}

// otherPeers returns the first peersMax distinct peers in all, without this node.
func (f *Follower) otherPeers(all []peer.ID) []peer.ID {
	seen := map[peer.ID]struct{}{f.cfg.Host.ID(): {}}
	var peers []peer.ID
	for _, p := range all {
		if _, isDuplicate := seen[p]; !isDuplicate && len(peers) < peersMax {
			seen[p] = struct{}{}
			peers = append(peers, p)
		}
	}
	return peers
}

// leavePeer records that the stream from a peer ended with err: it updates the status, backs off from the peer and logs
// the fault. If the replica rejected data from the peer, it also checks whether a majority sent the same. It returns an
// error only if Run must end.
func (f *Follower) leavePeer(id peer.ID, err error) error {
	fault, ok := errors.AsType[*peerFault](err)
	if !ok {
		fault = &peerFault{reason: reasonNetwork, err: err}
	}

	f.metrics.peersLeft.WithLabelValues(fault.reason).Inc()
	f.setStatus(func(s *FollowerStatus) {
		s.LastError = fmt.Sprintf("%v: %s", id, truncateError(fault.Error()))
		s.Denied = errors.Is(fault, p2p.ErrCallRefused)
		if fault.isMisbehavior() {
			s.Refused = s.LastError
		}
	})

	repeated := f.history.recordFault(id, fault, time.Now())

	// If the region has signed a checkpoint that the replica has not reproduced, make this peer the last to try,
	// whatever ended its stream. Otherwise, it could hang up just before its deadline for that checkpoint, and be
	// chosen again with a new one.
	owesCheckpoint := fault.reason != reasonPruned && f.cfg.checkpoints.oldestPending() != nil
	if fault.reason == reasonCheckpoint || owesCheckpoint {
		f.cfg.checkpoints.demotePeer(id)
	}

	f.logPeerFault(id, fault, repeated)

	// A claim identifies data that the replica rejected.
	switch {
	case fault.claim == nil:
		return nil
	case f.cfg.Foreign:
		return f.handleForeignClaim(fault)
	default:
		return f.handleOwnClaim(fault)
	}
}

// logPeerFault logs why a peer was left. repeated says that the peer also failed the last time, which lowers ordinary
// failures to the debug level.
func (f *Follower) logPeerFault(p peer.ID, fault *peerFault, repeated bool) {
	switch {
	case fault.code == codeUnknownVersion:
		f.cfg.Logger.Warn("this binary is too old to replay the rest of the ledger",
			"peer", p, "error", fault.err, "size", f.pos.size)
	case fault.isMisbehavior():
		f.cfg.Logger.Warn("peer sent invalid data; avoiding it for a few minutes",
			"peer", p, "reason", fault.reason, "error", fault.err, "size", f.pos.size)
	case repeated:
		f.cfg.Logger.Debug("peer left", "peer", p, "reason", fault.reason, "error", fault.err)
	case fault.reason == reasonRefused && !f.cfg.Foreign:
		f.cfg.Logger.Warn("peer rejected this node; run `bizra status` for details",
			"peer", p, "error", fault.err, "size", f.pos.size)
	default:
		f.cfg.Logger.Info("peer left", "peer", p, "reason", fault.reason, "error", fault.err, "size", f.pos.size)
	}
}

// handleOwnClaim decides who is wrong after the replica rejected data from a peer of its own region. fault.claim is a
// digest of that data. It returns nil until a majority of the voters has sent the same data. Then the replica is wrong,
// and the error is a [*fsm.VersionError] if this binary is too old, [ErrForked] if the replica's ledger may be forged,
// or else [ErrDiverged].
func (f *Follower) handleOwnClaim(fault *peerFault) error {
	voters := f.otherPeers(f.cfg.Voters())
	agreeing := f.history.countClaimants(*fault.claim, voters)
	if agreeing < len(voters)/2+1 {
		return nil
	}

	// The ledger is sound, and the node continues with it after an upgrade.
	if tooOld, ok := errors.AsType[*fsm.VersionError](fault.err); ok {
		return tooOld
	}

	// Suspects are non-voters whose entries no voter has confirmed, and which may be forged. While there is one, treat
	// any difference as a fork, which a rebuild repairs.
	if fault.reason == reasonFork || len(f.Suspects()) > 0 {
		return &forkError{agreeing: agreeing, peers: len(voters), size: f.pos.size, err: fault.err}
	}

	err := fmt.Errorf("%w: %d of %d voters agree on the data it rejected at entry %d, checkpoint %d: %w",
		ErrDiverged, agreeing, len(voters), f.pos.size, f.pos.checkpoints, fault.err)
	f.setStatus(func(s *FollowerStatus) { s.Diverged = err.Error() })
	f.cfg.Logger.Error("stopped following because the replica has diverged; no data was removed. "+
		"Move its data directory elsewhere, and restart it with an empty one", "error", err)
	return err
}

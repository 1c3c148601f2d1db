package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
)

// Errors of [Follower.Run].
var (
	// ErrDiverged means that most of the region's voters send something that this replica refuses. The replica is
	// wrong, or too old for what the region does now.
	ErrDiverged = errors.New("this replica has diverged from its region")
	// ErrReplica means that the replica itself failed, for example because of its disk.
	ErrReplica = errors.New("this replica failed")
)

// Replica receives the entries. *fsm.Machine implements it. While the follower runs, nobody else may call ApplyParsed,
// ApplySeal, OfferDocument or Size.
type Replica interface {
	ApplyParsed(parsed []*entry.Entry, entries [][]byte) error
	ApplySeal(s *entry.Seal) error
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
	// Voters returns the region's voters. Only if more than half of them agree is the replica considered wrong.
	// Signatures of their entries are not verified, because their leader has done so, unless Foreign is set. Other
	// nodes are left as soon as a voter answers. It is called like Peers.
	Voters func() []peer.ID
	// Suspects are not asked for the first [suspectFor]; see [Follower.Suspects].
	Suspects []peer.ID
	// Sync enables state sync. If it is nil, the follower waits for a peer that has not pruned.
	Sync *StateSync
	// Foreign is set for another region's ledger. The whole region may lie, so the follower verifies signatures and log
	// times. If the replica refuses what most peers send, the follower calls OnRefused instead of stopping.
	Foreign bool
	// OnRefused is called for every entry and seal of a foreign ledger that the replica refuses. Run calls it for each
	// peer, again whenever the peer sends it again, a few times an hour. An error ends Run.
	OnRefused func(*Refusal) error
	// OnExecuted is called by Run with each seal that the replica has also computed, in order. Its number counts the
	// replica's own seals.
	OnExecuted func(*entry.Seal)
	// OnCertificate makes the stream sparse; see sparse.go. Run calls it with the certificates that gossip may not
	// bring. It must verify them, and an error blames the peer. It may be nil.
	OnCertificate func(note []byte) error
	// OnAdvance is called by Run with the new size after each commit, and after each seal with sealed = true.
	OnAdvance   func(size int64, sealed bool)
	OpenEntries OpenEntries      // [ParseEntries], or the same with a cache
	Frames      *FrameCache      // shared with other nodes of this process; may be nil
	Wall        func() time.Time // wall clock, to check the log times of a foreign ledger
	Metrics     prometheus.Registerer
	Logger      *slog.Logger

	signed   *expectation                                         // of a mirror that follows its region
	open     func(ctx context.Context, p peer.ID) (Stream, error) // replaced by tests
	avoidFor time.Duration                                        // changed by tests
	// lock returns the lock of this node's region on the ledger. It is nil unless the replica is a mirror.
	lock func() (checkpoint.TreeHead, error)
	// bound returns the part of the replica that a snapshot must not contradict.
	bound func(*fsm.View) (checkpoint.TreeHead, error)
	// inform tells the light client of state sync what else the node knows. It may be nil.
	inform func(context.Context, *certificate.Client) error
	// awaitOwn is [MirrorsConfig.AwaitOwn]. It may be nil.
	awaitOwn func(context.Context) error
	// afterFrame may change the replica between two frames. It may be nil.
	afterFrame func(sealedSize int64) error
	// once makes Run return nil when a peer has no more entries, and blame nobody.
	once bool
}

const (
	openTimeout = 5 * time.Second        // to connect and open a stream
	silenceMax  = 3 * heartbeatInterval  // without a frame
	staleAfter  = 30 * time.Second       // maximum age of a peer if there are others
	retryMin    = 200 * time.Millisecond // before a failed peer is asked again; doubled after each failure
	retryMax    = 10 * time.Second
	avoidFor    = 5 * time.Minute // how long a peer is avoided that sent something wrong
)

func (c Config) withDefaults() Config {
	c.avoidFor = cmp.Or(c.avoidFor, avoidFor)
	c.signed = cmp.Or(c.signed, &expectation{})
	c.Logger = c.Logger.With("region", c.Region)
	if c.bound == nil {
		c.bound = ownCertificate
	}
	if c.open == nil {
		c.open = func(ctx context.Context, p peer.ID) (Stream, error) {
			// Ignore libp2p's own backoff, which can last minutes after a peer has returned.
			return c.Host.NewStream(network.WithForceDirectDial(ctx, "follow"), p, p2p.ProtocolEntries)
		}
	}
	return c
}

// Follower keeps a replica up to date with a region's ledger. The goroutine of Run owns all fields except those guarded
// by mu, and passes them on while a frame is processed.
type Follower struct {
	cfg     Config
	metrics *followerMetrics
	history *peerHistory
	at      replicaPosition

	document      incoming  // from the current stream
	began         time.Time // when the first stream was opened
	lacking       lack      // of the current peer
	awaitingSince time.Time // since when the current peer owes a signed checkpoint; zero if it owes none
	certifiedSize int64     // of the last certificate from the current stream

	survey         survey
	offering       []peer.ID       // said in the last survey that they have pruned
	unconfirmed    lack            // since when only one peer has said so
	snapshotFrom   peer.ID         // sent the snapshot that state sync imports, if known
	edgesTried     map[peer.ID]int // see [syncAttempt.fetchEdge]
	snapshotFailed bool            // a snapshot was invalid, so entries are welcome even if they will be pruned
	untrusted      error           // why the light client last refused a snapshot
	retiredSince   time.Time       // when the first snapshot with a retired certificate was refused

	expected atomic.Int64                // size of the region's ledger according to others than the current peer
	reader   atomic.Pointer[frameReader] // of the current or the last stream; nil before the first

	mu     sync.Mutex // guards the fields below
	status FollowerStatus
	// currentAt is when the replica last had everything that its region had committed, at the earliest. It is zero if
	// it never had.
	currentAt time.Time
	sources   map[peer.ID]struct{} // non-voters that sent entries which no voter has confirmed yet
}

type replicaPosition struct {
	size       int64
	seals      int64 // number of the next seal
	sealedSize int64 // size of the last seal; 0 before the first
	timeMillis int64 // log time
}

// New returns a follower. Call Run to start it.
func New(cfg Config) (*Follower, error) {
	cfg = cfg.withDefaults()
	f := &Follower{cfg: cfg, history: newPeerHistory(cfg.avoidFor), sources: map[peer.ID]struct{}{}, survey: survey{}}
	f.edgesTried = map[peer.ID]int{}
	f.history.suspect(cfg.Suspects, time.Now())
	if err := f.readPosition(); err != nil {
		return nil, err
	}
	f.metrics = newFollowerMetrics(&f.cfg, f.Status)
	f.status.Size = f.at.size
	f.status.Seals = f.at.seals
	return f, nil
}

func (f *Follower) readPosition() error {
	err := fsm.WithView(f.cfg.Replica, func(v *fsm.View) error {
		f.at = replicaPosition{size: f.cfg.Replica.Size(), seals: v.Seals(), timeMillis: v.LogTimeMillis()}
		last, err := v.LastSeal()
		if last != nil {
			f.at.sealedSize = last.Size
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("follow: %w: %w", ErrReplica, err)
	}
	return nil
}

// Run follows until ctx ends and returns its error, or until the replica fails ([ErrReplica]) or is wrong
// ([ErrDiverged], [ErrForked]), or must be replaced ([ErrSynced]). It can be called once.
func (f *Follower) Run(ctx context.Context) error {
	defer f.metrics.Unregister()

	if f.cfg.once {
		return f.runOnce(ctx)
	}

	if err := f.cfg.Sync.finishSwap(); err != nil {
		f.cfg.Logger.Warn("failed to remove the store replaced by state sync; check the disk", "error", err)
	}

	var next peer.ID // a voter that answered while another peer was followed
	for {
		current := next
		wait := time.Duration(0)
		if current == "" {
			current, wait = f.choose()
		}
		if wait > 0 {
			if err := periodic.Sleep(ctx, wait); err != nil {
				return err
			}
			continue
		}

		var err error
		next, err = f.followOrReturn(ctx, current)
		f.set(func(s *FollowerStatus) {
			s.Peer = ""
			s.Following = false
			s.Votes = false
		})

		switch {
		case isPanic(err):
			return err
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, ErrReplica):
			f.cfg.Logger.Error("stopped following because the replica failed", "error", err)
			return err
		case next != "":
			f.cfg.Logger.Info("switched from following a read replica to a voter", "peer", next, "replica", current)
			continue
		}

		if err := f.leaveOrSync(ctx, current, err); err != nil {
			return err
		}
	}
}

// choose returns the peer to follow next, or else how long to wait.
func (f *Follower) choose() (p peer.ID, wait time.Duration) {
	f.history.keep(f.peers(), time.Now())

	candidates := f.candidates()
	if len(candidates) == 0 {
		clear(f.survey) // the peers that it waited for are no longer listed
	}
	return f.history.choose(candidates, time.Now())
}

// leaveOrSync leaves a peer, and tries state sync if the peers have pruned. An error ends Run.
func (f *Follower) leaveOrSync(ctx context.Context, p peer.ID, why error) error {
	if err := f.leave(p, why); err != nil || !f.needsSync(p, why) {
		return err
	}

	// A peer that was asked for a snapshot may still have the entries.
	hasNoChoice := !f.prefersSnapshot()

	// A read replica with a contradicted ledger keeps running, so that others can copy what its region has lost.
	err := f.sync(ctx)
	rewritten := f.cfg.Foreign && errors.Is(err, ErrContradicted)
	if errors.Is(err, ErrSynced) || errors.Is(err, errLockUnproven) || rewritten || isPanic(err) {
		return err
	}
	if f.cfg.Foreign && hasNoChoice {
		return f.blameSnapshots()
	}
	return nil
}

func (f *Follower) peers() []peer.ID { return f.others(f.cfg.Peers()) }

func (f *Follower) others(all []peer.ID) []peer.ID {
	seen := map[peer.ID]struct{}{f.cfg.Host.ID(): {}}
	var peers []peer.ID
	for _, p := range all {
		if _, twice := seen[p]; !twice && len(peers) < peersMax {
			seen[p] = struct{}{}
			peers = append(peers, p)
		}
	}
	return peers
}

// leave records why a peer was left. It returns an error if this replica is wrong.
func (f *Follower) leave(id peer.ID, err error) error {
	why, ok := errors.AsType[*fault](err)
	if !ok {
		why = &fault{reason: leftNetwork, err: err}
	}

	f.metrics.left.WithLabelValues(why.reason).Inc()
	f.set(func(s *FollowerStatus) {
		s.LastError = fmt.Sprintf("%v: %s", id, cut(why.Error()))
		s.Denied = errors.Is(why, p2p.ErrCallRefused)
		if why.lie() {
			s.Refused = s.LastError
		}
	})

	repeated := f.history.left(id, why, time.Now())

	// A peer must not get another turn by ending the stream just before its time is up.
	owesCheckpoint := why.reason != leftPruned && f.cfg.signed.next() != nil
	if why.reason == leftCheckpoint || owesCheckpoint {
		f.cfg.signed.demote(id)
	}

	f.logLeft(id, why, repeated)

	switch {
	case why.claim == nil:
		return nil
	case f.cfg.Foreign:
		return f.foreignClaim(why)
	default:
		return f.ownClaim(why)
	}
}

func (f *Follower) logLeft(p peer.ID, why *fault, repeated bool) {
	switch {
	case why.code == unknownVersion:
		f.cfg.Logger.Warn("this binary is too old to replay the rest of the ledger",
			"peer", p, "error", why.err, "size", f.at.size)
	case why.lie():
		f.cfg.Logger.Warn("peer sent invalid data; avoiding it for a few minutes",
			"peer", p, "reason", why.reason, "error", why.err, "size", f.at.size)
	case repeated:
		f.cfg.Logger.Debug("peer left", "peer", p, "reason", why.reason, "error", why.err)
	case why.reason == leftRefused && !f.cfg.Foreign:
		f.cfg.Logger.Warn("peer rejected this node; run `bizra status` for details",
			"peer", p, "error", why.err, "size", f.at.size)
	default:
		f.cfg.Logger.Info("peer left", "peer", p, "reason", why.reason, "error", why.err, "size", f.at.size)
	}
}

// ownClaim judges a claim about this region's ledger. If more than half of the voters make it, the replica is wrong,
// and the error is [ErrForked] or [ErrDiverged].
func (f *Follower) ownClaim(why *fault) error {
	voters := f.others(f.cfg.Voters())
	agree := f.history.claimants(*why.claim, voters)
	if agree < len(voters)/2+1 {
		return nil
	}

	// A suspect may have forged entries, so a difference counts as a fork while there is one.
	if why.reason == leftFork || len(f.Suspects()) > 0 {
		return &forked{agreeing: agree, peers: len(voters), at: f.at.size, err: why.err}
	}

	err := fmt.Errorf("%w: %d of %d voters agree on the data it rejected at entry %d, checkpoint %d: %w",
		ErrDiverged, agree, len(voters), f.at.size, f.at.seals, why.err)
	f.set(func(s *FollowerStatus) { s.Diverged = err.Error() })
	f.cfg.Logger.Error("stopped following because the replica has diverged; no data was removed. If this node "+
		"runs an older release than the other nodes, upgrade it. Otherwise, restart it with an empty data directory",
		"error", err)
	return err
}

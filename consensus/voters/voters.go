package voters

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
)

const (
	// promotionLagMax is how far a new voter may be behind the leader when it is promoted. It is a time, because a
	// Raft entry can have one proof or hundreds, and a voter with a long backlog stops responding to heartbeats.
	promotionLagMax  = 500 * time.Millisecond
	transferTriesMax = 3

	changeTimeout     = 20 * time.Second // for one membership change
	changeRetryMax    = 30 * time.Second // longest backoff after a failed change
	statusCallTimeout = 2 * time.Second  // for one status request
)

// Membership is the part of [region.Region] that [Voters] needs. Its membership changes return once they are committed.
// After an error, they may or may not be committed.
type Membership interface {
	ID() raft.ServerID
	IsLeader() bool
	Configuration() raft.Configuration
	Status() region.ReplicaStatus
	AddNonvoter(ctx context.Context, id raft.ServerID) error
	AddVoter(ctx context.Context, id raft.ServerID) error
	RemoveServer(ctx context.Context, id raft.ServerID) error
	LeadershipTransfer(ctx context.Context, to raft.ServerID) error
}

// Config configures [Voters].
type Config struct {
	Region Membership
	// Read reads the state linearizably. Stale reads what this node has applied.
	Read, ReadStale Reader
	// GetStatus requests a node's status with a time limit, see [StatusClient.Status].
	GetStatus func(ctx context.Context, p peer.ID, numbers ...int64) (*NodeStatus, error)
	// SendKeys sends a node the region's keys and starts its Raft, see [KeySender.SendKeys].
	SendKeys func(ctx context.Context, node federation.Key) error
	// OnAddresses is called repeatedly with the addresses that the ledger lists for a voter. It must not block.
	OnAddresses func(p peer.ID, addresses []string)
	Logger      *slog.Logger

	interval, retryMin time.Duration // changed by tests
}

// Voters changes Raft's configuration to the desired voters, which the replicated state lists. It runs on every node,
// but only the leader acts, one change at a time. The remaining changes follow from the two lists alone, so a new
// leader continues where the last one stopped.
type Voters struct {
	cfg    Config
	self   raft.ServerID
	wake   chan struct{}
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup // run

	pendingTransfer atomic.Pointer[transferRequest] // requested by an operator, or nil

	mu       sync.Mutex // guards attempts
	attempts map[raft.ServerID]changeAttempt
}

// changeAttempt is the retry state of a failed membership change for one node.
type changeAttempt struct {
	op        operation
	failures  int
	retryAt   time.Time
	lastError string
}

// transferRequest is a leadership transfer that an operator has requested, with its retry state.
type transferRequest struct {
	to      raft.ServerID
	tries   int
	retryAt time.Time
}

// New starts the loop that reconciles Raft's configuration with the voters that the operators have listed in the
// ledger. Close ends it.
func New(cfg Config) *Voters {
	cfg.interval = cmp.Or(cfg.interval, time.Second)
	cfg.retryMin = cmp.Or(cfg.retryMin, time.Second)

	v := &Voters{
		cfg:      cfg,
		self:     cfg.Region.ID(),
		wake:     make(chan struct{}, 1),
		attempts: make(map[raft.ServerID]changeAttempt),
	}
	v.ctx, v.cancel = context.WithCancel(context.Background())
	v.wg.Go(v.run)
	return v
}

// Close cancels the current change, ends the loop and waits for it.
func (v *Voters) Close() error {
	v.cancel()
	v.wg.Wait()
	return nil
}

// Changed must be called when the desired voters or the leader may have changed. It does not block.
func (v *Voters) Changed() { periodic.Wake(v.wake) }

// Transfer must be called when an operator requests that a node becomes leader ([fsm.Result.Transfer]). Only the leader
// acts, and it gives up after a few attempts. Transfer does not block.
func (v *Voters) Transfer(node [32]byte) {
	if to := raft.ServerID(p2p.PeerID(node).String()); to != v.self && v.cfg.Region.IsLeader() {
		v.pendingTransfer.Store(&transferRequest{to: to})
		v.Changed()
	}
}

// LastFailure returns why the last attempt to add, promote or remove a node failed, or "". Only the leader makes
// attempts.
func (v *Voters) LastFailure(id raft.ServerID) string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.attempts[id].lastError
}

// run reconciles Raft's configuration with the desired voters, which the operators have listed in the ledger, after
// each wakeup and each interval, until Close.
func (v *Voters) run() {
	tick := time.NewTicker(v.cfg.interval)
	defer tick.Stop()

	for {
		// One change may enable the next.
		for v.ctx.Err() == nil {
			if changed := v.reconcileOnce(); !changed {
				break
			}
		}

		select {
		case <-v.ctx.Done():
			return
		case <-v.wake:
		case <-tick.C:
		}
	}
}

// reconcileOnce makes at most one membership change toward the desired voters, which the operators have listed in the
// ledger, and reports whether it did. Only the leader makes changes, and a leadership transfer that an operator has
// requested comes first.
func (v *Voters) reconcileOnce() bool {
	desired, err := v.readDesiredVoters(v.ctx, v.cfg.ReadStale)
	if err != nil {
		v.cfg.Logger.Debug("failed to read the desired voter set", "error", err)
		return false
	}

	// Followers need the addresses too, because they may become the leader.
	for _, voter := range desired {
		if voter.id != v.self && len(voter.Addresses) > 0 {
			v.cfg.OnAddresses(voter.peer, voter.Addresses)
		}
	}

	if !v.cfg.Region.IsLeader() {
		v.resetLeaderState()
		return false
	}
	if pending := v.tryRequestedTransfer(); pending {
		return false
	}

	changes := planChanges(desired, v.cfg.Region.Configuration().Servers, v.self)
	v.pruneAttempts(changes)
	if len(changes) == 0 {
		return false
	}

	// Plan again from a linearizable read. This node may not have applied the latest list yet, and acting on the old
	// one would undo the changes that an earlier leader made for the new one.
	if desired, err = v.readDesiredVoters(v.ctx, v.cfg.Read); err != nil {
		v.cfg.Logger.Debug("failed to read the current desired voter set", "error", err)
		return false
	}

	config := v.cfg.Region.Configuration().Servers
	// A change that fails must not block the ones after it.
	for _, c := range planChanges(desired, config, v.self) {
		if done := v.tryChange(c, desired, config); done {
			return true
		}
		if v.ctx.Err() != nil {
			return false
		}
	}

	return false
}

// readDesiredVoters returns the voters that the ledger lists, as seen through read.
func (v *Voters) readDesiredVoters(ctx context.Context, read Reader) (desired []desiredVoter, err error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	err = read(ctx, func(s StateView) error {
		voters, err := s.Voters()
		desired = toDesiredVoters(voters)
		return err
	})
	return desired, err
}

// tryChange applies a membership change, unless it is backing off after a failure, and reports whether it succeeded. It
// records a failure for [Voters.LastFailure].
func (v *Voters) tryChange(step change, desired []desiredVoter, config []raft.Server) bool {
	v.mu.Lock()
	last := v.attempts[step.id]
	v.mu.Unlock()

	if last.op != step.op {
		last = changeAttempt{op: step.op}
	}
	if time.Now().Before(last.retryAt) {
		return false
	}

	ctx, cancel := context.WithTimeout(v.ctx, changeTimeout)
	defer cancel()

	err := v.applyChange(ctx, step, desired, config)

	v.mu.Lock()
	defer v.mu.Unlock()

	if err == nil {
		delete(v.attempts, step.id)
		v.cfg.Logger.Info("voters changed", "step", string(step.op), "node", string(step.id))
		return true
	}

	last.lastError = err.Error()
	if errors.Is(err, region.ErrNotCaughtUp) {
		// Catching up is expected to take time, so poll without backoff or a warning.
		last.failures = 0
		last.retryAt = time.Now().Add(v.cfg.interval / 2)
	} else {
		last.failures++
		last.retryAt = time.Now().Add(periodic.Backoff(v.cfg.retryMin, changeRetryMax, last.failures))
		v.cfg.Logger.Warn("voters not changed yet",
			"step", string(step.op), "node", string(step.id), "failures", last.failures, "error", err)
	}

	v.attempts[step.id] = last
	return false
}

// applyChange checks the preconditions of one membership change, and then makes it in Raft. config is the current Raft
// configuration.
func (v *Voters) applyChange(ctx context.Context, c change, desired []desiredVoter, config []raft.Server) error {
	switch c.op {
	case opRemove:
		if err := v.checkQuorumAlive(ctx, votersAfter(config, c.id, "")); err != nil {
			return err
		}
		return v.cfg.Region.RemoveServer(ctx, c.id)
	case opTransfer:
		// The leader itself is to be removed, which its successor will do.
		return v.stepDown(ctx, leaderCandidates(desired, config, v.self))
	case opPromote:
		if err := v.checkCaughtUp(ctx, c.voter); err != nil {
			return err
		}
		if err := v.checkQuorumAlive(ctx, votersAfter(config, "", c.id)); err != nil {
			return err
		}
		return v.cfg.Region.AddVoter(ctx, c.id)
	default: // opAdd
		// The node starts its Raft only when it receives the keys with which the region signs checkpoints.
		if err := v.cfg.SendKeys(ctx, c.voter.NodeKey); err != nil {
			return err
		}
		return v.cfg.Region.AddNonvoter(ctx, c.id)
	}
}

// stepDown transfers leadership to the first candidate that accepts it. If none does, it returns the errors of all.
func (v *Voters) stepDown(ctx context.Context, candidates []raft.ServerID) error {
	if len(candidates) == 0 {
		return errors.New("no remaining voter can lead yet")
	}

	var errs []error
	for _, id := range candidates {
		err := v.transferLeadership(ctx, id)
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}

	return errors.Join(errs...)
}

// transferLeadership transfers leadership to a voter, after checking that its Raft is running.
func (v *Voters) transferLeadership(ctx context.Context, to raft.ServerID) error {
	// During a transfer to a stopped voter, Raft rejects writes and other transfers. A repeated attempt can even block
	// until Raft's backoff for that voter ends.
	probeCtx, cancel := context.WithTimeout(ctx, statusCallTimeout)
	defer cancel()

	if !v.isAlive(probeCtx, to) {
		return fmt.Errorf("%s is not responding, so it cannot lead: start it or replace it", to)
	}
	return v.cfg.Region.LeadershipTransfer(ctx, to)
}

// checkCaughtUp returns nil if a new voter has applied the Raft log to within [promotionLagMax] of the leader. It
// returns [region.ErrNotCaughtUp] if the voter is further behind or still starting, and another error if it cannot be
// reached.
func (v *Voters) checkCaughtUp(ctx context.Context, voter desiredVoter) error {
	leaderIndex := v.cfg.Region.Status().AppliedIndex
	if err := periodic.Sleep(ctx, promotionLagMax); err != nil {
		return err
	}

	status, err := v.cfg.GetStatus(ctx, voter.peer)
	if err != nil {
		return err
	}

	// Its Raft is not running. A new voter starts Raft when it receives the region's signing keys, so send them again:
	// it may have lost them or failed to start.
	if status.Role == "" {
		if err := v.cfg.SendKeys(ctx, voter.NodeKey); err != nil {
			return err
		}
		return fmt.Errorf("%w: Raft is still starting", region.ErrNotCaughtUp)
	}

	if status.AppliedIndex < leaderIndex {
		return fmt.Errorf("%w: it is at Raft index %d of %d", region.ErrNotCaughtUp, status.AppliedIndex, leaderIndex)
	}
	return nil
}

// checkQuorumAlive returns an error unless a majority of ids, the voters after a change, is responding. Without that
// quorum, Raft would accept the change but could never commit it, and the region would be stuck.
func (v *Voters) checkQuorumAlive(ctx context.Context, ids []raft.ServerID) error {
	// The timeout also limits how old a response can be when the change begins.
	ctx, cancel := context.WithTimeout(ctx, statusCallTimeout)
	defer cancel()

	var count atomic.Int64
	var wg sync.WaitGroup
	for _, id := range ids {
		wg.Go(func() {
			if v.isAlive(ctx, id) {
				count.Add(1)
			}
		})
	}

	wg.Wait()
	if alive := int(count.Load()); alive <= len(ids)/2 {
		return fmt.Errorf("too few voters are responding to commit Raft entries after this change: %d of %d",
			alive, len(ids))
	}
	return nil
}

// isAlive reports whether a voter responds and says that its Raft is running.
func (v *Voters) isAlive(ctx context.Context, id raft.ServerID) bool {
	if id == v.self {
		return true
	}
	p, err := peer.Decode(string(id))
	if err != nil {
		return false
	}
	s, err := v.cfg.GetStatus(ctx, p)
	return err == nil && s.runsRaft()
}

// pruneAttempts drops the retry state of nodes for which no change is planned anymore.
func (v *Voters) pruneAttempts(changes []change) {
	v.mu.Lock()
	defer v.mu.Unlock()
	maps.DeleteFunc(v.attempts, func(id raft.ServerID, _ changeAttempt) bool {
		return !slices.ContainsFunc(changes, func(c change) bool { return c.id == id })
	})
}

// resetLeaderState drops the retry state and any requested leadership transfer. It is called while this node is not the
// leader.
func (v *Voters) resetLeaderState() {
	v.mu.Lock()
	defer v.mu.Unlock()
	clear(v.attempts)
	v.pendingTransfer.Store(nil)
}

// tryRequestedTransfer attempts the leadership transfer that an operator has requested, if there is one. It reports
// whether the transfer is still pending. It gives up after [transferTriesMax] attempts.
func (v *Voters) tryRequestedTransfer() bool {
	t := v.pendingTransfer.Load()
	if t == nil {
		return false
	}
	if time.Now().Before(t.retryAt) {
		return true
	}

	ctx, cancel := context.WithTimeout(v.ctx, changeTimeout)
	defer cancel()

	if err := v.transferLeadership(ctx, t.to); err != nil {
		t.tries++
		if t.tries < transferTriesMax {
			t.retryAt = time.Now().Add(v.cfg.retryMin)
			return true
		}
		v.cfg.Logger.Warn("leadership transfer failed", "to", string(t.to), "error", err)
	}

	// Keep a newer request that arrived during the attempt.
	v.pendingTransfer.CompareAndSwap(t, nil)
	return false
}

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
	// CaughtUpEntries is how many Raft entries a new voter may be behind the leader when it is promoted.
	CaughtUpEntries  = 1000
	transferTriesMax = 3

	changeTimeout  = 20 * time.Second // per step
	changeRetryMax = 30 * time.Second // before a failed step is repeated
	askTimeout     = 2 * time.Second  // per status request
)

// ErrNotCaughtUp means that a new voter can't be promoted yet.
var ErrNotCaughtUp = errors.New("the new voter has not caught up yet")

// Membership is the part of [region.Region] that [Voters] needs. The changes return when they are committed. After an
// error they may be committed or not.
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
	// Read is linearizable. Stale reads what this node has applied.
	Read, Stale Reader
	// Ask requests a node's status with a time limit, see [StatusClient.Status].
	Ask func(ctx context.Context, p peer.ID, seals ...int64) (*NodeStatus, error)
	// SendKeys sends a node the region's keys and starts its Raft, see [KeySender.SendKeys].
	SendKeys func(ctx context.Context, node federation.Key) error
	// Learn is called repeatedly with the addresses that the ledger lists for a voter. It must not block.
	Learn  func(p peer.ID, addresses []string)
	Logger *slog.Logger

	interval, retryMin time.Duration // changed by tests
}

// Voters changes Raft's configuration to the voters listed in the replicated state. It runs on every node, but only the
// leader acts, one step at a time. The remaining steps follow from the two lists alone, so a new leader continues where
// the last one stopped.
type Voters struct {
	cfg    Config
	self   raft.ServerID
	wake   chan struct{}
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup // run

	transfer atomic.Pointer[transfer] // of leadership, requested by an operator; or nil

	mu       sync.Mutex // guards attempts
	attempts map[raft.ServerID]attempt
}

type attempt struct {
	op       operation
	failures int
	next     time.Time // earliest next attempt
	detail   string
}

type transfer struct {
	to    raft.ServerID
	tries int
	next  time.Time
}

// New starts the loop. Close ends it.
func New(cfg Config) *Voters {
	cfg.interval = cmp.Or(cfg.interval, time.Second)
	cfg.retryMin = cmp.Or(cfg.retryMin, time.Second)

	v := &Voters{
		cfg:      cfg,
		self:     cfg.Region.ID(),
		wake:     make(chan struct{}, 1),
		attempts: make(map[raft.ServerID]attempt),
	}
	v.ctx, v.cancel = context.WithCancel(context.Background())
	v.wg.Go(v.run)
	return v
}

// Close cancels the current step, ends the loop and waits for it.
func (v *Voters) Close() error {
	v.cancel()
	v.wg.Wait()
	return nil
}

// Changed must be called when the wanted voters or the leader may have changed. It does not block.
func (v *Voters) Changed() { periodic.Wake(v.wake) }

// Transfer must be called when an operator requests that a node becomes leader ([fsm.Result.Transfer]). Only the leader
// acts, and it gives up after a few attempts. Transfer does not block.
func (v *Voters) Transfer(node [32]byte) {
	if to := raft.ServerID(p2p.PeerID(node).String()); to != v.self && v.cfg.Region.IsLeader() {
		v.transfer.Store(&transfer{to: to})
		v.Changed()
	}
}

// LastFailure returns why the last attempt to add, promote or remove a node failed, or "". Only the leader makes
// attempts.
func (v *Voters) LastFailure(id raft.ServerID) string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.attempts[id].detail
}

func (v *Voters) run() {
	tick := time.NewTicker(v.cfg.interval)
	defer tick.Stop()

	for {
		// One step may enable the next.
		for v.ctx.Err() == nil {
			if stepped := v.step(); !stepped {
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

// step takes at most one step and reports whether it did.
func (v *Voters) step() bool {
	ws, err := v.read(v.ctx, v.cfg.Stale)
	if err != nil {
		v.cfg.Logger.Debug("failed to read the desired voter set", "error", err)
		return false
	}

	for _, w := range ws {
		if w.id != v.self && len(w.Addresses) > 0 {
			v.cfg.Learn(w.peer, w.Addresses)
		}
	}

	if !v.cfg.Region.IsLeader() {
		v.resign()
		return false
	}
	if pending := v.tryTransfer(); pending {
		return false
	}

	changes := plan(ws, v.cfg.Region.Configuration().Servers, v.self)
	v.forgetDone(changes)
	if len(changes) == 0 {
		return false
	}

	// This node may not have applied the latest list yet, and an earlier leader may have carried it out already. The
	// old list would undo that.
	if ws, err = v.read(v.ctx, v.cfg.Read); err != nil {
		v.cfg.Logger.Debug("failed to read the current desired voter set", "error", err)
		return false
	}

	config := v.cfg.Region.Configuration().Servers
	for _, c := range plan(ws, config, v.self) {
		if done := v.try(c, ws, config); done {
			return true
		}
		if v.ctx.Err() != nil {
			return false
		}
	}

	return false
}

func (v *Voters) read(ctx context.Context, read Reader) (ws []wanted, err error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	err = read(ctx, func(s StateView) error {
		voters, err := s.Voters()
		ws = wantedVoters(voters)
		return err
	})
	return ws, err
}

// try takes a step unless it failed recently, and reports whether it succeeded.
func (v *Voters) try(step change, ws []wanted, config []raft.Server) bool {
	v.mu.Lock()
	last := v.attempts[step.id]
	v.mu.Unlock()

	if last.op != step.op {
		last = attempt{op: step.op}
	}
	if time.Now().Before(last.next) {
		return false
	}

	ctx, cancel := context.WithTimeout(v.ctx, changeTimeout)
	defer cancel()

	err := v.do(ctx, step, ws, config)

	v.mu.Lock()
	defer v.mu.Unlock()

	if err == nil {
		delete(v.attempts, step.id)
		v.cfg.Logger.Info("voters changed", "step", string(step.op), "node", string(step.id))
		return true
	}

	last.detail = err.Error()
	if errors.Is(err, ErrNotCaughtUp) {
		last.failures = 0
		last.next = time.Now().Add(v.cfg.interval / 2)
	} else {
		last.failures++
		last.next = time.Now().Add(periodic.Backoff(v.cfg.retryMin, changeRetryMax, last.failures))
		v.cfg.Logger.Warn("voters not changed yet",
			"step", string(step.op), "node", string(step.id), "failures", last.failures, "error", err)
	}

	v.attempts[step.id] = last
	return false
}

func (v *Voters) do(ctx context.Context, c change, ws []wanted, config []raft.Server) error {
	switch c.op {
	case opRemove:
		if err := v.safe(ctx, votersAfter(config, c.id, "")); err != nil {
			return err
		}
		return v.cfg.Region.RemoveServer(ctx, c.id)
	case opTransfer:
		return v.stepDown(ctx, successors(ws, config, v.self))
	case opPromote:
		if err := v.caughtUp(ctx, c.wanted); err != nil {
			return err
		}
		if err := v.safe(ctx, votersAfter(config, "", c.id)); err != nil {
			return err
		}
		return v.cfg.Region.AddVoter(ctx, c.id)
	default: // opAdd
		if err := v.cfg.SendKeys(ctx, c.wanted.NodeKey); err != nil {
			return err
		}
		return v.cfg.Region.AddNonvoter(ctx, c.id)
	}
}

func (v *Voters) stepDown(ctx context.Context, to []raft.ServerID) error {
	if len(to) == 0 {
		return errors.New("no remaining voter can lead yet")
	}

	var errs []error
	for _, id := range to {
		err := v.handOver(ctx, id)
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}

	return errors.Join(errs...)
}

// handOver transfers leadership to a voter if that responds. An attempt with a stopped one makes Raft refuse writes and
// other transfers, and a repeated one can block until Raft's backoff for that voter ends.
func (v *Voters) handOver(ctx context.Context, to raft.ServerID) error {
	probe, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()

	if !v.alive(probe, to) {
		return fmt.Errorf("%s is not responding, so it cannot lead: start it or replace it", to)
	}
	return v.cfg.Region.LeadershipTransfer(ctx, to)
}

// caughtUp asks a new voter for its progress. If its Raft is not running, it gets the keys again: it may have lost them
// or failed to start.
func (v *Voters) caughtUp(ctx context.Context, w wanted) error {
	s, err := v.cfg.Ask(ctx, w.peer)
	if err != nil {
		return err
	}
	if s.Role == "" {
		if err := v.cfg.SendKeys(ctx, w.NodeKey); err != nil {
			return err
		}
		return fmt.Errorf("%w: Raft is still starting", ErrNotCaughtUp)
	}

	own := v.cfg.Region.Status().AppliedIndex
	if s.AppliedIndex+CaughtUpEntries < own || s.AppliedIndex == 0 {
		return fmt.Errorf("%w: it is at Raft index %d of %d", ErrNotCaughtUp, s.AppliedIndex, own)
	}
	return nil
}

// safe returns an error unless a majority of the future voters responds. Raft would accept the change anyway, could not
// commit it, and would be stuck.
func (v *Voters) safe(ctx context.Context, ids []raft.ServerID) error {
	// The timeout also limits how old a response can be when the change begins.
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()

	var count atomic.Int64
	var asking sync.WaitGroup
	for _, id := range ids {
		asking.Go(func() {
			if v.alive(ctx, id) {
				count.Add(1)
			}
		})
	}

	asking.Wait()
	if alive := int(count.Load()); alive <= len(ids)/2 {
		return fmt.Errorf("too few voters are responding to commit Raft entries after this change: %d of %d",
			alive, len(ids))
	}
	return nil
}

// alive reports whether a voter's Raft is running.
func (v *Voters) alive(ctx context.Context, id raft.ServerID) bool {
	if id == v.self {
		return true
	}
	p, err := peer.Decode(string(id))
	if err != nil {
		return false
	}
	s, err := v.cfg.Ask(ctx, p)
	return err == nil && s.Role != "" && s.Role != raft.Shutdown.String()
}

func (v *Voters) forgetDone(changes []change) {
	v.mu.Lock()
	defer v.mu.Unlock()
	maps.DeleteFunc(v.attempts, func(id raft.ServerID, _ attempt) bool {
		return !slices.ContainsFunc(changes, func(c change) bool { return c.id == id })
	})
}

func (v *Voters) resign() {
	v.mu.Lock()
	defer v.mu.Unlock()
	clear(v.attempts)
	v.transfer.Store(nil)
}

// tryTransfer tries the leadership transfer that an operator requested. It reports whether the transfer is still
// pending.
func (v *Voters) tryTransfer() bool {
	t := v.transfer.Load()
	if t == nil {
		return false
	}
	if time.Now().Before(t.next) {
		return true
	}

	ctx, cancel := context.WithTimeout(v.ctx, changeTimeout)
	defer cancel()

	if err := v.handOver(ctx, t.to); err != nil {
		t.tries++
		if t.tries < transferTriesMax {
			t.next = time.Now().Add(v.cfg.retryMin)
			return true
		}
		v.cfg.Logger.Warn("leadership transfer failed", "to", string(t.to), "error", err)
	}

	v.transfer.CompareAndSwap(t, nil)
	return false
}

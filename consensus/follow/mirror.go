package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
)

// Errors of a [Mirror].
var (
	// ErrNoMirror means that the mirror is not open.
	ErrNoMirror = errors.New("the mirror of that region's ledger is not open")

	errPaused = errors.New("the mirror is paused")
	errKept   = errors.New("keeping this mirror because this region voted for its entries")
)

// Mirror is a replica of another region's ledger and state, computed by replaying all entries. Its methods are
// safe for concurrent use.
type Mirror struct {
	region  string
	set     *Mirrors
	feed    *Feed
	metrics *instrument.Set
	rebuilt prometheus.Counter
	signed  expectation
	sync    *StateSync // may be nil

	silenceCheck periodic.Task

	size      atomic.Int64  // known number of entries; 0 until the mirror was opened
	replicaMu sync.RWMutex  // guards replica; the goroutine that opens and closes it may read without the lock
	replica   MirrorReplica // nil while closed

	mu           sync.Mutex   // guards the fields below
	status       MirrorStatus // without the follower's part
	follower     *Follower
	stop         context.CancelCauseFunc // ends following; nil while the mirror does not follow
	unreadable   bool                    // a reader reported an error while the mirror was a standby
	closeErr     error
	lastSigned   int64         // size of the last checkpoint from ExpectCheckpoint
	lacksSince   time.Time     // see [Mirror.lacksSigned]
	silenceLimit time.Duration // see [checkpointSilenceMax]

	// The fields below belong to the goroutine of run or, for a standby, of [Mirrors.updateStandbys].
	updatedAt  time.Time // last update as a standby; before the first, when it became one
	retryAt    time.Time // no update as a standby before this time
	voters     []registry.Voter
	failures   int           // in a row
	suspect    bool          // the replica failed and must be checked before it is used again
	soundAt    int64         // size at the last successful check; -1: none
	notBefore  time.Time     // earliest time to discard the mirror
	rebuildIn  time.Duration // time until it may be discarded again
	discarding error         // why the mirror must be discarded before it is opened
	halted     error         // the panic after which the mirror stays closed
}

// MirrorStatus describes a mirror.
type MirrorStatus struct {
	FollowerStatus
	Region  string
	Open    bool
	Standby bool        // it is updated now and then instead of following its region; see [Mirrors.SetStandby]
	Paused  string      // why it may not grow for now; see [MirrorsConfig.Pause]
	Error   string      // why it is not open, or was last closed
	Rebuilt int         // how often it was discarded since the start
	Seal    *entry.Seal // the latest; nil before the first
	Blame   *Refusal    // what most nodes of the region send although re-execution refuses it; may be nil
	// Unverified is the state for which the mirror or its next snapshot lacks vouchers, or the zero value.
	Unverified checkpoint.StateID
}

func newMirror(s *Mirrors, region string) *Mirror {
	c := &Mirror{region: region, set: s, feed: NewFeed(0), soundAt: -1}
	c.status.Region = region
	if s.cfg.Sync != nil {
		c.sync = s.cfg.Sync(region)
	}

	c.metrics = instrument.New(s.cfg.Metrics, "bizra_mirror", of(region))
	c.rebuilt = c.metrics.Counter("rebuilt_total",
		"Number of times the mirror of another region's ledger was discarded and rebuilt.")
	c.metrics.Flag("open", "1 while the mirror of another region's ledger is open.", func() bool {
		return c.Status().Open
	})
	c.metrics.Flag("paused", "1 while mirroring of another region's ledger is paused because disk space is low or "+
		"there is evidence against that region.", func() bool {
		return c.Status().Paused != ""
	})
	c.metrics.Flag("blamed", "1 while most of a region's nodes are sending entries or checkpoints that fail "+
		"replay, or after a panic has stopped its mirror.",
		func() bool {
			return c.Status().Blame != nil
		})
	c.silenceCheck.Start(silenceCheckIdle, c.checkSilence)
	return c
}

// Status returns the mirror's status.
func (c *Mirror) Status() MirrorStatus {
	c.mu.Lock()
	st := c.status
	f := c.follower
	c.mu.Unlock()

	if st.Blame != nil {
		st.Unverified = cmp.Or(st.Blame.Unverified, st.Unverified)
	}

	st.Standby = c.set.standby.Load()
	if f != nil {
		st.FollowerStatus = f.Status()
	}
	return st
}

// Read calls fn with the current state.
func (c *Mirror) Read(fn func(*fsm.View) error) error {
	c.replicaMu.RLock()
	defer c.replicaMu.RUnlock()
	if c.replica == nil {
		return fmt.Errorf("region %q: %w", c.region, ErrNoMirror)
	}
	return fsm.WithView(c.replica, fn)
}

// Suspect reports that reading the mirror failed. The mirror is closed and checked before it is used again. If it is
// damaged, it is built again.
func (c *Mirror) Suspect(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stop != nil {
		c.stop(fmt.Errorf("%w: it cannot be read: %w", ErrReplica, err))
		return
	}
	c.unreadable = c.status.Open
}

// run follows the region until ctx ends. After a failure it waits, and then opens or rebuilds the mirror.
func (c *Mirror) run(ctx context.Context) {
	log := c.set.cfg.Logger.With("mirror_of", c.region)
	for ctx.Err() == nil {
		if waited := c.paused(ctx); waited {
			continue
		}

		moved, err := c.follow(ctx)
		if ctx.Err() != nil {
			return
		}
		if err == nil || errors.Is(err, errPaused) {
			continue
		}

		c.failed(err)
		if c.halted != nil {
			return
		}
		if moved {
			c.failures = 0
		}

		c.failures++
		wait := periodic.Backoff(reopenMin, reopenMax, c.failures)
		if c.discarding != nil {
			wait = max(0, time.Until(c.notBefore))
			log.Error("discarding and rebuilding the mirror of another region's ledger",
				"wait", wait, "error", err)
		} else {
			log.Error("the mirror of another region's ledger failed and will be reopened",
				"wait", wait, "error", err)
		}

		if errors.Is(err, errKept) {
			c.waitReadable(ctx, wait)
		} else {
			_ = periodic.Sleep(ctx, wait) // if ctx has ended, so does the loop
		}
	}
}

// waitReadable waits with an open mirror. If its region returns with new keys, this mirror shows whether it has changed
// what it recorded.
func (c *Mirror) waitReadable(ctx context.Context, wait time.Duration) {
	blame := c.Status().Blame
	if err := c.openStandby(ctx); err != nil && ctx.Err() == nil {
		c.failed(err)
	}
	// Opening a mirror clears its blame, so restore that.
	if blame != nil {
		c.note(func(st *MirrorStatus) { st.Blame = blame })
		c.set.cfg.OnRefused(blame)
	}
	_ = periodic.Sleep(ctx, wait) // if ctx has ended, so does the loop
	c.closeStandby()
}

// follow opens the mirror and follows until that fails, or state sync has replaced the store. It reports whether the
// mirror has advanced.
func (c *Mirror) follow(ctx context.Context) (moved bool, err error) {
	replica, err := c.open(ctx)
	if err != nil {
		return false, err
	}

	from := replica.Size()
	cfg := c.followerConfig(replica)
	cfg.signed = &c.signed
	cfg.OnRefused = func(r *Refusal) error { return c.refused(ctx, replica, r) }
	f, err := New(cfg)
	if err != nil {
		return false, errors.Join(err, replica.Close())
	}

	following, stop := context.WithCancelCause(ctx)
	c.attach(replica, f, stop)
	var watch periodic.Task
	watch.Start(pauseCheck, func() time.Duration { return c.checkPause(stop) })
	defer watch.Stop()
	defer stop(nil)

	stopVerifier := c.startVerifier(following, replica)
	err = f.Run(following)
	stopVerifier()

	if ctx.Err() == nil && following.Err() != nil && !isPanic(err) {
		err = context.Cause(following)
	}
	if fork, ok := errors.AsType[*forked](err); ok {
		f.demoteForgers()
		err = c.rewritten(ctx, f, fork)
	}
	if errors.Is(err, ErrContradicted) {
		// The snapshot's certificate speaks for the whole region.
		err = c.blameFork(&forked{agreeing: 1, peers: 1, at: replica.Size(), err: err})
	}
	if errors.Is(err, errLockUnproven) {
		err = c.keepAndBlame(&Refusal{
			Origin:   c.region,
			Index:    replica.Size(),
			Code:     RefusedUnproven,
			Detail:   cut(err.Error()),
			Agreeing: 1,
			Peers:    1,
		}, err)
	}
	if errors.Is(err, ErrSynced) {
		return true, c.swap()
	}

	moved = replica.Size() > from
	return moved, errors.Join(err, c.detach(replica))
}

// swap closes the replica, and replaces its store by the one from state sync.
func (c *Mirror) swap() error {
	if err := c.detach(c.replica); err != nil {
		return err
	}
	return c.sync.Swap()
}

func (c *Mirror) followerConfig(replica MirrorReplica) Config {
	cfg := &c.set.cfg
	return Config{
		Host:        cfg.Host,
		Region:      c.region,
		Replica:     replicaInTurn{replica, c.region, c.set.turns},
		Foreign:     true,
		Sync:        c.sync,
		lock:        c.lock,
		bound:       c.bound,
		inform:      c.inform,
		awaitOwn:    c.awaitOwn,
		afterFrame:  c.certifier(replica),
		Peers:       c.peers,
		OnAdvance:   func(size int64, sealed bool) { c.advanced(replica, size, sealed) },
		OnExecuted:  c.executed,
		avoidFor:    cfg.avoidFor,
		Wall:        cfg.Wall,
		OpenEntries: c.set.turns.open(c.region, cfg.OpenEntries),
		Frames:      cfg.Frames,
		Metrics:     cfg.Metrics,
		Logger:      cfg.Logger,
		open:        cfg.open,
	}
}

// certifier returns a function that records the region's certificates in a replica. A mirror needs them to write
// snapshots and to prune.
func (c *Mirror) certifier(replica MirrorReplica) func(sealedSize int64) error {
	stored, hasStore := replica.(*storedMirror)
	if !hasStore || c.set.cfg.Certificate == nil {
		return nil
	}

	var size, recorded int64
	var note []byte
	return func(sealedSize int64) error {
		// Hold on to a certificate until its seal comes, because a mirror that lags would never reach the latest.
		if size <= recorded {
			size, note = c.set.cfg.Certificate(c.region)
		}
		if size <= recorded || size > sealedSize {
			return nil
		}

		recorded = size
		_, err := stored.ApplyCertificate(note)
		return err
	}
}

// failed records an error and decides what must happen before the mirror is used again.
func (c *Mirror) failed(err error) {
	c.note(func(st *MirrorStatus) { st.Error = cut(err.Error()) })
	if cause, panicked := errors.AsType[*panicError](err); panicked {
		c.halt(cause)
		return
	}

	if errors.Is(err, ErrMirrorUnusable) || errors.Is(err, ErrForked) {
		c.discarding = err
	} else {
		c.suspect = c.suspect || errors.Is(err, ErrReplica)
	}
}

// rewritten decides about a mirror if its region has another ledger now. If the mirror must be kept, the region is
// blamed.
func (c *Mirror) rewritten(ctx context.Context, f *Follower, fork *forked) error {
	var keep int64
	var root tlog.Hash
	err := c.Read(func(v *fsm.View) (err error) {
		keep, err = c.set.cfg.Keep(c.region, v)
		if err == nil && keep > 0 {
			root, err = v.Ledger().Root(keep)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("check whether the mirror must be kept: %w", err)
	}

	// Later entries may be one peer's lie. Discarding them loses nothing.
	if keep == 0 || f.mostHave(ctx, keep, root) {
		return fork
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return c.blameFork(fork)
}

// blameFork reports that the region has dropped entries that were voted for, and returns [errKept].
func (c *Mirror) blameFork(fork *forked) error {
	return c.keepAndBlame(&Refusal{
		Origin:   c.region,
		Index:    fork.at,
		Code:     RefusedRewritten,
		Detail:   cut(fork.Error()),
		Agreeing: fork.agreeing,
		Peers:    fork.peers,
	}, fork.err)
}

// keepAndBlame raises an alarm about the region, and returns [errKept] with its cause.
func (c *Mirror) keepAndBlame(r *Refusal, cause error) error {
	c.note(func(st *MirrorStatus) { st.Blame = r })
	c.set.cfg.OnRefused(r)
	return fmt.Errorf("%w: %w", errKept, cause)
}

// open opens the replica. If necessary, it discards or checks the replica first.
func (c *Mirror) open(ctx context.Context) (MirrorReplica, error) {
	if c.halted != nil {
		return nil, c.halted
	}

	select {
	case c.set.opens <- struct{}{}:
		defer func() { <-c.set.opens }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	if c.discarding != nil {
		if err := c.set.cfg.Discard(c.region); err != nil {
			return nil, fmt.Errorf("discard the mirror of region %q: %w", c.region, err)
		}

		c.discarding = nil
		c.suspect = false
		c.soundAt = -1
		c.size.Store(0)
		c.rebuildIn = min(max(2*c.rebuildIn, rebuildMin), rebuildMax)
		c.notBefore = time.Now().Add(c.rebuildIn)
		c.rebuilt.Inc()
		c.note(func(st *MirrorStatus) {
			st.Rebuilt++
			st.Seal = nil
			st.Blame = nil
		})
	}

	var replica MirrorReplica
	err := recovering(func() (err error) {
		replica, err = c.set.cfg.Open(c.region)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("open the mirror of region %q: %w", c.region, err)
	}
	if c.suspect {
		if err := c.check(ctx, replica); err != nil {
			return nil, errors.Join(err, replica.Close())
		}
		c.suspect = false
	}

	return replica, nil
}

func (c *Mirror) check(ctx context.Context, replica MirrorReplica) error {
	err := recovering(func() error { return replica.Check(ctx) })
	switch {
	case isPanic(err):
		return err
	case err == nil:
		c.soundAt = replica.Size()
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	default:
		return unusable(err)
	}
}

// attach makes an open replica readable and announces its state. f and stop are nil for a standby.
func (c *Mirror) attach(replica MirrorReplica, f *Follower, stop context.CancelCauseFunc) {
	c.replicaMu.Lock()
	c.replica = replica
	c.replicaMu.Unlock()

	// After an error, last is nil, and the follower will report the error.
	last, _ := fsm.Query(replica, (*fsm.View).LastSeal)
	c.mu.Lock()
	c.follower = f
	c.stop = stop
	c.status.Open = true
	c.status.Seal = last
	c.unreadable = false
	c.status.Size = replica.Size()
	c.mu.Unlock()

	c.advanced(replica, replica.Size(), true)
	if last != nil {
		c.set.cfg.OnOpened(c.region)
	}
}

func (c *Mirror) detach(replica MirrorReplica) error {
	c.replicaMu.Lock()
	c.replica = nil
	c.replicaMu.Unlock()

	err := replica.Close()
	c.setFollower(nil)
	c.mu.Lock()
	defer c.mu.Unlock()

	c.stop = nil
	c.status.Open = false
	c.status.Unverified = checkpoint.StateID{}
	c.closeErr = err
	return err
}

// advanced is called after each commit and each seal.
func (c *Mirror) advanced(replica MirrorReplica, size int64, sealed bool) {
	c.size.Store(size)
	voters, err := fsm.Query(replica, (*fsm.View).Voters)
	same := func(a, b registry.Voter) bool {
		return a.NodeKey == b.NodeKey && slices.Equal(a.Addresses, b.Addresses)
	}
	// If reading failed, the follower will report the error.
	if err == nil && size > 0 && !slices.EqualFunc(voters, c.voters, same) {
		c.voters = voters
		c.set.setVoters(c.region, voters)
		if onVoters := c.set.cfg.OnVoters; onVoters != nil {
			onVoters(c.region, voters)
		}
	}
	c.note(func(st *MirrorStatus) { st.Blame = nil })
	c.feed.Advance(size, sealed)
}

func (c *Mirror) executed(s *entry.Seal) {
	c.note(func(st *MirrorStatus) { st.Seal = s })
	c.resetSilenceLimit()
	c.set.cfg.OnExecuted(c.region, s)
}

// refused reports what the region sends and re-execution refuses. Before it blames the whole region, it checks the
// mirror.
func (c *Mirror) refused(ctx context.Context, replica MirrorReplica, r *Refusal) error {
	// If an unverified state gives other results than its region, it may be the one that is false.
	if r.HasMajority() && (r.Code == RefusedOutcome || r.Code == RefusedSeal) {
		if _, verified, err := c.isVerified(replica); err == nil && !verified {
			return fmt.Errorf("%w: its imported state is unverified and differs from its region: %s",
				ErrMirrorUnusable, r.Detail)
		}
	}

	if r.HasMajority() && c.soundAt != replica.Size() {
		if err := c.check(ctx, replica); err != nil {
			return err
		}
	}
	if r.HasMajority() {
		c.note(func(st *MirrorStatus) { st.Blame = r })
	}
	c.set.cfg.OnRefused(r)
	return nil
}

func (c *Mirror) note(change func(*MirrorStatus)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(&c.status)
}

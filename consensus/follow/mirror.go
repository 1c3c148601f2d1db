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

	errPaused     = errors.New("the mirror is paused")
	errMirrorKept = errors.New("keeping this mirror because this region voted for its entries")
)

// Mirror is a replica of another region's ledger and state, computed by replaying all entries. Its methods are
// safe for concurrent use.
type Mirror struct {
	region      string
	parent      *Mirrors
	feed        *Feed
	metrics     *instrument.Set
	rebuilt     prometheus.Counter
	checkpoints checkpointTracker
	sync        *StateSync // may be nil

	silenceCheck periodic.Task

	size      atomic.Int64  // known number of entries; 0 until the mirror was opened
	replicaMu sync.RWMutex  // guards replica; the goroutine that opens and closes it may read without the lock
	replica   MirrorReplica // nil while closed

	mu               sync.Mutex   // guards the fields below
	status           MirrorStatus // without the follower's part
	follower         *Follower
	stopFollowing    context.CancelCauseFunc // ends following; nil while the mirror does not follow
	unreadable       bool                    // a reader reported an error while the mirror was a standby
	closeErr         error
	lastSignedSize   int64         // size of the last checkpoint from ExpectCheckpoint
	lacksSignedSince time.Time     // see [Mirror.lacksSignedCheckpoint]
	silenceLimit     time.Duration // see [checkpointSilenceMax]

	// The fields below belong to the goroutine of run or, for a standby, of [Mirrors.updateStandbys].
	updatedAt        time.Time // last update as a standby; before the first, when it became one
	retryAt          time.Time // no update as a standby before this time
	voters           []registry.Voter
	failures         int           // in a row
	needsCheck       bool          // the replica failed and must be checked before it is used again
	checkedSize      int64         // size at the last successful check; -1: none
	discardNotBefore time.Time     // earliest time to discard the mirror
	rebuildBackoff   time.Duration // time until it may be discarded again
	discardReason    error         // why the mirror must be discarded before it is opened
	haltErr          error         // the panic after which the mirror stays closed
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

func newMirror(parent *Mirrors, region string) *Mirror {
	m := &Mirror{region: region, parent: parent, feed: NewFeed(0), checkedSize: -1}
	m.status.Region = region
	if parent.cfg.Sync != nil {
		m.sync = parent.cfg.Sync(region)
	}

	m.metrics = instrument.New(parent.cfg.Metrics, "bizra_mirror", ledgerLabel(region))
	m.rebuilt = m.metrics.Counter("rebuilt_total",
		"Number of times the mirror of another region's ledger was discarded and rebuilt.")
	m.metrics.Flag("open", "1 while the mirror of another region's ledger is open.", func() bool {
		return m.Status().Open
	})
	m.metrics.Flag("paused", "1 while mirroring of another region's ledger is paused because disk space is low or "+
		"there is evidence against that region.", func() bool {
		return m.Status().Paused != ""
	})
	m.metrics.Flag("blamed", "1 while most of a region's nodes are sending entries or checkpoints that fail "+
		"replay, or after a panic has stopped its mirror.",
		func() bool {
			return m.Status().Blame != nil
		})
	m.silenceCheck.Start(silenceCheckIdle, m.checkSilence)
	return m
}

// Status returns the mirror's status.
func (m *Mirror) Status() MirrorStatus {
	m.mu.Lock()
	st := m.status
	f := m.follower
	m.mu.Unlock()

	if st.Blame != nil {
		st.Unverified = cmp.Or(st.Blame.Unverified, st.Unverified)
	}

	st.Standby = m.parent.standby.Load()
	if f != nil {
		st.FollowerStatus = f.Status()
	}
	return st
}

// Read calls fn with the current state.
func (m *Mirror) Read(fn func(*fsm.View) error) error {
	m.replicaMu.RLock()
	defer m.replicaMu.RUnlock()
	if m.replica == nil {
		return fmt.Errorf("region %q: %w", m.region, ErrNoMirror)
	}
	return fsm.WithView(m.replica, fn)
}

// Suspect reports that reading the mirror failed. The mirror is closed and checked before it is used again. If it is
// damaged, it is built again.
func (m *Mirror) Suspect(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stopFollowing != nil {
		m.stopFollowing(fmt.Errorf("%w: it cannot be read: %w", ErrReplica, err))
		return
	}
	m.unreadable = m.status.Open
}

// run follows the region until ctx ends. After a failure it waits, and then opens or rebuilds the mirror.
func (m *Mirror) run(ctx context.Context) {
	log := m.parent.cfg.Logger.With("mirror_of", m.region)
	for ctx.Err() == nil {
		if waited := m.waitWhilePaused(ctx); waited {
			continue
		}

		advanced, err := m.openAndFollow(ctx)
		if ctx.Err() != nil {
			return
		}
		if err == nil || errors.Is(err, errPaused) {
			continue
		}

		m.recordFailure(err)
		if m.haltErr != nil {
			return
		}
		if advanced {
			m.failures = 0
		}

		m.failures++
		wait := periodic.Backoff(reopenMin, reopenMax, m.failures)
		if m.discardReason != nil {
			wait = max(0, time.Until(m.discardNotBefore))
			log.Error("discarding and rebuilding the mirror of another region's ledger",
				"wait", wait, "error", err)
		} else {
			log.Error("the mirror of another region's ledger failed and will be reopened",
				"wait", wait, "error", err)
		}

		if errors.Is(err, errMirrorKept) {
			m.sleepWhileReadable(ctx, wait)
		} else {
			_ = periodic.Sleep(ctx, wait) // if ctx has ended, so does the loop
		}
	}
}

// sleepWhileReadable waits with an open mirror. If its region returns with new keys, this mirror shows whether it has
// changed what it recorded.
func (m *Mirror) sleepWhileReadable(ctx context.Context, wait time.Duration) {
	blame := m.Status().Blame
	if err := m.openStandby(ctx); err != nil && ctx.Err() == nil {
		m.recordFailure(err)
	}
	// Opening a mirror clears its blame, so restore that.
	if blame != nil {
		m.setStatus(func(st *MirrorStatus) { st.Blame = blame })
		m.parent.cfg.OnRefused(blame)
	}
	_ = periodic.Sleep(ctx, wait) // if ctx has ended, so does the loop
	m.closeStandby()
}

// openAndFollow opens the mirror and follows until that fails, or state sync has replaced the store. It reports whether
// the mirror has advanced.
func (m *Mirror) openAndFollow(ctx context.Context) (advanced bool, err error) {
	replica, err := m.openReplica(ctx)
	if err != nil {
		return false, err
	}

	initialSize := replica.Size()
	cfg := m.followerConfig(replica)
	cfg.checkpoints = &m.checkpoints
	cfg.OnRefused = func(r *Refusal) error { return m.handleRefusal(ctx, replica, r) }
	f, err := New(cfg)
	if err != nil {
		return false, errors.Join(err, replica.Close())
	}

	followCtx, stop := context.WithCancelCause(ctx)
	m.attachReplica(replica, f, stop)
	var pauseWatch periodic.Task
	pauseWatch.Start(pauseCheckInterval, func() time.Duration { return m.checkPause(stop) })
	defer pauseWatch.Stop()
	defer stop(nil)

	stopVerifier := m.startVerifier(followCtx, replica)
	err = f.Run(followCtx)
	stopVerifier()

	if ctx.Err() == nil && followCtx.Err() != nil && !isPanic(err) {
		err = context.Cause(followCtx)
	}
	if fork, ok := errors.AsType[*forkError](err); ok {
		f.demoteForgers()
		err = m.handleFork(ctx, f, fork)
	}
	if errors.Is(err, ErrContradicted) {
		// The snapshot's certificate speaks for the whole region.
		err = m.blameFork(&forkError{agreeing: 1, peers: 1, size: replica.Size(), err: err})
	}
	if errors.Is(err, errLockUnproven) {
		err = m.keepAndBlame(&Refusal{
			Origin:   m.region,
			Index:    replica.Size(),
			Code:     RefusedUnproven,
			Detail:   truncateError(err.Error()),
			Agreeing: 1,
			Peers:    1,
		}, err)
	}
	if errors.Is(err, ErrSynced) {
		return true, m.swapStore()
	}

	advanced = replica.Size() > initialSize
	return advanced, errors.Join(err, m.detachReplica(replica))
}

// swapStore closes the replica, and replaces its store by the one from state sync.
func (m *Mirror) swapStore() error {
	if err := m.detachReplica(m.replica); err != nil {
		return err
	}
	return m.sync.Swap()
}

func (m *Mirror) followerConfig(replica MirrorReplica) Config {
	cfg := &m.parent.cfg
	return Config{
		Host:               cfg.Host,
		Region:             m.region,
		Replica:            limitedReplica{replica, m.region, m.parent.limiter},
		Foreign:            true,
		Sync:               m.sync,
		lock:               m.attestationLock,
		retainedHead:       m.retainedHead,
		prepareLightClient: m.prepareLightClient,
		awaitOwnRegion:     m.awaitOwnRegion,
		afterFrame:         m.certificateRecorder(replica),
		Peers:              m.peers,
		OnAdvance:          func(size int64, sealed bool) { m.handleAdvance(replica, size, sealed) },
		OnExecuted:         m.handleSeal,
		avoidFor:           cfg.avoidFor,
		Wall:               cfg.Wall,
		OpenEntries:        m.parent.limiter.wrapParser(m.region, cfg.OpenEntries),
		Frames:             cfg.Frames,
		Metrics:            cfg.Metrics,
		Logger:             cfg.Logger,
		openStream:         cfg.openStream,
	}
}

// certificateRecorder returns a function that records the region's certificates in a replica. A mirror needs them to
// write snapshots and to prune.
func (m *Mirror) certificateRecorder(replica MirrorReplica) func(sealedSize int64) error {
	stored, hasStore := replica.(*storedMirror)
	if !hasStore || m.parent.cfg.Certificate == nil {
		return nil
	}

	var pendingSize, recordedSize int64
	var note []byte
	return func(sealedSize int64) error {
		// Hold on to a certificate until its seal comes, because a mirror that lags would never reach the latest.
		if pendingSize <= recordedSize {
			pendingSize, note = m.parent.cfg.Certificate(m.region)
		}
		if pendingSize <= recordedSize || pendingSize > sealedSize {
			return nil
		}

		recordedSize = pendingSize
		_, err := stored.ApplyCertificate(note)
		return err
	}
}

// recordFailure records an error and decides what must happen before the mirror is used again.
func (m *Mirror) recordFailure(err error) {
	m.setStatus(func(st *MirrorStatus) { st.Error = truncateError(err.Error()) })
	if cause, panicked := errors.AsType[*panicError](err); panicked {
		m.haltAfterPanic(cause)
		return
	}

	if errors.Is(err, ErrMirrorUnusable) || errors.Is(err, ErrForked) {
		m.discardReason = err
	} else {
		m.needsCheck = m.needsCheck || errors.Is(err, ErrReplica)
	}
}

// handleFork decides about a mirror if its region has another ledger now. If the mirror must be kept, the region is
// blamed.
func (m *Mirror) handleFork(ctx context.Context, f *Follower, fork *forkError) error {
	var keep int64
	var root tlog.Hash
	err := m.Read(func(v *fsm.View) (err error) {
		keep, err = m.parent.cfg.Keep(m.region, v)
		if err == nil && keep > 0 {
			root, err = v.Ledger().Root(keep)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("check whether the mirror must be kept: %w", err)
	}

	// Later entries may be one peer's lie. Discarding them loses nothing.
	if keep == 0 || f.majorityHasPrefix(ctx, keep, root) {
		return fork
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return m.blameFork(fork)
}

// blameFork reports that the region has dropped entries that were voted for, and returns [errMirrorKept].
func (m *Mirror) blameFork(fork *forkError) error {
	return m.keepAndBlame(&Refusal{
		Origin:   m.region,
		Index:    fork.size,
		Code:     RefusedRewritten,
		Detail:   truncateError(fork.Error()),
		Agreeing: fork.agreeing,
		Peers:    fork.peers,
	}, fork.err)
}

// keepAndBlame raises an alarm about the region, and returns [errMirrorKept] with its cause.
func (m *Mirror) keepAndBlame(r *Refusal, cause error) error {
	m.setStatus(func(st *MirrorStatus) { st.Blame = r })
	m.parent.cfg.OnRefused(r)
	return fmt.Errorf("%w: %w", errMirrorKept, cause)
}

// openReplica opens the replica. If necessary, it discards or checks the replica first.
func (m *Mirror) openReplica(ctx context.Context) (MirrorReplica, error) {
	if m.haltErr != nil {
		return nil, m.haltErr
	}

	select {
	case m.parent.openSlots <- struct{}{}:
		defer func() { <-m.parent.openSlots }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	if m.discardReason != nil {
		if err := m.parent.cfg.Discard(m.region); err != nil {
			return nil, fmt.Errorf("discard the mirror of region %q: %w", m.region, err)
		}

		m.discardReason = nil
		m.needsCheck = false
		m.checkedSize = -1
		m.size.Store(0)
		m.rebuildBackoff = min(max(2*m.rebuildBackoff, rebuildMin), rebuildMax)
		m.discardNotBefore = time.Now().Add(m.rebuildBackoff)
		m.rebuilt.Inc()
		m.setStatus(func(st *MirrorStatus) {
			st.Rebuilt++
			st.Seal = nil
			st.Blame = nil
		})
	}

	var replica MirrorReplica
	err := catchPanic(func() (err error) {
		replica, err = m.parent.cfg.Open(m.region)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("open the mirror of region %q: %w", m.region, err)
	}
	if m.needsCheck {
		if err := m.checkReplica(ctx, replica); err != nil {
			return nil, errors.Join(err, replica.Close())
		}
		m.needsCheck = false
	}

	return replica, nil
}

func (m *Mirror) checkReplica(ctx context.Context, replica MirrorReplica) error {
	err := catchPanic(func() error { return replica.Check(ctx) })
	switch {
	case isPanic(err):
		return err
	case err == nil:
		m.checkedSize = replica.Size()
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	default:
		return markUnusable(err)
	}
}

// attachReplica makes an open replica readable and announces its state. f and stop are nil for a standby.
func (m *Mirror) attachReplica(replica MirrorReplica, f *Follower, stop context.CancelCauseFunc) {
	m.replicaMu.Lock()
	m.replica = replica
	m.replicaMu.Unlock()

	// After an error, last is nil, and the follower will report the error.
	last, _ := fsm.Query(replica, (*fsm.View).LastSeal)
	m.mu.Lock()
	m.follower = f
	m.stopFollowing = stop
	m.status.Open = true
	m.status.Seal = last
	m.unreadable = false
	m.status.Size = replica.Size()
	m.mu.Unlock()

	m.handleAdvance(replica, replica.Size(), true)
	if last != nil {
		m.parent.cfg.OnOpened(m.region)
	}
}

func (m *Mirror) detachReplica(replica MirrorReplica) error {
	m.replicaMu.Lock()
	m.replica = nil
	m.replicaMu.Unlock()

	err := replica.Close()
	m.setFollower(nil)
	m.mu.Lock()
	defer m.mu.Unlock()

	m.stopFollowing = nil
	m.status.Open = false
	m.status.Unverified = checkpoint.StateID{}
	m.closeErr = err
	return err
}

// handleAdvance is called after each commit and each seal.
func (m *Mirror) handleAdvance(replica MirrorReplica, size int64, sealed bool) {
	m.size.Store(size)
	voters, err := fsm.Query(replica, (*fsm.View).Voters)
	same := func(a, b registry.Voter) bool {
		return a.NodeKey == b.NodeKey && slices.Equal(a.Addresses, b.Addresses)
	}
	// If reading failed, the follower will report the error.
	if err == nil && size > 0 && !slices.EqualFunc(voters, m.voters, same) {
		m.voters = voters
		m.parent.setVoters(m.region, voters)
		if onVoters := m.parent.cfg.OnVoters; onVoters != nil {
			onVoters(m.region, voters)
		}
	}
	m.setStatus(func(st *MirrorStatus) { st.Blame = nil })
	m.feed.Advance(size, sealed)
}

func (m *Mirror) handleSeal(s *entry.Seal) {
	m.setStatus(func(st *MirrorStatus) { st.Seal = s })
	m.resetSilenceLimit()
	m.parent.cfg.OnExecuted(m.region, s)
}

// handleRefusal reports what the region sends and re-execution refuses. Before it blames the whole region, it checks
// the mirror.
func (m *Mirror) handleRefusal(ctx context.Context, replica MirrorReplica, r *Refusal) error {
	// If an unverified state gives other results than its region, it may be the one that is false.
	if r.HasMajority() && (r.Code == RefusedOutcome || r.Code == RefusedSeal) {
		if _, verified, err := m.isVerified(replica); err == nil && !verified {
			return fmt.Errorf("%w: its imported state is unverified and differs from its region: %s",
				ErrMirrorUnusable, r.Detail)
		}
	}

	if r.HasMajority() && m.checkedSize != replica.Size() {
		if err := m.checkReplica(ctx, replica); err != nil {
			return err
		}
	}
	if r.HasMajority() {
		m.setStatus(func(st *MirrorStatus) { st.Blame = r })
	}
	m.parent.cfg.OnRefused(r)
	return nil
}

func (m *Mirror) setStatus(change func(*MirrorStatus)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change(&m.status)
}

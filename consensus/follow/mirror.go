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
	cpu         *cpuShare
	feed        *Feed
	metrics     *instrument.Set
	rebuilt     prometheus.Counter
	checkpoints checkpointTracker
	sync        *StateSync // may be nil

	silenceCheck periodic.Task // runs checkSilence

	size      atomic.Int64  // known number of entries; 0 until the mirror was opened
	replicaMu sync.RWMutex  // guards replica; the goroutine that opens and closes it may read without the lock
	replica   MirrorReplica // nil while closed

	mu               sync.Mutex              // guards the fields below
	status           MirrorStatus            // Status overlays it with that of follower
	follower         *Follower               // nil unless a follower is running
	stopFollowing    context.CancelCauseFunc // nil unless the mirror follows its region
	unreadable       bool                    // a reader reported an error while the mirror was a standby
	closeErr         error                   // from the last time that the replica was closed
	lastSignedSize   int64                   // size of the last checkpoint from ExpectCheckpoint
	lacksSignedSince time.Time               // since when [Mirror.lacksSignedCheckpoint] has been true
	silenceLimit     time.Duration           // see [checkpointSilenceMax]

	// The fields below belong to the goroutine of run. For a standby, they belong to that of its update while
	// isUpdating is set, and otherwise to that of [Mirrors.updateStandbys].
	isUpdating       atomic.Bool
	updatedAt        time.Time // last update as a standby; before the first, when it became one
	retryAt          time.Time // no update as a standby before this time
	voters           []registry.Voter
	failures         int           // consecutive
	needsCheck       bool          // the replica failed and must be checked before it is used again
	checkedSize      int64         // size at the last successful check; -1: none
	discardNotBefore time.Time     // earliest time to discard the mirror
	rebuildBackoff   time.Duration // minimum time between the last discard and the next
	discardReason    error         // if set, the mirror is discarded before it is opened again
	haltErr          error         // the panic after which the mirror stays closed
}

// MirrorStatus describes a mirror.
type MirrorStatus struct {
	FollowerStatus
	Region     string
	Created    time.Time // when this process began to mirror the region
	Open       bool
	Standby    bool                      // see [Mirrors.SetStandby]
	Paused     string                    // why it may not grow for now; see [MirrorsConfig.Pause]
	Error      string                    // why it is not open, or was last closed
	Rebuilt    int                       // how many times it was discarded since the start
	Checkpoint *entry.UnsignedCheckpoint // the latest; nil before the first
	Blame      *Refusal                  // what most nodes of the region send although replay rejects it; may be nil
	// Unverified is the state for which the mirror or its next snapshot lacks vouchers, or the zero value.
	Unverified checkpoint.StateID
}

// Staleness returns an upper bound for how long the mirror has been out of date, not counting the time before Created.
// A mirror that has just started has never been up to date, but is not late yet.
func (s *MirrorStatus) Staleness() time.Duration {
	sinceCreated := time.Since(s.Created)

	// Age stops growing when the follower stops.
	if !s.Open || s.Paused != "" {
		return sinceCreated
	}
	return min(s.Age, sinceCreated)
}

// newMirror returns a closed mirror. It registers the mirror's metrics and starts the task that detects a silent peer,
// both of which [Mirrors.Close] undoes.
func newMirror(parent *Mirrors, region string) *Mirror {
	m := &Mirror{region: region, parent: parent, feed: NewFeed(0), checkedSize: -1}
	m.cpu = parent.scheduler.shareOf(region)
	m.status.Region = region
	m.status.Created = time.Now()
	if parent.cfg.Sync != nil {
		m.sync = parent.cfg.Sync(region)
	}

	m.metrics = instrument.New(parent.cfg.Metrics, "bizra_mirror", ledgerLabel(region))
	m.rebuilt = m.metrics.Counter("rebuilt_total",
		"Number of times the mirror of another region's ledger was discarded and rebuilt.")
	m.metrics.Flag("open", "1 while the mirror of another region's ledger is open.", func() bool {
		return m.Status().Open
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

	// A state that no signatures confirm is either that of a rejected snapshot, which is part of the blame on the
	// region, or the mirror's own.
	if st.Blame != nil {
		st.Unverified = cmp.Or(st.Blame.Unverified, st.Unverified)
	}

	st.Standby = m.parent.standby.Load()
	if f != nil {
		st.FollowerStatus = f.Status()
	}
	return st
}

// Read calls fn with a view of the mirror's current state. It returns [ErrNoMirror] if the mirror is closed, or
// is being opened or closed.
func (m *Mirror) Read(fn func(*fsm.View) error) error {
	// Closing waits for open views, which takes long during a large snapshot, and blocks new readers. They must not
	// wait, because one goroutine reads all mirrors for attestation.
	if !m.replicaMu.TryRLock() {
		return fmt.Errorf("region %q: %w", m.region, ErrNoMirror)
	}
	defer m.replicaMu.RUnlock()

	if m.replica == nil {
		return fmt.Errorf("region %q: %w", m.region, ErrNoMirror)
	}
	return fsm.WithView(m.replica, fn)
}

// ReportReadError reports that reading the mirror failed with err. The mirror is closed, and its store is checked
// before it is used again. If the store is damaged, the mirror is rebuilt.
func (m *Mirror) ReportReadError(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stopFollowing != nil {
		m.stopFollowing(fmt.Errorf("%w: it cannot be read: %w", ErrReplica, err))
		return
	}

	// A mirror that is paused, or only updated periodically, has no follower to stop. Its goroutine polls this flag in
	// closeUnreadable.
	m.unreadable = m.status.Open
}

// run keeps this node's copy of another region's ledger up to date, until ctx ends or a panic halts the mirror. After a
// failure, it backs off and then reopens or rebuilds the mirror.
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

		// The region may have dropped entries that this region has cosigned. The mirror may be their last copy, so it
		// stays readable.
		if errors.Is(err, errMirrorKept) {
			m.sleepWhileReadable(ctx, wait)
		} else {
			_ = periodic.Sleep(ctx, wait) // if ctx has ended, so does the loop
		}
	}
}

// sleepWhileReadable keeps the mirror open for readers, without following, until wait has passed or ctx ends. It is for
// a mirror with cosigned entries that its region no longer proves to have. If that region later asks to rejoin the
// federation with new keys, this mirror shows whether it has rewritten its ledger.
func (m *Mirror) sleepWhileReadable(ctx context.Context, wait time.Duration) {
	blame := m.Status().Blame
	if err := m.openStandby(ctx); err != nil && ctx.Err() == nil {
		m.recordFailure(err)
	}
	// Opening a mirror clears its blame, the alarm about its region, so raise that again.
	if blame != nil {
		m.setStatus(func(st *MirrorStatus) { st.Blame = blame })
		m.parent.cfg.OnRefused(blame)
	}
	_ = periodic.Sleep(ctx, wait) // if ctx has ended, so does the loop
	m.closeStandby()
}

// openAndFollow opens the replica, runs a follower on it until that stops, and closes the replica. It returns why the
// follower stopped, or nil if state sync has replaced the store with one built from a snapshot. advanced reports
// whether the mirror has gained entries.
func (m *Mirror) openAndFollow(ctx context.Context) (advanced bool, err error) {
	replica, err := m.openReplica(ctx)
	if err != nil {
		return false, err
	}

	initialSize := replica.Size()
	cfg := m.followerConfig(replica)
	cfg.checkpoints = &m.checkpoints
	cfg.OnRefused = func(r *Refusal) error { return m.handleRefusal(ctx, replica, r) }
	follower, err := New(cfg)
	if err != nil {
		return false, errors.Join(err, replica.Close())
	}

	followCtx, stop := context.WithCancelCause(ctx)
	m.attachReplica(replica, follower, stop)
	var pauseWatch periodic.Task
	pauseWatch.Start(pauseCheckInterval, func() time.Duration { return m.checkPause(stop) })
	defer pauseWatch.Stop()
	defer stop(nil)

	// If the mirror started from a snapshot, verify that state in the background after each key change.
	stopVerifier := m.startVerifier(followCtx, replica)
	err = follower.Run(followCtx)
	stopVerifier()

	// If checkPause or ReportReadError has stopped the follower, Run returns only context.Canceled. Use their cause
	// instead.
	if ctx.Err() == nil && followCtx.Err() != nil && !isPanic(err) {
		err = context.Cause(followCtx)
	}

	// Most peers have a different ledger than the mirror.
	if fork, ok := errors.AsType[*forkError](err); ok {
		follower.demoteForgers()
		err = m.handleFork(ctx, follower, fork)
	}

	// A certified snapshot contradicts the mirror. A certificate represents the whole region, so no majority of peers
	// is needed.
	if errors.Is(err, ErrContradicted) {
		err = m.blameFork(&forkError{agreeing: 1, peers: 1, size: replica.Size(), err: err})
	}

	// The snapshot lacks the hashes to show that it extends what this region has cosigned.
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

// swapStore closes the replica, and replaces its store with the one that state sync has built.
func (m *Mirror) swapStore() error {
	if err := m.detachReplica(m.replica); err != nil {
		return err
	}
	return m.sync.Swap()
}

// followerConfig returns the configuration of a follower that applies the mirrored region's entries to replica. It
// leaves OnRefused and the tracker of signed checkpoints unset. Both serve to blame peers, which a standby mirror, one
// that is only updated periodically, never does.
func (m *Mirror) followerConfig(replica MirrorReplica) Config {
	cfg := &m.parent.cfg
	return Config{
		Host:               cfg.Host,
		Region:             m.region,
		Replica:            replica,
		cpu:                m.cpu,
		Foreign:            true,
		Sync:               m.sync,
		attestationLock:    m.attestationLock,
		retainedHead:       m.retainedHead,
		prepareLightClient: m.prepareLightClient,
		awaitOwnRegion:     m.awaitOwnRegion,
		afterFrame:         m.certificateRecorder(replica),
		Peers:              m.peers,
		OnAdvance:          func(size int64, sealed bool) { m.handleAdvance(replica, size, sealed) },
		OnExecuted:         m.handleCheckpoint,
		avoidFor:           cfg.avoidFor,
		Wall:               cfg.Wall,
		ParseEntries:       cfg.ParseEntries,
		Frames:             cfg.Frames,
		Metrics:            cfg.Metrics,
		Logger:             cfg.Logger,
		openStream:         cfg.openStream,
	}
}

// certificateRecorder returns a [Config.afterFrame] hook that stores the region's certificates in replica, once that
// has computed the same checkpoints. The hook gets the size of the last checkpoint. A mirror needs certificates to
// write snapshots and to prune. It returns nil if replica cannot store certificates, or if there is no source of them.
func (m *Mirror) certificateRecorder(replica MirrorReplica) func(sealedSize int64) error {
	stored, hasStore := replica.(*storedMirror)
	if !hasStore || m.parent.cfg.Certificate == nil {
		return nil
	}

	var pendingSize, recordedSize int64
	var note []byte
	return func(sealedSize int64) error {
		// Keep a pending certificate until its checkpoint arrives. A lagging mirror that always switched to the latest
		// one would never reach it.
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

// recordFailure shows err in the status, and decides what must happen before the mirror is used again. A panic halts it
// permanently, an unusable or forked store must be discarded, and a replica that failed must be checked.
func (m *Mirror) recordFailure(err error) {
	m.setStatus(func(st *MirrorStatus) { st.Error = truncateError(err.Error()) })
	if cause, panicked := errors.AsType[*panicError](err); panicked {
		m.haltAfterPanic(cause)
		return
	}

	if errors.Is(err, ErrMirrorUnusable) || errors.Is(err, ErrForked) {
		m.discardReason = err // openReplica acts on this, and on needsCheck
	} else {
		m.needsCheck = m.needsCheck || errors.Is(err, ErrReplica)
	}
}

// handleFork decides what to do with a mirror whose ledger differs from that of most of the region's peers. It returns
// fork, which makes the caller discard the mirror, unless the region no longer has entries that this region has
// cosigned or a quorum has certified. The mirror may then be their last copy, so it blames the region and returns
// [errMirrorKept].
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

	// If the region still has the prefix that must be kept, the fork is in later entries, which a single peer may have
	// forged. Discarding them loses nothing.
	if keep == 0 || f.majorityHasPrefix(ctx, keep, root) {
		return fork
	}

	// Canceled probes look like missing entries, and must not raise an alarm.
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return m.blameFork(fork)
}

// blameFork raises the alarm that the mirrored region has dropped entries that were cosigned. It returns
// [errMirrorKept], so that the mirror, which still has them, is not discarded.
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

// keepAndBlame raises the alarm about the mirrored region: it shows r, which says what was rejected, in the status and
// reports it to OnRefused. It returns [errMirrorKept], which keeps the mirror from being discarded, together with
// cause.
func (m *Mirror) keepAndBlame(r *Refusal, cause error) error {
	m.setStatus(func(st *MirrorStatus) { st.Blame = r })
	m.parent.cfg.OnRefused(r)
	return fmt.Errorf("%w: %w", errMirrorKept, cause)
}

// openReplica opens the mirror's store and returns its replica, which readers cannot see before attachReplica. If an
// earlier failure requires it, the store is discarded before it is opened, or checked afterward.
func (m *Mirror) openReplica(ctx context.Context) (MirrorReplica, error) {
	// The entry that caused the panic would be replayed again.
	if m.haltErr != nil {
		return nil, m.haltErr
	}

	if m.discardReason != nil {
		if err := m.parent.cfg.Discard(m.region); err != nil {
			return nil, fmt.Errorf("discard the mirror of region %q: %w", m.region, err)
		}

		m.discardReason = nil
		m.needsCheck = false
		m.checkedSize = -1
		m.size.Store(0)

		// Space out rebuilds, because a region that serves a different ledger each time could force them endlessly.
		m.rebuildBackoff = min(max(2*m.rebuildBackoff, rebuildMin), rebuildMax)
		m.discardNotBefore = time.Now().Add(m.rebuildBackoff)
		m.rebuilt.Inc()
		m.setStatus(func(st *MirrorStatus) {
			st.Rebuilt++
			st.Checkpoint = nil
			st.Blame = nil
		})
	}

	var replica MirrorReplica
	open := func() (err error) {
		replica, err = m.parent.cfg.Open(m.region)
		return err
	}
	if err := catchPanic(func() error { return m.cpu.run(open) }); err != nil {
		return nil, fmt.Errorf("open the mirror of region %q: %w", m.region, err)
	}

	// One frame can take minutes. It must not keep its turn, or delay a change of mode or of the federation document,
	// for which all mirrors are closed.
	if stored, hasStore := replica.(*storedMirror); hasStore {
		stored.yield = func() error {
			m.cpu.yield()
			return ctx.Err()
		}
	}

	if m.needsCheck {
		if err := m.checkReplica(ctx, replica); err != nil {
			return nil, errors.Join(err, replica.Close())
		}
		m.needsCheck = false
	}

	return replica, nil
}

// checkReplica verifies all data of replica, and records the size at which it was intact. If it is damaged, the error
// wraps [ErrMirrorUnusable].
func (m *Mirror) checkReplica(ctx context.Context, replica MirrorReplica) error {
	check := func() error { return replica.Check(ctx) }
	err := catchPanic(func() error { return m.cpu.run(check) })
	switch {
	case isPanic(err):
		return err
	case err == nil:
		m.checkedSize = replica.Size()
		return nil
	// An interrupted check says nothing about the data.
	case ctx.Err() != nil:
		return ctx.Err()
	default:
		return markUnusable(err)
	}
}

// attachReplica makes an open replica visible to readers, and announces its size and the mirrored region's voters. f is
// its follower, and stop cancels that. Both are nil for a mirror that is only open for reading.
func (m *Mirror) attachReplica(replica MirrorReplica, f *Follower, stop context.CancelCauseFunc) {
	m.replicaMu.Lock()
	m.replica = replica
	m.replicaMu.Unlock()

	// Read the last checkpoint that the replica has computed. After an error, last is nil, and the follower will report
	// the error.
	last, _ := fsm.Query(replica, (*fsm.View).LastCheckpoint)
	m.mu.Lock()
	m.follower = f
	m.stopFollowing = stop
	m.status.Open = true
	m.status.Checkpoint = last
	m.unreadable = false
	m.status.Size = replica.Size()
	m.mu.Unlock()

	// true tells the streams that serve this mirror that there may be a new checkpoint.
	m.handleAdvance(replica, replica.Size(), true)
	if last != nil {
		m.parent.cfg.OnOpened(m.region)
	}
}

// detachReplica hides replica from readers, closes it, and marks the mirror as closed. It waits for current readers to
// finish, and returns the error of Close.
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
	m.closeErr = err // for Mirrors.Close
	return err
}

// handleAdvance is called after replica has committed entries or a checkpoint, and when it is opened. It publishes the
// new size and any change of the mirrored region's voters. It also clears the blame, the alarm that the region sends
// data that replay rejects.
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

// handleCheckpoint is called with each checkpoint of the mirrored region that replay has reproduced. It records it as
// the latest one, and passes it on to [MirrorsConfig.OnExecuted].
func (m *Mirror) handleCheckpoint(s *entry.UnsignedCheckpoint) {
	m.setStatus(func(st *MirrorStatus) { st.Checkpoint = s })
	m.resetSilenceLimit()
	m.parent.cfg.OnExecuted(m.region, s)
}

// handleRefusal is called when replay rejects an entry or a checkpoint from another region, and passes r on to
// [MirrorsConfig.OnRefused]. If most peers sent the same data, it blames the region, but only after it has ruled out
// that the mirror is at fault. If the mirror is, it returns an error that stops the follower.
func (m *Mirror) handleRefusal(ctx context.Context, replica MirrorReplica, r *Refusal) error {
	// Replay gave a different result than the region. If the mirror started from a snapshot that is not verified under
	// the active keys, its state may be forged. Then rebuild the mirror instead of blaming the region.
	if r.HasMajority() && (r.Code == RefusedOutcome || r.Code == RefusedCheckpoint) {
		if _, verified, err := m.isVerified(replica); err == nil && !verified {
			return fmt.Errorf("%w: its imported state is unverified and differs from its region: %s",
				ErrMirrorUnusable, r.Detail)
		}
	}

	// A damaged mirror would reject the entries of an honest region, so check it first, once for each size.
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

// setStatus calls change with the mirror's status while it holds mu.
func (m *Mirror) setStatus(change func(*MirrorStatus)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change(&m.status)
}

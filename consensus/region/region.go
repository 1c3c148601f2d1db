package region

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/internal/periodic"
)

// Region is this node's part in its region's Raft. The node is a voter, or a non-voter that will become one.
type Region struct {
	cfg           Config
	id            raft.ServerID
	disk          *disk
	snapshots     *snapshotStore
	logs          *logStore
	replica       *replica
	attachmentLog *attachmentstore.Log // opened by Start
	erasure       pendingErasure
	gate          proposalGate
	diskSpace     *diskMonitor
	writeTimes    writeTimes
	progress      voterProgress
	readBarrier   sharedBarrier
	seals         sealSchedule
	raft          atomic.Pointer[raft.Raft] // nil before Raft runs

	ctx             context.Context // ends with Close or a failure
	cancel          context.CancelFunc
	closing         <-chan struct{} // ctx.Done()
	workers         sync.WaitGroup
	inFlight        sync.WaitGroup  // requests that Raft has not responded; see begin
	maintenanceCh   chan struct{}   // wakes maintain
	compactCh       chan chan error // asks maintain to cut the log, and gets the result
	appliedCh       chan struct{}   // wakes a leader that had nothing to seal
	raftStarted     chan struct{}   // closed when Raft runs
	removeAddedOnce sync.Once

	sealedSize atomic.Int64 // size of the ledger at the last seal, -1 before one is seen
	// sealRetryAt is set while too many seals wait for certificates. Before that time, no seal is proposed unless the
	// ledger grows.
	sealRetryAt        atomic.Pointer[time.Time]
	sealAttemptSize    atomic.Int64                  // size of the ledger when a seal was last committed or withheld
	snapshotDue        atomic.Bool                   // a snapshot is due
	logBytesAtSnapshot atomic.Uint64                 // bytes stored in the log when the last snapshot was taken
	transferMu         sync.Mutex                    // held during a leadership transfer
	blockedWrites      atomic.Pointer[blockedWrites] // since when Raft refuses writes because of a transfer, or nil
	lastEntry          atomic.Pointer[LogPosition]   // of the log; nil until it is known
	headStart          atomic.Pointer[headStart]     // nil once there is a leader; see supportsCandidate
	startCalled        atomic.Bool                   // Start was called
	isEarlyCandidate   atomic.Bool                   // this voter requests votes before the others
	lastGoodClock      atomic.Value                  // clockSample of the last good comparison
	clockJumpCh        chan struct{}                 // wakes the leader if its clock was changed
	bestClockVoter     atomic.Value                  // raft.ServerID of the other voter closest to the median clock

	mu              sync.Mutex // guards what follows
	transport       *transport // nil before Raft runs
	phase           Phase
	senders         []raft.ServerID    // may send Raft entries to this added node, until a configuration lists it
	committedConfig raft.Configuration // last applied configuration
	failure         error
	closed          bool
}

// New creates a Region without using the disk or the network.
func New(cfg Config) (*Region, error) {
	cfg = cfg.withDefaults()
	if cfg.SealInterval < 0 {
		return nil, fmt.Errorf("region: invalid checkpoint interval %v: must be positive", cfg.SealInterval)
	}

	region := &Region{
		cfg:           cfg,
		disk:          &disk{},
		maintenanceCh: make(chan struct{}, 1),
		compactCh:     make(chan chan error),
		clockJumpCh:   make(chan struct{}, 1),
		appliedCh:     make(chan struct{}, 1),
		raftStarted:   make(chan struct{}),
	}

	region.id = cfg.Network.Local()
	if err := raft.ValidateConfig(cfg.raftConfig(region.id)); err != nil {
		return nil, fmt.Errorf("region: %w", err)
	}

	region.ctx, region.cancel = context.WithCancel(context.Background())
	region.closing = region.ctx.Done()
	region.erasure.reports = make(chan erasureReport, 1)
	region.sealedSize.Store(-1)
	region.seals.wake = make(chan struct{}, 1)
	region.diskSpace = newDiskMonitor(cfg)
	region.gate.isClockSteady = region.isClockSteady
	region.gate.reject(ErrNotLeader)
	region.readBarrier.send = region.awaitBarrier
	region.readBarrier.sendLock = make(chan struct{}, 1)
	region.snapshots = &snapshotStore{
		dir: region.path(snapshotsName), stateDir: region.path(stateName), disk: region.disk, logger: cfg.Logger,
		verify: cfg.VerifyState, freeSpace: cfg.FreeSpace,
	}
	region.replica = &replica{
		openState:        func() (StateMachine, error) { return cfg.OpenState(region.path(stateName)) },
		snapshots:        region.snapshots,
		alignLog:         func(p *snapshotPointer) error { return region.logs.onSnapshotInstalled(p) },
		applyTimeout:     applyTimeout,
		decoder:          newProofDecoder(),
		fail:             region.fail,
		failure:          region.Failed,
		onConfiguration:  region.onConfiguration,
		onApplied:        region.onApplied,
		onReplacing:      region.setAsideOldState,
		onOpened:         region.onStateOpened,
		onCopied:         func(dir string) error { return region.attachmentLog.Attachments.LinkTo(dir) },
		storeAttachments: region.storeAttachments,
		syncAttachments:  func() error { return region.attachmentLog.Attachments.Sync() },
	}

	region.snapshots.copyState = region.replica.copyState
	return region, nil
}

// Start opens the data directory and starts Raft. An initial voter first waits for the other initial voters, until ctx
// ends. If Start fails, nothing is left running, and the Region cannot be used again.
func (r *Region) Start(ctx context.Context) (err error) {
	if r.startCalled.Swap(true) {
		return errors.New("start the region: already started")
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("start the region: %w", err)
			r.undoStart()
		}
	}()

	if err := r.openDataDir(); err != nil {
		return err
	}
	if r.cfg.MayStart != nil {
		if err := r.cfg.MayStart(ctx); err != nil {
			return err
		}
	}
	if err := r.prepareDataDir(ctx); err != nil {
		return err
	}
	if p := r.snapshots.latest(); p != nil {
		if index := r.replica.appliedIndex.Load(); index < p.Applied {
			return fmt.Errorf("%w: state at index %d, snapshot at %d", errBehindSnapshot, index, p.Applied)
		}
		r.onConfiguration(p.Configuration)
		if err := r.logs.alignWithSnapshot(p); err != nil {
			return err
		}
	}

	if r.Phase() == PhaseUnknown {
		r.setPhase(PhaseStarted)
	}
	if err := r.checkMayVote(ctx); err != nil {
		return err
	}
	if err := r.Failed(); err != nil {
		return err
	}
	return r.startRaft()
}

// checkMayVote calls Config.MayVote if this voter may have voted before.
func (r *Region) checkMayVote(ctx context.Context) error {
	if r.Phase() != PhasePast {
		return nil
	}

	last, err := r.lastLogPosition()
	if err != nil {
		return err
	}
	r.lastEntry.Store(&last)

	longest, err := r.cfg.MayVote(ctx, last.Index)
	r.headStart.Store(&headStart{longest: longest, until: time.Now().Add(headStartTimeouts * r.cfg.ElectionTimeout)})
	return err
}

func (r *Region) openDataDir() error {
	if err := os.MkdirAll(r.cfg.DataDir, dirMode); err != nil {
		return fmt.Errorf("create the data directory: %w", err)
	}
	if err := openSnapshots(r.snapshots); err != nil {
		return err
	}

	backing, err := r.cfg.OpenLog(r.path(raftName))
	if err != nil {
		return err
	}

	r.attachmentLog, err = attachmentstore.OpenLog(backing, r.path(attachmentsName), r.snapshots.latestIndex())
	if err != nil {
		return errors.Join(err, backing.Close())
	}

	backing = &attachmentLog{Log: r.attachmentLog, StableStore: backing, backing: backing}
	store := &watchedStore{backing: backing, timeout: r.cfg.StoreTimeout, onFailure: r.fail, writeTimes: &r.writeTimes}
	r.logs = newLogStore(store, r.IsLeader, r.onStored)
	r.logs.onStoring = r.onStoring
	r.logs.oldestRetained = r.oldestRetainedIndex
	r.logs.slowestFollower = r.progress.slowestLiveIndex
	r.logs.spareBytes = r.diskSpace.spareBytes
	r.logs.onEarlyCompaction = r.logEarlyCompaction
	r.logs.canOverlap = r.canOverlapWrites
	r.logs.trailingEntries = r.cfg.TrailingEntries
	r.logs.trailingBytes = r.cfg.TrailingBytes

	r.replica.mu.Lock() // ReadStale may already be called
	defer r.replica.mu.Unlock()

	if err := r.replica.loadState(); err != nil {
		return err
	}
	return r.attachmentLog.Restore(r.replica.state, r.replica.appliedIndex.Load())
}

// startRaft runs NewRaft in its own goroutine, because logStore.GetLog ends the goroutine if it cannot read the log.
func (r *Region) startRaft() error {
	transport := newTransport(transportConfig{
		Network:           r.cfg.Network,
		Admit:             r.admitRPC,
		CheckAcknowledged: r.checkAcknowledged,
		CheckLeaderLog:    r.checkLeaderLog,
		MayLead:           r.supportsCandidate,
		RPCTimeout:        r.cfg.RPCTimeout,
		TransferTimeout:   r.cfg.ElectionTimeout,
		HeartbeatInterval: r.cfg.heartbeatInterval(),
		LogGrown:          r.logs.appends.appendedAfter,
		Stored:            r.logs.awaitDurable,
		Receive:           r.snapshots.receive,
		Progress:          &r.progress,
		Logger:            r.cfg.Logger,
		OnRefused:         r.cfg.Hooks.RPCRefused,
	})

	r.mu.Lock()
	r.transport = transport
	r.mu.Unlock()

	result := make(chan error, 1)
	go func() {
		// This error remains if the goroutine is ended before NewRaft returns.
		err := errors.New("start Raft: its log cannot be read")
		defer func() {
			if p := recover(); p != nil {
				err = fmt.Errorf("start Raft: %v", p)
			}
			result <- err
		}()

		var rf *raft.Raft
		rf, err = raft.NewRaft(r.cfg.raftConfig(r.id), r.replica, r.logs, r.logs, r.snapshots, transport)
		if err == nil {
			r.raft.Store(rf)
			close(r.raftStarted)
		}
	}()

	if err := <-result; err != nil {
		return errors.Join(err, r.Failed())
	}

	r.diskSpace.refresh()
	if !r.cfg.Alone {
		r.workers.Go(r.watchDisk)
	}
	r.workers.Go(r.watchLeadership)
	r.workers.Go(r.runMaintenance)
	r.workers.Go(r.logCompletedErasures)
	r.workers.Go(func() { r.replica.decoder.run(r.closing) })
	return nil
}

// canOverlapWrites reports whether this node may send Raft entries before it has written them; see [overlappedLog].
func (r *Region) canOverlapWrites() bool {
	s, ok := r.logs.watchedStore.backing.(writesFirst)
	return r.IsLeader() && !(ok && s.WritesFirst()) && len(r.otherVoters()) > 0
}

func (r *Region) otherVoters() (ids []raft.ServerID) {
	for _, s := range r.Configuration().Servers {
		if s.ID != r.id && s.Suffrage == raft.Voter {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// admitRPC reports whether a peer may send a Raft RPC. Voters of the latest or the last committed configuration may.
func (r *Region) admitRPC(from raft.ServerID, command any) error {
	// The transport already receives streams before NewRaft returns.
	select {
	case <-r.raftStarted:
	case <-r.closing:
		return ErrClosed
	}

	latest := r.raft.Load().GetConfiguration().Configuration()
	r.mu.Lock()
	committed := r.committedConfig
	senders := r.senders
	r.mu.Unlock()

	if isVoter(latest, from) || isVoter(committed, from) {
		return nil
	}

	switch request := command.(type) {
	case *raft.RequestVoteRequest:
		if r.admitCandidate(from, &request.RPCHeader, latest) {
			return nil
		}
	case *raft.RequestPreVoteRequest:
		if r.admitCandidate(from, &request.RPCHeader, latest) {
			return nil
		}
	case nil, *raft.AppendEntriesRequest, *raft.InstallSnapshotRequest:
		sendsToAddedNode := !isInConfiguration(latest, r.id) && slices.Contains(senders, from)
		if sendsToAddedNode || r.cfg.KnownVoter(from) {
			return nil
		}
	}

	if len(latest.Servers) == 0 {
		return errors.New("this node does not know the region's voters yet")
	}
	return errors.New("not one of the region's voters")
}

// admitCandidate reports whether a peer that Raft does not know as a voter may request this node's vote. It may have
// become a voter while this node was down, and the region may have no majority without this node.
//
// Raft's dissertation (section 4.1) requires such votes, but the library refuses them. It looks up the header's ID in
// its configuration, and gives the vote to the header's address. So admitCandidate replaces the ID with a voter's.
func (r *Region) admitCandidate(from raft.ServerID, header *raft.RPCHeader, latest raft.Configuration) bool {
	if !isInConfiguration(latest, r.id) || !r.cfg.KnownVoter(from) {
		return false
	}

	for _, s := range latest.Servers {
		if s.Suffrage == raft.Voter {
			header.ID = []byte(s.ID)
			return true
		}
	}
	return false
}

func isVoter(c raft.Configuration, id raft.ServerID) bool {
	return slices.ContainsFunc(c.Servers, func(s raft.Server) bool { return s.ID == id && s.Suffrage == raft.Voter })
}

func isInConfiguration(c raft.Configuration, id raft.ServerID) bool {
	return slices.ContainsFunc(c.Servers, func(s raft.Server) bool { return s.ID == id })
}

// onConfiguration is called with each committed configuration.
func (r *Region) onConfiguration(c raft.Configuration) {
	r.mu.Lock()
	r.committedConfig = c.Clone()
	isNewlyListed := r.senders != nil && isInConfiguration(c, r.id)
	if isNewlyListed {
		r.senders = nil
	}
	r.mu.Unlock()

	if isNewlyListed {
		if err := r.disk.remove(r.path(sendersName)); err != nil {
			r.fail(fmt.Errorf("remove the file %s: %w", sendersName, err))
		}
	}

	periodic.Wake(r.maintenanceCh)
}

// onApplied schedules the seals, snapshots and erasures that a result calls for, and passes the result on.
func (r *Region) onApplied(index uint64, result *fsm.Result) {
	if result.Sealed > 0 {
		r.sealedSize.Store(result.Sealed)
		r.sealAttemptSize.Store(result.Size)
		r.sealRetryAt.Store(nil)
		if result.Sealed < result.Size {
			// The state machine withheld the seal, because too many wait for certificates.
			r.sealRetryAt.Store(new(time.Now().Add(withheldSealInterval)))
		}
	}

	// Other regions wait until the followers have applied a seal, and the followers' clients wait for its certificate.
	if result.Seal != nil {
		r.seals.setUncertified(result.Seal.Size)
		r.announceCommit()
	}
	if a := result.Attested; a != nil && a.Kind == attestation.KindCertificate && a.Accepted() {
		r.sealRetryAt.Store(nil)
		r.seals.onCertified(a.Size)
		r.announceCommit()
	}

	// Snapshots do not depend on seals, because an isolated region makes none, and its log must not grow forever.
	manyEntries := index >= r.snapshots.latestIndex()+r.cfg.SnapshotEntries
	manyBytes := r.logs.sizes.totalBytes() >= r.logBytesAtSnapshot.Load()+r.cfg.SnapshotBytes
	if manyEntries || manyBytes || r.erasure.isCompletedBySnapshotAt(index) {
		r.snapshotDue.Store(true)
		periodic.Wake(r.maintenanceCh)
	}

	periodic.Wake(r.appliedCh)
	r.scheduleErasures(result.Receipts)
	r.cfg.OnApplied(index, result)
}

// announceCommit tells the followers what this leader has applied. Raft would tell them only with the next entry, or
// after CommitTimeout. It does not block, and does nothing on a follower, which has no open pipelines.
func (r *Region) announceCommit() {
	r.mu.Lock()
	t := r.transport
	r.mu.Unlock()

	if applied := r.replica.appliedPosition.Load(); t != nil && applied != nil {
		t.announceCommit(applied)
	}
}

// runMaintenance takes snapshots, erases attachments and closes connections to former peers. It runs on all nodes.
func (r *Region) runMaintenance() {
	releaseTicker := time.NewTicker(releaseInterval)
	defer releaseTicker.Stop()

	for {
		select {
		case <-r.maintenanceCh:
		case result := <-r.compactCh:
			r.logs.noTrailing.Store(true)
			err := r.takeSnapshot()
			r.logs.noTrailing.Store(false)
			r.releaseStagedAttachments()
			result <- err
		case <-releaseTicker.C:
			r.snapshotDue.CompareAndSwap(false, r.attachmentLog.HasStaged())
		case <-r.closing:
			return
		}

		r.closeFormerPeers()
		r.runScheduledErasures()
		if r.snapshotDue.Swap(false) {
			if err := r.takeSnapshot(); err != nil {
				r.cfg.Logger.Warn("failed to take a snapshot; retrying after the next Raft entry", "error", err)
			}
			r.releaseStagedAttachments()
		}
	}
}

func (r *Region) takeSnapshot() error {
	start := time.Now()
	totalBytes := r.logs.sizes.totalBytes()
	err := r.raft.Load().Snapshot().Error()
	r.cfg.Hooks.Snapshot(time.Since(start), err)

	if err == nil {
		r.logBytesAtSnapshot.Store(totalBytes)
	}
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	return err
}

// CutLog takes a snapshot, and removes all Raft entries before it that no voter in reach needs. It is for a voter that
// has pruned its ledger: a quiet region's log would keep the pruned proofs for months, hold back their attachments, and
// send both to new voters. It does nothing before Raft runs.
func (r *Region) CutLog(ctx context.Context) error {
	select {
	case <-r.raftStarted:
	default:
		return nil
	}

	result := make(chan error, 1)
	requestCh := r.compactCh
	for {
		select {
		case requestCh <- result:
			requestCh = nil
		case err := <-result:
			return err
		case <-r.closing:
			return ErrClosed
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func (r *Region) closeFormerPeers() {
	r.mu.Lock()
	t := r.transport
	committed := r.committedConfig
	currentPeers := slices.Clone(r.senders)
	r.mu.Unlock()

	for _, s := range slices.Concat(committed.Servers, r.Configuration().Servers) {
		currentPeers = append(currentPeers, s.ID)
	}
	t.closePeersExcept(currentPeers)
}

// Phase returns the progress of the bootstrap.
func (r *Region) Phase() Phase {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.phase
}

func (r *Region) setPhase(p Phase) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.phase = max(r.phase, p)
}

// ID returns this node's ID.
func (r *Region) ID() raft.ServerID { return r.id }

// LeaderID returns the leader that this node knows, or "".
func (r *Region) LeaderID() raft.ServerID {
	rf := r.raft.Load()
	if rf == nil {
		return ""
	}
	_, id := rf.LeaderWithID()
	return id
}

// IsLeader reports whether this node believes that it leads. It may be wrong; see [Region.Read].
func (r *Region) IsLeader() bool {
	rf := r.raft.Load()
	return rf != nil && rf.State() == raft.Leader
}

// Configuration returns Raft's latest configuration. It is empty before it is known.
func (r *Region) Configuration() raft.Configuration {
	rf := r.raft.Load()
	if rf == nil {
		return raft.Configuration{}
	}
	return rf.GetConfiguration().Configuration()
}

// Senders returns the voters that send the log to this node, if it was added and no configuration lists it yet.
func (r *Region) Senders() []raft.ServerID {
	if isInConfiguration(r.Configuration(), r.id) {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.senders
}

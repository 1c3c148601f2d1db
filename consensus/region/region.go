package region

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/internal/periodic"
)

// Region is this node's Raft server. The node is a voter, or a non-voter that will be promoted to one.
type Region struct {
	cfg           Config
	id            raft.ServerID
	disk          *disk
	snapshots     *snapshotStore
	logs          *logStore
	replica       *replica
	attachmentLog *attachmentstore.Log // opened by Start
	keptTexts     []string             // see [FindKeptTexts]
	erasure       pendingErasure
	proposalGate  proposalGate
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
	inFlight        sync.WaitGroup  // requests to Raft without a response yet; see beginRequest
	maintenanceCh   chan struct{}   // wakes runMaintenance
	compactCh       chan chan error // requests a log compaction from runMaintenance, and carries its result
	appliedCh       chan struct{}   // wakes an idle leader when a command is applied
	raftStarted     chan struct{}   // closed when Raft has started
	removeAddedOnce sync.Once

	sealedSize atomic.Int64 // ledger size at the last seal; -1 until one is applied
	// withheldSealRetryAt is set while the state machine withholds checkpoints because too many are waiting for
	// certificates. Until that time, no seal is proposed unless the ledger grows.
	withheldSealRetryAt  atomic.Pointer[time.Time]
	sealAttemptSize      atomic.Int64                  // ledger size when a seal was last committed or withheld
	snapshotDue          atomic.Bool                   // tells runMaintenance to take a snapshot
	logBytesAtSnapshot   atomic.Uint64                 // logSizes.totalBytes at the last snapshot
	transferMu           sync.Mutex                    // held during a leadership transfer
	blockedWrites        atomic.Pointer[blockedWrites] // set while a leadership transfer makes Raft reject writes
	lastEntry            atomic.Pointer[LogPosition]   // the last entry of the log; nil until it is known
	headStart            atomic.Pointer[headStart]     // nil once there is a leader; see supportsCandidate
	stateDamage          atomic.Pointer[string]
	startCalled          atomic.Bool
	isSnapshotIncomplete atomic.Bool   // the last snapshot for another voter omits attachments, or the state
	isStateSuspect       atomic.Bool   // see state_damage.go
	isEarlyCandidate     atomic.Bool   // this voter starts the region's first election
	lastGoodClock        atomic.Value  // clockSample of the last successful clock comparison
	clockJumpCh          chan struct{} // wakes the leader when its wall clock has jumped
	bestClockVoter       atomic.Value  // raft.ServerID of the other voter closest to the median clock

	mu              sync.Mutex // guards the fields below
	transport       *transport // nil before Raft runs
	phase           Phase
	allowedSenders  []raft.ServerID    // may replicate to this added node until a configuration lists it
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
	region.proposalGate.isClockSteady = region.isClockSteady
	region.proposalGate.reject(ErrNotLeader)
	region.readBarrier.send = region.awaitBarrier
	region.readBarrier.sendLock = make(chan struct{}, 1)
	region.snapshots = &snapshotStore{
		dir: region.path(snapshotsName), stateDir: region.path(stateName), disk: region.disk, logger: cfg.Logger,
		verify: cfg.VerifyState, freeSpace: cfg.FreeSpace,
		openCopied: region.openCopiedFile, checkAttachments: region.checkReceivedAttachments,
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
		setAsideOldState: region.setAsideOldState,
		onOpened:         region.onStateOpened,
		addAttachmentsTo: region.addAttachmentsTo,
		storeAttachments: region.storeAttachments,
		syncAttachments:  func() error { return region.attachmentLog.Attachments.Sync() },
	}

	region.snapshots.copyState = region.copyIntactState
	return region, nil
}

// Start opens the data directory and starts Raft. At its first start, a bootstrap voter waits for the other bootstrap
// voters, until ctx ends. If Start fails, nothing is left running, and the Region cannot be used again.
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

	// A snapshot only refers to the state on disk, so Raft does not restore it at startup. Take over its configuration
	// here, and remove the log entries that conflict with it, in case a crash has interrupted that.
	if p := r.snapshots.latest(); p != nil {
		// The log may have been compacted up to the snapshot, so an older state could not catch up by replaying it.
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

// checkMayVote returns an error if Config.MayVote forbids this restarting voter to rejoin, as it does if the other
// voters know that its disk was rolled back. It also records the longest log among them, which gets a head start in the
// next election ([Region.supportsCandidate]). It does nothing if neither the log nor the state has commands.
func (r *Region) checkMayVote(ctx context.Context) error {
	if r.Phase() != PhaseHasCommands {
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

// openDataDir opens the snapshots, the Raft store, the attachments and the state, and restores the attachments that a
// crash may have lost.
func (r *Region) openDataDir() error {
	if err := os.MkdirAll(r.cfg.DataDir, dirMode); err != nil {
		return fmt.Errorf("create the data directory: %w", err)
	}

	// This completes an interrupted snapshot installation, so it must precede opening the state.
	if err := openSnapshots(r.snapshots); err != nil {
		return err
	}

	backing, err := r.cfg.OpenLog(r.path(raftName))
	if err != nil {
		return err
	}

	r.keptTexts = FindKeptTexts(r.cfg.DataDir)
	r.attachmentLog, err = attachmentstore.OpenLog(backing, r.path(attachmentsName), r.snapshots.latestIndex())
	if err != nil {
		return errors.Join(err, backing.Close())
	}
	r.attachmentLog.Attachments.OnDamage = r.logAttachmentDamage

	// From the disk up, attachmentLog keeps attachments out of Raft's files, watchedStore detects a failing disk,
	// overlappedLog writes in the background, and logStore caches and compacts.
	backing = &attachmentLog{Log: r.attachmentLog, StableStore: backing, backing: backing}
	store := &watchedStore{backing: backing, timeout: r.cfg.StoreTimeout, onFailure: r.fail, onAppended: r.recordWrite}
	r.logs = newLogStore(store, r.IsLeader, r.onStored)
	r.logs.onStoring = r.onStoring
	r.logs.oldestRetained = r.oldestRetainedIndex
	r.logs.slowestFollowerIndex = r.progress.slowestLiveIndex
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

// startRaft starts the transport, Raft and the background workers.
func (r *Region) startRaft() error {
	transport := newTransport(transportConfig{
		Network:           r.cfg.Network,
		Admit:             r.admitRPC,
		CheckAcknowledged: r.checkAcknowledged,
		CheckLeaderLog:    r.checkLeaderLog,
		SupportsCandidate: r.supportsCandidate,
		RPCTimeout:        r.cfg.RPCTimeout,
		TransferTimeout:   r.cfg.ElectionTimeout,
		HeartbeatInterval: r.cfg.heartbeatInterval(),
		AppendedAfter:     r.logs.appends.appendedAfter,
		AwaitDurable:      r.logs.awaitDurable,
		ReceiveSnapshot:   r.snapshots.receive,
		OnSnapshotFailed:  r.suspectState,
		Progress:          &r.progress,
		Logger:            r.cfg.Logger,
		OnRejected:        r.cfg.Hooks.RPCRefused,
	})

	r.mu.Lock()
	r.transport = transport
	r.mu.Unlock()

	// NewRaft needs its own goroutine, because logStore.GetLog calls runtime.Goexit if it cannot read the log.
	result := make(chan error, 1)
	go func() {
		// This error remains if the goroutine exits before NewRaft returns.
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

// canOverlapWrites reports whether this node may send Raft entries while it is still writing them to its own disk. That
// requires a leader that cannot commit without another voter's acknowledgment; see [overlappedLog].
func (r *Region) canOverlapWrites() bool {
	// A store may opt out, as the simulator's does when it alters the entries that it writes.
	s, ok := r.logs.watchedStore.backing.(writesFirst)
	return r.IsLeader() && !(ok && s.WritesFirst()) && len(r.otherVoters()) > 0
}

// otherVoters returns the voters in Raft's latest configuration, except this node.
func (r *Region) otherVoters() (ids []raft.ServerID) {
	for _, s := range r.Configuration().Servers {
		if s.ID != r.id && s.Suffrage == raft.Voter {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// admitRPC returns an error unless a peer may send this Raft RPC. command is nil if the peer is only opening a stream.
// Voters of the latest or the last committed configuration may send every RPC.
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
	senders := r.allowedSenders
	r.mu.Unlock()

	if isVoter(latest, from) || isVoter(committed, from) {
		return nil
	}

	// This node's configuration may be out of date, so it also accepts some RPCs from voters that it does not list.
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
		// A newly added node replays the log from its beginning, and early configurations may not list the current
		// leader. So it accepts the senders that it was given when it joined. KnownVoter is a source other than Raft's
		// configuration.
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

// admitCandidate reports whether a peer that is not a voter in Raft's latest configuration may request this node's
// vote. The peer may have become a voter while this node was down, and the region may have no majority without this
// node. If it returns true, it has rewritten the header so that Raft considers the request.
func (r *Region) admitCandidate(from raft.ServerID, header *raft.RPCHeader, latest raft.Configuration) bool {
	// KnownVoter confirms from a source other than Raft's configuration that the peer is a voter.
	if !isInConfiguration(latest, r.id) || !r.cfg.KnownVoter(from) {
		return false
	}

	// The Raft dissertation (section 4.1) requires such votes, but hashicorp/raft rejects a candidate whose ID is not
	// in its configuration. It records the vote under the header's address, so substituting any voter's ID passes that
	// check and still gives the vote to the real candidate.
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

// onConfiguration records a committed Raft configuration, and wakes runMaintenance to disconnect removed peers.
func (r *Region) onConfiguration(c raft.Configuration) {
	r.mu.Lock()
	r.committedConfig = c.Clone()

	// A newly added node accepts entries from a fixed list of senders, until a configuration lists it.
	isNewlyListed := r.allowedSenders != nil && isInConfiguration(c, r.id)
	if isNewlyListed {
		r.allowedSenders = nil
	}
	r.mu.Unlock()

	// From now on, the configuration says who may replicate to this added node.
	if isNewlyListed {
		if err := r.disk.remove(r.path(sendersName)); err != nil {
			r.fail(fmt.Errorf("remove the file %s: %w", sendersName, err))
		}
	}

	periodic.Wake(r.maintenanceCh)
}

// onApplied updates the schedule of seals with the result of an applied command. It also schedules the snapshots and
// erasures that have become necessary, and then passes the result to Config.OnApplied. It runs on Raft's apply
// goroutine.
func (r *Region) onApplied(index uint64, result *fsm.Result) {
	// Only the result of a seal command has Sealed set. It is the ledger size at the latest seal.
	if result.Sealed > 0 {
		r.sealedSize.Store(result.Sealed)
		r.sealAttemptSize.Store(result.Size)
		r.withheldSealRetryAt.Store(nil)
		if result.Sealed < result.Size {
			// The state machine withheld the checkpoint, because too many are waiting for certificates.
			r.withheldSealRetryAt.Store(new(time.Now().Add(withheldSealInterval)))
		}
	}

	// Announce checkpoints and certificates immediately: other regions wait until the followers have applied a seal,
	// and the followers' clients wait for its certificate.
	if result.Checkpoint != nil {
		r.seals.setInFlight(result.Checkpoint)
		r.announceCommit()
	}

	var certifiedSize int64
	if a := result.Attested; a != nil && a.Kind == attestation.KindCertificate && a.Accepted() {
		certifiedSize = a.Size
		r.withheldSealRetryAt.Store(nil)
		r.announceCommit()
	}
	r.seals.settleInFlight(certifiedSize, result.Document)

	// Snapshots do not depend on seals, because a region that is cut off from the others makes none, and its log must
	// not grow forever.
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

// announceCommit immediately sends this leader's applied index to the followers as the commit index. Raft would send it
// only with the next entry, or after CommitTimeout. It does not block, and does nothing on a follower, which has no
// open pipelines.
func (r *Region) announceCommit() {
	r.mu.Lock()
	t := r.transport
	r.mu.Unlock()

	if applied := r.replica.appliedPosition.Load(); t != nil && applied != nil {
		t.announceCommit(applied)
	}
}

// runMaintenance takes snapshots, erases attachments and disconnects removed peers, until the region closes. It runs on
// leaders and followers alike.
func (r *Region) runMaintenance() {
	releaseTicker := time.NewTicker(releaseInterval)
	defer releaseTicker.Stop()

	for {
		select {
		case <-r.maintenanceCh:
		case result := <-r.compactCh:
			// CompactLog wants a snapshot that keeps no trailing entries.
			r.logs.dropTrailing.Store(true)
			err := r.takeSnapshot()
			r.logs.dropTrailing.Store(false)
			r.releaseStagedAttachments()
			result <- err
		case <-releaseTicker.C:
			// Staged attachments, the Raft log's copies, are overwritten only after a snapshot. Force one, because
			// those of rejected proofs must not stay on disk.
			r.snapshotDue.CompareAndSwap(false, r.attachmentLog.HasStaged())
		case <-r.closing:
			return
		}

		r.closeFormerPeers()
		r.runScheduledErasures()
		r.attachmentLog.Attachments.RecheckDamaged()
		if r.snapshotDue.Swap(false) {
			if err := r.takeSnapshot(); err != nil {
				r.cfg.Logger.Warn("failed to take a snapshot; retrying after the next Raft entry", "error", err)
			}
			r.releaseStagedAttachments()
		}
	}
}

// takeSnapshot makes Raft take a snapshot and compact its log, and waits for that. Having nothing new to snapshot is
// not an error.
func (r *Region) takeSnapshot() error {
	start := time.Now()
	totalBytes := r.logs.sizes.totalBytes()
	err := r.raft.Load().Snapshot().Error()
	if isSnapshotPremature(err) || errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}

	r.cfg.Hooks.Snapshot(time.Since(start), err)
	if err == nil {
		r.logBytesAtSnapshot.Store(totalBytes)
	}
	return err
}

// isSnapshotPremature reports whether Raft has refused a snapshot because no command has followed a change of members.
func isSnapshotPremature(err error) bool {
	return err != nil && strings.Contains(err.Error(), "wait until the configuration entry")
}

// CompactLog takes a snapshot, and removes all Raft entries before it that no responsive voter needs. A voter calls it
// after pruning its ledger. Otherwise, the log of a quiet region would keep the pruned proofs for months, prevent the
// deletion of their attachments, and send both to new voters. It does nothing before Raft runs.
func (r *Region) CompactLog(ctx context.Context) error {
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
			requestCh = nil // send the request only once
		case err := <-result:
			return err
		case <-r.closing:
			return ErrClosed
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// closeFormerPeers closes the connections to peers that are in neither the latest nor the committed configuration, and
// may not replicate to this node as a newly added one either.
func (r *Region) closeFormerPeers() {
	r.mu.Lock()
	t := r.transport
	committed := r.committedConfig
	currentPeers := slices.Clone(r.allowedSenders)
	r.mu.Unlock()

	for _, s := range slices.Concat(committed.Servers, r.Configuration().Servers) {
		currentPeers = append(currentPeers, s.ID)
	}
	t.closePeersExcept(currentPeers)
}

// Phase returns this node's bootstrap phase.
func (r *Region) Phase() Phase {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.phase
}

// setPhase advances the bootstrap phase. It never moves it backward.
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

// IsLeader reports whether this node believes that it is the leader. It may have been deposed without knowing it; see
// [Region.Read].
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

// Senders returns the voters that may replicate to this node, if it was added and no configuration lists it yet.
// Otherwise it returns nil.
func (r *Region) Senders() []raft.ServerID {
	if isInConfiguration(r.Configuration(), r.id) {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.allowedSenders
}

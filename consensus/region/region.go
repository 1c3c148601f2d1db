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
	cfg        Config
	id         raft.ServerID
	disk       *disk
	snapshots  *snapshots
	logs       *logStore
	replica    *replica
	textLog    *attachmentstore.Log // opened by Start
	erasure    pendingErasure
	gate       gate
	diskSpace  *diskMonitor
	writeTimes writeTimes
	progress   voterProgress
	reads      sharedBarrier
	seals      sealSchedule
	raft       atomic.Pointer[raft.Raft] // nil before Raft runs

	ctx        context.Context // ends with Close or a failure
	cancel     context.CancelFunc
	closing    <-chan struct{} // ctx.Done()
	workers    sync.WaitGroup
	inFlight   sync.WaitGroup  // requests that Raft has not responded; see begin
	maintainCh chan struct{}   // wakes maintain
	cutCh      chan chan error // asks maintain to cut the log, and gets the result
	appliedCh  chan struct{}   // wakes a leader that had nothing to seal
	running    chan struct{}   // closed when Raft runs
	storedOnce sync.Once

	sealed atomic.Int64 // size of the ledger at the last seal, -1 before one is seen
	// sealAfter is set while too many seals wait for certificates. Before that time, no seal is proposed unless the
	// ledger grows.
	sealAfter      atomic.Pointer[time.Time]
	compared       atomic.Int64                  // size of the ledger when a seal was last committed or withheld
	snapshot       atomic.Bool                   // a snapshot is due
	snapshotAt     atomic.Uint64                 // bytes stored in the log when the last snapshot was taken
	transfer       sync.Mutex                    // held during a leadership transfer
	writesRefused  atomic.Pointer[writesRefused] // since when Raft refuses writes because of a transfer, or nil
	lastEntry      atomic.Pointer[LogPosition]   // of the log; nil until it is known
	headStart      atomic.Pointer[headStart]     // nil once there is a leader; see mayLead
	starting       atomic.Bool                   // Start was called
	earlyCandidate atomic.Bool                   // this voter requests votes before the others; see checkLeader
	lastGoodClock  atomic.Value                  // clockSample of the last good comparison
	clockCh        chan struct{}                 // wakes the leader if its clock was changed
	bestClock      atomic.Value                  // raft.ServerID of the other voter closest to the median clock

	mu        sync.Mutex // guards what follows
	transport *transport // nil before Raft runs
	phase     Phase
	senders   []raft.ServerID    // voters that may send Raft entries to this added node, until a configuration lists it
	committed raft.Configuration // last applied configuration
	failure   error
	closed    bool
}

// New creates a Region without using the disk or the network.
func New(cfg Config) (*Region, error) {
	cfg = cfg.withDefaults()
	if cfg.SealInterval < 0 {
		return nil, fmt.Errorf("region: invalid checkpoint interval %v: must be positive", cfg.SealInterval)
	}

	region := &Region{
		cfg:        cfg,
		disk:       &disk{},
		maintainCh: make(chan struct{}, 1),
		cutCh:      make(chan chan error),
		clockCh:    make(chan struct{}, 1),
		appliedCh:  make(chan struct{}, 1),
		running:    make(chan struct{}),
	}

	region.id = cfg.Network.Local()
	if err := raft.ValidateConfig(cfg.raft(region.id)); err != nil {
		return nil, fmt.Errorf("region: %w", err)
	}

	region.ctx, region.cancel = context.WithCancel(context.Background())
	region.closing = region.ctx.Done()
	region.erasure.reports = make(chan erasureReport, 1)
	region.sealed.Store(-1)
	region.seals.wake = make(chan struct{}, 1)
	region.diskSpace = newDiskMonitor(cfg)
	region.gate.steady = region.clockSteady
	region.gate.refuse(ErrNotLeader)
	region.reads.barrier = region.barrier
	region.reads.busy = make(chan struct{}, 1)
	region.snapshots = &snapshots{
		dir: region.path(snapshotsName), stateDir: region.path(stateName), disk: region.disk, logger: cfg.Logger,
		verify: cfg.VerifyState, space: cfg.FreeSpace,
	}
	region.replica = &replica{
		open:            func() (StateMachine, error) { return cfg.OpenState(region.path(stateName)) },
		snapshots:       region.snapshots,
		align:           func(p *pointer) error { return region.logs.installed(p) },
		limit:           applyLimit,
		decoder:         newDecoder(),
		fail:            region.fail,
		failed:          region.Failed,
		onConfiguration: region.onConfiguration,
		onApplied:       region.onApplied,
		onReplacing:     region.setAside,
		onOpened:        region.onStateOpened,
		onCopied:        func(dir string) error { return region.textLog.Attachments.LinkTo(dir) },
		applyTexts:      region.applyTexts,
		syncTexts:       func() error { return region.textLog.Attachments.Sync() },
	}

	region.snapshots.checkpoint = region.replica.checkpoint
	return region, nil
}

// Start opens the data directory and starts Raft. An initial voter first waits for the other initial voters, until ctx
// ends. If Start fails, nothing is left running, and the Region cannot be used again.
func (r *Region) Start(ctx context.Context) (err error) {
	if r.starting.Swap(true) {
		return errors.New("start the region: already started")
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("start the region: %w", err)
			r.undoStart()
		}
	}()

	if err := r.openHome(); err != nil {
		return err
	}
	if r.cfg.MayStart != nil {
		if err := r.cfg.MayStart(ctx); err != nil {
			return err
		}
	}
	if err := r.prepareHome(ctx); err != nil {
		return err
	}
	if p := r.snapshots.newest(); p != nil {
		if index := r.replica.index.Load(); index < p.Applied {
			return fmt.Errorf("%w: state at index %d, snapshot at %d", errBehindSnapshot, index, p.Applied)
		}
		r.onConfiguration(p.Configuration)
		if err := r.logs.align(p); err != nil {
			return err
		}
	}

	if r.Phase() == PhaseUnknown {
		r.setPhase(PhaseStarted)
	}
	if err := r.mayVote(ctx); err != nil {
		return err
	}
	if err := r.Failed(); err != nil {
		return err
	}
	return r.startRaft()
}

// mayVote calls Config.MayVote if this voter may have voted before.
func (r *Region) mayVote(ctx context.Context) error {
	if r.Phase() != PhasePast {
		return nil
	}

	last, err := r.lastStored()
	if err != nil {
		return err
	}
	r.lastEntry.Store(&last)

	longest, err := r.cfg.MayVote(ctx, last.Index)
	r.headStart.Store(&headStart{longest: longest, until: time.Now().Add(headStartTimeouts * r.cfg.ElectionTimeout)})
	return err
}

func (r *Region) openHome() error {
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

	r.textLog, err = attachmentstore.OpenLog(backing, r.path(textsName), r.snapshots.index())
	if err != nil {
		return errors.Join(err, backing.Close())
	}

	backing = &textLog{Log: r.textLog, StableStore: backing, backing: backing}
	store := &watchedStore{backing: backing, limit: r.cfg.StoreTimeout, report: r.fail, times: &r.writeTimes}
	r.logs = newLogStore(store, r.IsLeader, r.onStored)
	r.logs.storing = r.onStoring
	r.logs.needed = r.needed
	r.logs.lagging = r.progress.lagging
	r.logs.spare = r.diskSpace.spareBytes
	r.logs.cutEarly = r.logCutEarly
	r.logs.allowed = r.overlapAllowed
	r.logs.trailing = r.cfg.TrailingEntries
	r.logs.trailingBytes = r.cfg.TrailingBytes

	r.replica.mu.Lock() // ReadStale may already be called
	defer r.replica.mu.Unlock()

	if err := r.replica.start(); err != nil {
		return err
	}
	return r.textLog.Restore(r.replica.state, r.replica.index.Load())
}

// startRaft runs NewRaft in its own goroutine, because logStore.GetLog ends the goroutine if it cannot read the log.
func (r *Region) startRaft() error {
	transport := newTransport(transportConfig{
		Network:           r.cfg.Network,
		Admit:             r.admit,
		CheckAcknowledged: r.checkAcknowledged,
		CheckLeaderLog:    r.checkLeaderLog,
		MayLead:           r.mayLead,
		RPCTimeout:        r.cfg.RPCTimeout,
		TransferTimeout:   r.cfg.ElectionTimeout,
		HeartbeatInterval: r.cfg.heartbeatInterval(),
		LogGrown:          r.logs.end.grown,
		Stored:            r.logs.await,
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
		rf, err = raft.NewRaft(r.cfg.raft(r.id), r.replica, r.logs, r.logs, r.snapshots, transport)
		if err == nil {
			r.raft.Store(rf)
			close(r.running)
		}
	}()

	if err := <-result; err != nil {
		return errors.Join(err, r.Failed())
	}

	r.diskSpace.check()
	if !r.cfg.Alone {
		r.workers.Go(r.watchDisk)
	}
	r.workers.Go(r.followLeadership)
	r.workers.Go(r.maintain)
	r.workers.Go(r.logErasures)
	r.workers.Go(func() { r.replica.decoder.run(r.closing) })
	return nil
}

// overlapAllowed reports whether this node may send Raft entries before it has written them; see [overlappedLog].
func (r *Region) overlapAllowed() bool {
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

// admit reports whether a peer may send a Raft RPC. Voters of the latest or the last committed configuration may.
func (r *Region) admit(from raft.ServerID, command any) error {
	// The transport already receives streams before NewRaft returns.
	select {
	case <-r.running:
	case <-r.closing:
		return ErrClosed
	}

	latest := r.raft.Load().GetConfiguration().Configuration()
	r.mu.Lock()
	committed := r.committed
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
		sendsToAddedNode := !names(latest, r.id) && slices.Contains(senders, from)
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
	if !names(latest, r.id) || !r.cfg.KnownVoter(from) {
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

func names(c raft.Configuration, id raft.ServerID) bool {
	return slices.ContainsFunc(c.Servers, func(s raft.Server) bool { return s.ID == id })
}

// onConfiguration is called with each committed configuration.
func (r *Region) onConfiguration(c raft.Configuration) {
	r.mu.Lock()
	r.committed = c.Clone()
	caughtUp := r.senders != nil && names(c, r.id)
	if caughtUp {
		r.senders = nil
	}
	r.mu.Unlock()

	if caughtUp {
		if err := r.disk.remove(r.path(sendersName)); err != nil {
			r.fail(fmt.Errorf("remove the file %s: %w", sendersName, err))
		}
	}

	periodic.Wake(r.maintainCh)
}

// onApplied schedules the seals, snapshots and erasures that a result calls for, and passes the result on.
func (r *Region) onApplied(index uint64, result *fsm.Result) {
	if result.Sealed > 0 {
		r.sealed.Store(result.Sealed)
		r.compared.Store(result.Size)
		r.sealAfter.Store(nil)
		if result.Sealed < result.Size {
			// The state machine withheld the seal, because too many wait for certificates.
			r.sealAfter.Store(new(time.Now().Add(withheldSealInterval)))
		}
	}

	// Other regions wait until the followers have applied a seal, and the followers' clients wait for its certificate.
	if result.Seal != nil {
		r.seals.setUncertified(result.Seal.Size)
		r.announceCommit()
	}
	if a := result.Attested; a != nil && a.Kind == attestation.KindCertificate && a.Accepted() {
		r.sealAfter.Store(nil)
		r.seals.onCertified(a.Size)
		r.announceCommit()
	}

	// Snapshots do not depend on seals, because an isolated region makes none, and its log must not grow forever.
	manyEntries := index >= r.snapshots.index()+r.cfg.SnapshotEntries
	manyBytes := r.logs.sizes.stored() >= r.snapshotAt.Load()+r.cfg.SnapshotBytes
	if manyEntries || manyBytes || r.erasure.awaitsSnapshot(index) {
		r.snapshot.Store(true)
		periodic.Wake(r.maintainCh)
	}

	periodic.Wake(r.appliedCh)
	r.noteErasures(result.Receipts)
	r.cfg.OnApplied(index, result)
}

// announceCommit tells the followers what this leader has applied. Raft would tell them only with the next entry, or
// after CommitTimeout. It does not block, and does nothing on a follower, which has no open pipelines.
func (r *Region) announceCommit() {
	r.mu.Lock()
	t := r.transport
	r.mu.Unlock()

	if applied := r.replica.applied.Load(); t != nil && applied != nil {
		t.announceCommit(applied)
	}
}

// maintain takes snapshots, erases attachments and closes connections to former peers. It runs on all nodes.
func (r *Region) maintain() {
	release := time.NewTicker(releaseInterval)
	defer release.Stop()

	for {
		select {
		case <-r.maintainCh:
		case result := <-r.cutCh:
			r.logs.noTrailing.Store(true)
			err := r.takeSnapshot()
			r.logs.noTrailing.Store(false)
			r.releaseTexts()
			result <- err
		case <-release.C:
			r.snapshot.CompareAndSwap(false, r.textLog.HasStaged())
		case <-r.closing:
			return
		}

		r.closeFormerPeers()
		r.eraseTexts()
		if r.snapshot.Swap(false) {
			if err := r.takeSnapshot(); err != nil {
				r.cfg.Logger.Warn("failed to take a snapshot; retrying after the next Raft entry", "error", err)
			}
			r.releaseTexts()
		}
	}
}

func (r *Region) takeSnapshot() error {
	start := time.Now()
	stored := r.logs.sizes.stored()
	err := r.raft.Load().Snapshot().Error()
	r.cfg.Hooks.Snapshot(time.Since(start), err)

	if err == nil {
		r.snapshotAt.Store(stored)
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
	case <-r.running:
	default:
		return nil
	}

	result := make(chan error, 1)
	request := r.cutCh
	for {
		select {
		case request <- result:
			request = nil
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
	committed := r.committed
	ids := slices.Clone(r.senders)
	r.mu.Unlock()

	for _, s := range slices.Concat(committed.Servers, r.Configuration().Servers) {
		ids = append(ids, s.ID)
	}
	t.keepOnly(ids)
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
	if names(r.Configuration(), r.id) {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.senders
}

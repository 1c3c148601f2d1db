package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/amend"
	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/readreplica"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/internal/status"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// startReplica starts the node's periodic tasks, and then its state machine: under Raft on a voter, or following the
// region's ledger on a read replica. Raft starts in the background.
func (n *Node) startReplica() error {
	n.peers.refreshTask.Start(0, n.peers.refresh)
	n.checks.duplicates.Start(n.ctx)
	n.closers.Add(n.checks.duplicates.Close)
	n.checks.versionsTask.Start(voters.VersionsFirstPoll, func() time.Duration {
		n.retireLimitKey()
		return n.checks.versions.Poll(n.ctx)
	})
	if !n.cfg.Alone {
		n.checks.signersTask.Start(status.SignersInterval, n.watchSigners)
		n.startCertificatePoll()
		n.removalTask.Start(periodic.Vary(removalCheckInterval), n.checkRemoval)
		n.amendments.chooseTask.Start(amend.IdleInterval, n.amendments.pollChooser)
	}

	if !n.dataDir.Votes() {
		return n.startReadReplica()
	}

	r, err := n.newRegion()
	if err != nil {
		return err
	}

	n.workers.Go(func() { n.runVoter(r, r.Start) })
	return nil
}

// newRegion creates the voter's Raft without starting it.
func (n *Node) newRegion() (*region.Region, error) {
	listed, err := n.dataDir.Region(n.Document())
	if err != nil {
		return nil, err
	}

	cfg := n.cfg.Raft
	cfg.Alone = n.cfg.Alone
	cfg.DataDir = n.dataDir.Dir
	cfg.Document = n.Document().Canonical()
	cfg.Logger = n.log
	cfg.Network = region.HostNetwork(n.host, n.access)
	for _, v := range listed.Voters {
		cfg.InitialVoters = append(cfg.InitialVoters, raft.ServerID(p2p.PeerID(v.NodeKey).String()))
	}

	cfg.OpenState = func(dir string) (region.StateMachine, error) {
		o, err := n.state.openVoter(dir)
		if err != nil {
			return nil, err
		}
		if d := n.voter.attester.Load(); d != nil {
			// The driver already runs, so this state replaces an earlier one: a Raft snapshot was installed.
			d.Restored()
		}
		return o, nil
	}

	cfg.VerifyState = n.state.verifyIncoming
	cfg.FindDamage = n.state.findDamage
	cfg.LosesEntries = n.state.losesEntries
	cfg.SetAside = func(dir string) error { return n.stores.setAside(n.dataDir.Identity.Region, dir) }
	cfg.QueryPeer = n.checks.client.Peer
	cfg.WallClock = n.cfg.Env.Wall
	cfg.OnFailure = n.failures.fail
	cfg.OnApplied = n.onApplied
	cfg.KnownVoter = n.roster.KnownVoter
	cfg.MayStart = n.failures.reviewRejection
	cfg.MayVote = n.checks.voteCheck.MayVote
	cfg.MayExtend = n.awaitMayExtend
	if cfg.SealGap == nil {
		cfg.SealGap = func() time.Duration { return n.Document().CheckpointGap() }
	}
	cfg.DescribePeer = n.status.PeerText
	cfg.Hooks = region.Hooks{
		Leading:    n.onLeadershipChanged,
		Snapshot:   n.metrics.SnapshotTaken,
		RPCRefused: func(raft.ServerID, error) { n.metrics.RefusedRPC.Inc() },
		LogSynced:  n.metrics.LogSynced,
		Awaited:    n.voter.onCertificateAwaited,
	}

	if n.memories != nil {
		cfg.AwaitErased = n.memories.AwaitEntry
	}

	return region.New(cfg)
}

// onLeadershipChanged tells the voter's duties that this node has gained or lost leadership.
func (n *Node) onLeadershipChanged(leading bool) {
	n.metrics.Leading.Set(instrument.Bool(leading))
	if mirrors := n.voter.mirrors.Load(); mirrors != nil {
		mirrors.SetStandby(!leading && follow.UsesStandbys(len(n.Document().Regions)))
	}
	if driver := n.voter.attester.Load(); driver != nil {
		driver.LeaderChanged()
	}
	if comparer := n.voter.comparer.Load(); comparer != nil {
		comparer.Sealed()
	}
	if leading {
		n.checks.duplicates.Check() // the state of a recovered region is open now
	}
}

const catchUpInterval = 100 * time.Millisecond // until the voter has caught up for the first time

// runVoter starts Raft with start, and then the voter's other duties. It also starts the task that sets voter.caughtUp
// once the voter has applied everything that the region has committed.
func (n *Node) runVoter(r *region.Region, start func(context.Context) error) {
	n.voter.catchUpTask.Start(catchUpInterval, func() time.Duration {
		if !n.voter.runsRaft() {
			return catchUpInterval
		}
		if _, err := n.reads.CatchUp(n.ctx); err != nil {
			return catchUpInterval // the region may have no leader yet
		}
		n.voter.caughtUp.Store(true)
		if detector := n.voter.lossDetector.Load(); detector != nil {
			detector.CaughtUp()
		}
		return periodic.Done
	})
	if n.startRaft(r, start) {
		n.startVoterDuties(r)
	}
}

// startRaft starts the loss detector and then Raft, and reports whether it did. It starts nothing if Raft already runs
// or the node is closing. Any other error stops the node.
func (n *Node) startRaft(r *region.Region, start func(context.Context) error) bool {
	// A region must not be closed while it starts, so closeReplica waits for this lock.
	n.voter.startMu.Lock()
	defer n.voter.startMu.Unlock()

	if n.voter.raft.Load() != nil {
		return false // another call has started it
	}

	err := context.Cause(n.ctx)
	if err == nil {
		err = n.startLossDetector()
	}
	if err == nil {
		n.voter.raft.Store(r)
		err = start(n.ctx)
	}
	if err != nil {
		n.failures.failUnlessClosing(err)
	}
	return err == nil
}

// onApplied passes a result of the state machine to the metrics, the feed, the voter's duties and the pattern store. It
// runs on the goroutine that applies Raft entries.
func (n *Node) onApplied(_ uint64, res *fsm.Result) {
	n.metrics.Applied(res)
	n.feed.Advance(max(n.feed.Size(), res.Size), res.Checkpoint != nil)
	n.voter.notifyApplied(res)
	if res.Attested != nil && res.Attested.Kind == attestation.KindCertificate {
		n.certificates.notifyCertified()
		n.pruning.renewSnapshotAfterKeyChange()
	}
	n.patterns.ShareResult(n.ctx, res)
	callHook(n.cfg.Hooks.Applied, res)
}

// activateDocument saves a federation document that has become active in the ledger, and switches the access rules and
// the mirrors to it.
func (n *Node) activateDocument(doc *federation.Document) {
	previous := n.Document()

	// Older versions appear again when the log is replayed.
	if doc.Version <= previous.Version {
		return
	}

	err := n.dataDir.SaveDocument(doc)
	if err == nil {
		err = n.access.SetDocument(doc)
	}
	if err != nil {
		n.failures.fail(fmt.Errorf("apply version %d of the federation document: %w", doc.Version, err))
		return
	}

	n.peers.scheduleRefresh()
	if detector := n.voter.lossDetector.Load(); detector != nil {
		detector.DocumentChanged()
	}
	if !previous.SameLedgers(doc) {
		n.workers.Go(func() { n.restartMirrors(previous) })
	}
	n.log.Info("activated a new version of the federation document",
		"version", doc.Version,
		"digest", fmt.Sprintf("%x", doc.Digest()),
		"policy_hash", doc.PolicyHash())
}

// onLedgerAdvanced wakes the readers of the ledger after its size has changed. sealed is true if there may be a new
// checkpoint.
func (n *Node) onLedgerAdvanced(size int64, sealed bool) {
	hasFirstEntries := n.feed.Size() == 0 && size > 0
	n.feed.Advance(size, sealed)
	if sealed {
		// A checkpoint can also bring a certificate: a snapshot contains some, and a read replica may have received one
		// before its checkpoint.
		n.certificates.requester.Notify()
	}

	// With its first entries, a new read replica learns who its peers are.
	if hasFirstEntries {
		n.peers.refreshTask.RunWithin(0)
	}
}

// startVoterDuties starts what a voter runs besides Raft: it compares checkpoints with the other voters, mirrors the
// other regions' ledgers, and attests them. As the leader, it also updates Raft's configuration when an operator adds
// or removes voters. An error stops the node.
func (n *Node) startVoterDuties(r *region.Region) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ctx.Err() != nil {
		return // Close is under way, and would not stop duties that start now
	}
	if err := n.startVoterDutiesLocked(r); err != nil {
		n.failures.fail(fmt.Errorf("start voter services: %w", err))
	}
}

// startVoterDutiesLocked does the work of [Node.startVoterDuties]. The caller must hold n.mu.
func (n *Node) startVoterDutiesLocked(replica *region.Region) error {
	comparerConfig := voters.ComparerConfig{
		Self:           n.host.ID(),
		Voters:         func() []peer.ID { return voters.RaftVoters(replica.Configuration()) },
		Read:           n.state.readStale,
		GetCheckpoints: n.checks.client.Checkpoints,
		OnDiverged:     func(d *voters.Divergence) { n.failures.fail(d) },
		OnAgreed:       n.voter.onCheckpointAgreed,
		Following:      func() bool { return !replica.IsLeader() },
		Logger:         n.log,
	}

	n.voter.comparer.Store(voters.NewCheckpointComparer(comparerConfig))

	// Withheld checkpoints are compared in the same way. They are never published, so attestation is not told about
	// them.
	comparerConfig.Read = voters.WithheldReader(n.state.readStale)
	comparerConfig.GetCheckpoints = n.checks.client.Withheld
	comparerConfig.OnAgreed = func(int64) {}
	n.voter.withheldComparer.Store(voters.NewCheckpointComparer(comparerConfig))
	if n.cfg.Alone {
		return n.startAttestation(replica)
	}

	n.workers.Go(func() { n.checks.voteCheck.PollWhileLeaderless(n.ctx, replica.LeaderID) })
	sender := voters.KeySender{
		Host:          n.host,
		Region:        n.dataDir.Identity.Region,
		Read:          voters.LinearizableReader(replica),
		Keys:          n.keys.regionKeys,
		Configuration: replica.Configuration,
	}
	n.voter.membership.Store(voters.New(voters.Config{
		Region:      replica,
		Read:        voters.LinearizableReader(replica),
		ReadStale:   n.state.readStale,
		GetStatus:   n.checks.client.Status,
		SendKeys:    sender.SendKeys,
		OnAddresses: p2p.AddressRecorder(n.host),
		Logger:      n.log,
	}))
	n.stores.retireEndedMirrors()
	n.startMirrors()
	return n.startAttestation(replica)
}

// serveKeys serves the protocol by which the leader sends the region's keys to a read replica that an operator has
// added as a voter.
func (n *Node) serveKeys() error {
	srv, err := voters.ServeKeys(n.host, n.access, voters.KeysConfig{
		Region:  n.dataDir.Identity.Region,
		Read:    n.state.readStale,
		Entries: n.feed.Size,
		History: func() (voters.RaftHistory, error) {
			return n.roster.History(n.dataDir.Identity.Role == datadir.RoleVoter, n.dataDir.Path(datadir.DirRaft))
		},
		Own:          func() (voters.RegionKeys, error) { return n.dataDir.KeysIfPresent(n.Document()) },
		Store:        func(keys voters.RegionKeys) error { return n.dataDir.SaveRegionKeys(n.Document(), keys) },
		StartAsAdded: n.becomeVoter,
		Logger:       n.log,
	})
	if err != nil {
		return err
	}

	n.closers.Add(srv.Close)
	return nil
}

var errStillStarting = errors.New("this node is still starting")

// becomeVoter promotes this read replica to a voter, after the leader has sent the region's keys. It sets the read
// replica's state aside and starts Raft, which replicates all entries again. It returns when Raft has started, or when
// ctx ends.
func (n *Node) becomeVoter(ctx context.Context, senders []raft.ServerID) error {
	if n.voter.raft.Load() != nil {
		return nil // repeated call
	}

	// The keys can arrive while the read replica is still opening the store that this sets aside. The leader retries.
	if !n.running.Load() {
		return errStillStarting
	}

	if err := n.closeReadReplica(); err != nil {
		n.failures.fail(err) // the store may still be open, so following cannot start again
		return err
	}

	if err := n.stores.retireStore(n.dataDir.Identity.Region, n.dataDir.Path(datadir.DirFollow)); err != nil {
		return err
	}

	n.onLedgerAdvanced(0, true) // the voter starts with an empty ledger
	r, err := n.newRegion()
	if err != nil {
		return err
	}

	started := make(chan error, 1)
	n.workers.Go(func() {
		n.runVoter(r, func(ctx context.Context) error {
			err := r.StartAsAdded(ctx, senders)
			started <- err
			return err
		})
	})

	select {
	case err := <-started:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// keysWait is how long a new voter waits for the region's keys before it follows the ledger as a read replica.
const keysWait = 15 * time.Second

// startReadReplica opens a read replica's state, and follows the region's ledger in the background until
// [Node.closeReadReplica] is called.
func (n *Node) startReadReplica() error {
	ctx, cancel := context.WithCancel(n.ctx)
	dir := n.dataDir.Path(datadir.DirFollow)
	ownRegion := n.dataDir.Identity.Region
	err := n.readReplica.Open(ctx, readreplica.Config{
		Open:   func() (readreplica.State, error) { return n.state.openReadReplica(dir) },
		Remove: n.stores.discardReadReplicaState,
		Follow: follow.Config{
			Host:          n.host,
			Region:        ownRegion,
			Sync:          n.stores.readReplicaStateSync(),
			Peers:         n.peers.manager.RegionPeers,
			Voters:        n.roster.OtherVoters,
			Connected:     n.isConnected,
			OnReceive:     n.peers.manager.Heard,
			OnAdvance:     n.onLedgerAdvanced,
			OnExecuted:    func(*entry.UnsignedCheckpoint) {},
			OnCertificate: n.certificates.handleStreamedCertificate,
			ParseEntries:  n.cfg.Memo.OpenEntries,
			Frames:        n.cfg.Memo.Frames,
			Metrics:       n.registry,
			Logger:        n.log,
		},
		LatestCertificate: func() attest.NewCertificate { return n.certificates.cache.Latest(ownRegion) },
		RegionPrefix:      n.reads.RegionPrefix,
	})
	if err != nil {
		cancel()
		return err
	}

	done := make(chan struct{})
	n.workers.Go(func() {
		defer close(done)

		// A new voter gets its state from a snapshot. If it followed meanwhile, it would read old entries, and a voter
		// that found them damaged would stop while the region is short of one.
		if n.dataDir.Identity.InvitedAsVoter && n.feed.Size() == 0 && periodic.Sleep(ctx, keysWait) != nil {
			return
		}

		if err := n.readReplica.Run(ctx); err != nil && ctx.Err() == nil {
			n.failures.fail(err)
		}
	})

	n.mu.Lock()
	defer n.mu.Unlock()

	n.stopReadReplica = func() error {
		cancel()
		<-done
		return n.readReplica.Close()
	}

	return nil
}

// closeReadReplica stops following the ledger, and closes the read replica's state. It does nothing on a voter, or if
// it was already called.
func (n *Node) closeReadReplica() error {
	n.mu.Lock()
	stop := n.stopReadReplica
	n.stopReadReplica = nil
	n.mu.Unlock()
	if stop == nil {
		return nil
	}
	return stop()
}

// compareWithRegion checks a read replica's ledger against the region's, if it follows another read replica, which it
// does not trust. It does nothing if the ledger is empty or no voter is connected.
func (n *Node) compareWithRegion(ctx context.Context) error {
	s, open := n.readReplica.Status()
	if !open || s.PeerIsVoter || s.Size == 0 || !n.isConnected(n.peers.nearestVoter()) {
		return nil
	}
	return n.Read(func(v *fsm.View) error { return n.reads.Confirm(ctx, v) })
}

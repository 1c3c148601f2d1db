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
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// pollChooser calls [amend.Driver.Poll] on a voter, and returns the delay until the next call.
func (n *Node) pollChooser() time.Duration {
	if r := n.voter.raft.Load(); r != nil {
		return n.chooser.Poll(n.ctx, r)
	}
	return amend.IdleInterval
}

func (n *Node) startReplica() error {
	n.peersTask.Start(0, n.refreshPeers)
	n.twins.Start(n.ctx)
	n.closers.Add(n.twins.Close)
	n.versionsTask.Start(voters.VersionsFirstPoll, n.versions.Poll)
	if !n.cfg.Alone {
		n.startCertificatePoll()
		n.chooseTask.Start(amend.IdleInterval, n.pollChooser)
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
	own, err := n.dataDir.Region(n.Document())
	if err != nil {
		return nil, err
	}

	cfg := n.cfg.Raft
	cfg.Alone = n.cfg.Alone
	cfg.DataDir = n.dataDir.Dir
	cfg.Document = n.Document().Canonical()
	cfg.Logger = n.log
	cfg.Network = region.HostNetwork(n.host, n.access)
	for _, v := range own.Voters {
		cfg.InitialVoters = append(cfg.InitialVoters, raft.ServerID(p2p.PeerID(v.NodeKey).String()))
	}

	cfg.OpenState = func(dir string) (region.StateMachine, error) {
		o, err := n.state.open(dir)
		if err != nil {
			return nil, err
		}
		if d := n.voter.attester.Load(); d != nil {
			// The state comes from a snapshot.
			d.Restored()
		}
		return o, nil
	}

	cfg.VerifyState = n.state.verify
	cfg.LosesEntries = n.state.losesEntries
	cfg.SetAside = func(dir string) error { return n.setAside(n.dataDir.Identity.Region, dir) }
	cfg.AskPeer = n.asker.Peer
	cfg.Wall = n.cfg.Env.Wall
	cfg.OnFailure = n.fail
	cfg.OnApplied = n.onApplied
	cfg.KnownVoter = n.roster.KnownVoter
	cfg.MayStart = n.reviewRejection
	cfg.MayVote = n.voteCheck.MayVote
	cfg.MayExtend = n.mayExtend
	if cfg.SealGap == nil {
		cfg.SealGap = func() time.Duration { return n.Document().CheckpointGap() }
	}
	cfg.PeerText = n.status.PeerText
	cfg.Hooks = region.Hooks{
		Leading:    n.onLeading,
		Snapshot:   n.metrics.SnapshotTaken,
		RPCRefused: func(raft.ServerID, error) { n.metrics.RefusedRPC.Inc() },
		ClockOff:   func(offset time.Duration) { n.metrics.ClockOff.Set(offset.Seconds()) },
	}

	if n.memories != nil {
		cfg.AwaitErased = n.memories.AwaitEntry
	}

	return region.New(cfg)
}

// onLeading is called when this node gains or loses leadership.
func (n *Node) onLeading(leading bool) {
	n.metrics.Leading.Set(instrument.Bool(leading))
	if c := n.voter.mirrors.Load(); c != nil {
		c.SetStandby(!leading && follow.UsesStandbys(len(n.Document().Regions)))
	}
	if d := n.voter.attester.Load(); d != nil {
		d.LeaderChanged()
	}
	if s := n.voter.seals.Load(); s != nil {
		s.Sealed()
	}
	if leading {
		n.twins.Check() // the state of a recovered region is open now
	}
}

const catchUpInterval = 100 * time.Millisecond // until the voter has caught up for the first time

// runVoter starts Raft and then the voter's other duties.
func (n *Node) runVoter(r *region.Region, start func(context.Context) error) {
	n.catchUpTask.Start(catchUpInterval, func() time.Duration {
		if !n.runsRaft() {
			return catchUpInterval
		}
		if _, err := n.reads.CatchUp(n.ctx); err != nil {
			return catchUpInterval // the region may have no leader yet
		}
		n.caughtUp.Store(true)
		if detector := n.voter.loss.Load(); detector != nil {
			detector.CaughtUp()
		}
		return periodic.Done
	})
	if n.startRaft(r, start) {
		n.startVoterDuties(r)
	}
}

// startRaft starts Raft unless the node is closing. A region must not be closed while it starts.
func (n *Node) startRaft(r *region.Region, start func(context.Context) error) bool {
	n.voter.starting.Lock()
	defer n.voter.starting.Unlock()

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
		n.failUnlessClosing(err)
	}
	return err == nil
}

// onApplied is called with every result of the state machine, on the goroutine that applies Raft entries.
func (n *Node) onApplied(_ uint64, res *fsm.Result) {
	n.metrics.Applied(res)
	n.feed.Advance(max(n.feed.Size(), res.Size), res.Seal != nil)
	n.voter.applied(res)
	if res.Attested != nil && res.Attested.Kind == attestation.KindCertificate {
		n.notifyCertified()
		n.renewRetiredSnapshot()
	}
	n.patterns.ShareResult(n.ctx, res)
	callHook(n.cfg.Hooks.Applied, res)
}

// adoptDocument saves and uses a document that is now in force. It ignores older versions, which appear again when the
// log is replayed.
func (n *Node) adoptDocument(d *federation.Document) {
	own := n.Document()
	if d.Version <= own.Version {
		return
	}

	err := n.dataDir.SaveDocument(d)
	if err == nil {
		err = n.access.SetDocument(d)
	}
	if err != nil {
		n.fail(fmt.Errorf("apply version %d of the federation document: %w", d.Version, err))
		return
	}

	n.schedulePeerRefresh()
	if detector := n.voter.loss.Load(); detector != nil {
		detector.DocumentChanged()
	}
	if !own.SameLedgers(d) {
		n.workers.Go(func() { n.restartMirrors(own) })
	}
	n.log.Info("activated a new version of the federation document",
		"version", d.Version,
		"digest", fmt.Sprintf("%x", d.Digest()),
		"policy_hash", d.Constitution.PolicyHash())
}

// onAdvance is called when the size of the ledger changes. sealed is true if there may be a new seal.
func (n *Node) onAdvance(size int64, sealed bool) {
	hasFirstEntries := n.feed.Size() == 0 && size > 0
	n.feed.Advance(size, sealed)
	if sealed {
		// A snapshot has certificates, and a read replica may have had one before its seal.
		n.certificateRequests.Notify()
	}

	// With its first entries, a new read replica learns who its neighbors are.
	if hasFirstEntries {
		n.peersTask.RunWithin(0)
	}
}

// startVoterDuties starts what a voter does beside Raft. It compares seals, copies the ledgers of the other regions
// and attests them. While it leads, it also updates Raft's configuration when an operator adds or removes voters.
func (n *Node) startVoterDuties(r *region.Region) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ctx.Err() != nil {
		return // Close is under way, and would not stop duties that start now
	}
	if err := n.startDuties(r); err != nil {
		n.fail(fmt.Errorf("start voter services: %w", err))
	}
}

func (n *Node) startDuties(replica *region.Region) error {
	compare := voters.SealsConfig{
		Self:       n.host.ID(),
		Voters:     func() []peer.ID { return voters.RaftVoters(replica.Configuration()) },
		Read:       n.readStale,
		Ask:        n.asker.Seals,
		OnDiverged: func(d *voters.Divergence) { n.fail(d) },
		OnAgreed:   n.onSealAgreed,
		Following:  func() bool { return !replica.IsLeader() },
		Logger:     n.log,
	}

	n.voter.seals.Store(voters.NewSeals(compare))
	compare.Read = voters.WithheldReader(n.readStale)
	compare.Ask = n.asker.Withheld
	compare.OnAgreed = func(int64) {}
	n.voter.withheld.Store(voters.NewSeals(compare))
	if n.cfg.Alone {
		return n.startAttest(replica)
	}

	n.workers.Go(func() { n.voteCheck.PollWhileLeaderless(n.ctx, replica.LeaderID) })
	sender := voters.KeySender{
		Host:          n.host,
		Region:        n.dataDir.Identity.Region,
		Read:          voters.LinearizableReader(replica),
		Keys:          n.regionKeys,
		Configuration: replica.Configuration,
	}
	n.voter.membership.Store(voters.New(voters.Config{
		Region:   replica,
		Read:     voters.LinearizableReader(replica),
		Stale:    n.readStale,
		Ask:      n.asker.Status,
		SendKeys: sender.SendKeys,
		Learn:    p2p.AddressRecorder(n.host),
		Logger:   n.log,
	}))
	n.retireEndedMirrors()
	n.startMirrors()
	return n.startAttest(replica)
}

// serveKeys receives the region's keys when this read replica becomes a voter.
func (n *Node) serveKeys() error {
	srv, err := voters.ServeKeys(n.host, n.access, voters.KeysConfig{
		Region:  n.dataDir.Identity.Region,
		Read:    n.readStale,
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

// becomeVoter turns this read replica into a voter, after the leader has sent the region's keys. It sets the read
// replica's state aside and starts Raft, which gets all entries again.
func (n *Node) becomeVoter(ctx context.Context, senders []raft.ServerID) error {
	if n.voter.raft.Load() != nil {
		return nil // repeated call
	}

	// The keys can arrive while the read replica is still opening the store that this sets aside. The leader retries.
	if !n.running.Load() {
		return errStillStarting
	}

	if err := n.stopFollowing(); err != nil {
		n.fail(err) // the store may still be open, so following cannot start again
		return err
	}

	if err := n.retireStore(n.dataDir.Identity.Region, n.dataDir.Path(datadir.DirFollow)); err != nil {
		return err
	}

	n.onAdvance(0, true)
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

// A voter regularly updates the list of voters for the access rules of package p2p, because that includes Raft's
// configuration. Raft's own RPCs are checked against the configuration itself. A read replica's state reports its
// changes, so it polls only at the idle interval, to notice expired grants.
const (
	peersInterval      = 500 * time.Millisecond
	peersIdleInterval  = 10 * time.Second
	peersAloneInterval = time.Minute
)

// schedulePeerRefresh runs refreshPeers after a change of the voters or the grants: at once, but not more often than
// every peersInterval, because a read replica that catches up may apply thousands of them.
func (n *Node) schedulePeerRefresh() {
	sinceLast := time.Since(time.Unix(0, n.peersRefreshed.Load()))
	wait := max(0, peersInterval-sinceLast)
	n.peersTask.RunWithin(min(wait, peersInterval)) // the clock may have been set back
}

// refreshPeers refreshes the roster. A read replica may have become a voter.
func (n *Node) refreshPeers() time.Duration {
	n.peersRefreshed.Store(time.Now().UnixNano())
	n.status.LogReadiness()

	changed := n.newVoters.Swap(false)
	n.keeper.Expect(n.dataDir.Identity.Region, listedVoters(n.roster.Refresh()))
	n.peers.DisconnectRetired()
	n.recheckMembers()
	if changed {
		n.peers.VotersChanged()
	}

	if n.voter.raft.Load() == nil {
		return peersIdleInterval
	}
	if n.cfg.Alone && n.caughtUp.Load() {
		return peersAloneInterval
	}
	return peersInterval
}

// nearestVoter returns a voter of the region, preferably a connected one, or "" if it knows none.
func (n *Node) nearestVoter() peer.ID {
	if near := n.peers.Region(); len(near) > 0 && n.access.Role(near[0]) == p2p.Voter {
		return near[0]
	}
	return ""
}

// startReadReplica opens the state of a node that does not vote, and follows the region's ledger until
// n.stopReadReplica is called.
func (n *Node) startReadReplica() error {
	ctx, cancel := context.WithCancel(n.ctx)
	dir := n.dataDir.Path(datadir.DirFollow)
	own := n.dataDir.Identity.Region
	err := n.readReplica.Open(ctx, readreplica.Config{
		Open:   func() (readreplica.State, error) { return n.state.openReadReplica(dir) },
		Remove: n.discardMemberState,
		Follow: follow.Config{
			Host:          n.host,
			Region:        own,
			Sync:          n.memberSync(),
			Peers:         n.peers.Region,
			Voters:        n.roster.OtherVoters,
			OnAdvance:     n.onAdvance,
			OnExecuted:    func(*entry.Seal) {},
			OnCertificate: n.onFollowedCertificate,
			OpenEntries:   n.cfg.Memo.OpenEntries,
			Frames:        n.cfg.Memo.Frames,
			Metrics:       n.registry,
			Logger:        n.log,
		},
		LatestCertificate: func() attest.NewCertificate { return n.certificates.Latest(own) },
		RegionPrefix:      n.reads.RegionPrefix,
	})
	if err != nil {
		cancel()
		return err
	}

	done := make(chan struct{})
	n.workers.Go(func() {
		defer close(done)
		if err := n.readReplica.Run(ctx); err != nil && ctx.Err() == nil {
			n.fail(err)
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

func (n *Node) stopFollowing() error {
	n.mu.Lock()
	stop := n.stopReadReplica
	n.stopReadReplica = nil
	n.mu.Unlock()
	if stop == nil {
		return nil
	}
	return stop()
}

// compareWithRegion compares the ledger of a read replica that follows another read replica with the region's.
func (n *Node) compareWithRegion(ctx context.Context) error {
	if s, open := n.readReplica.Status(); !open || s.Votes || s.Size == 0 || !n.connected(n.nearestVoter()) {
		return nil
	}
	return n.Read(func(v *fsm.View) error { return n.reads.Confirm(ctx, v) })
}

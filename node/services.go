package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/attester"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/readindex"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

// startServices starts the protocols between the nodes of a region. Raft needs them to bootstrap a region.
func (n *Node) startServices() (err error) {
	name := n.dataDir.Identity.Region
	n.asker = &voters.StatusClient{Host: n.host, Region: name, OnStatus: n.onStatus}
	n.voteCheck = &voters.VoteCheck{
		Others:     n.roster.OtherUnretired,
		Recoveries: n.readRecoveries,
		Ask:        n.asker.Status,
		Name:       n.roster.Name,
		Logger:     n.log,
	}

	n.versions = voters.Versions{
		Self:     n.host.ID(),
		Region:   name,
		Known:    n.newestVersion(),
		Release:  n.cfg.Version,
		State:    n.state,
		Raft:     n.voter.versionRaft,
		Document: n.Document,
		Regions:  n.regionVersions,
		Name:     n.roster.Name,
		Logger:   n.log,
	}
	n.twins = &voters.Twins{
		Host:       n.host,
		Access:     n.access,
		Started:    n.started,
		Recoveries: n.recoveries,
		Stop:       n.failUnlessClosing,
		Logger:     n.log,
		Led:        func() bool { return n.RaftStatus().Leader != "" },
	}

	srv, err := voters.ServeStatus(n.host, n.access, voters.StatusConfig{
		Version:              n.cfg.Version,
		StateVersion:         n.versions.Known,
		Region:               name,
		Raft:                 n.RaftStatus,
		Retention:            n.retentionOptions(),
		Read:                 n.readStale,
		Changed:              n.feed.Changed,
		Wall:                 n.cfg.Env.Wall,
		Recoveries:           n.recoveries,
		Acknowledged:         n.voter.acknowledged,
		Twins:                n.twins,
		CommitLatencyBuckets: n.history.CommitLatencyBuckets,
		Addresses:            func(p peer.ID) []string { return n.peers.Peer(p).Addresses },
	})
	if err != nil {
		return err
	}

	n.closers.Add(srv.Close)

	n.closers.Add(readindex.Serve(n.host, n.access, n.voter.readRaft).Close)
	n.closers.Add(follow.Serve(follow.ServerConfig{
		Host:    n.host,
		Access:  n.access,
		Region:  name,
		Source:  follow.Source{Read: n.Read, Feed: n.feed, Age: n.age, Snapshots: n.snapshots},
		Mirror:  n.mirrorSource,
		Metrics: n.registry,
		Logger:  n.log,
	}).Close)

	n.queue, err = submit.New(submit.Config{
		Host:              n.host,
		Access:            n.access,
		Region:            n.voter.proposer,
		Voters:            n.roster.OtherVoters,
		Recorded:          n.firstReceipt,
		Committed:         n.metrics.Committed,
		Overloaded:        n.metrics.Overloaded,
		Appended:          n.onAppended,
		Traces:            n.traces,
		Permit:            n.permit(),
		Pace:              n.pace,
		SealAfterProposal: n.voter.sealAfterProposal,
		Analyzer:          leaderanalysis.NewEngine(),
		Screen:            n.screen,
	})
	if err != nil {
		return err
	}
	n.closers.Add(n.queue.Close)

	n.reads = &readindex.Reader{
		Host:         n.host,
		State:        n.state,
		Feed:         n.feed,
		Raft:         n.voter.readRaft,
		Leader:       n.queue.RaftLeader,
		Voters:       n.roster.OtherVoters,
		NearestVoter: n.nearestVoter,
		CanCatchUp:   n.roster.CanCatchUp,
		Expect:       n.readReplica.Expect,
		OnDiffers:    n.readReplica.Rebuild,
	}
	n.certificateRequests = readindex.NewCertificateRequester(n.reads)
	n.closers.Add(n.certificateRequests.Close)

	n.closers.Add(n.admission.Pending.Serve(n.host, n.access).Close)
	n.closers.Add(n.certificates.Serve(attester.ServeConfig{
		Host:     n.host,
		Access:   n.access,
		Document: n.Document,
		Stored:   n.storedCertificates,
		Observe:  n.observeCertificate,
	}).Close)
	n.closers.Add(n.mirrorQueries().Serve(n.access).Close)
	n.closers.Add(n.mirrorFetches().Serve(n.host, n.access).Close)
	if err := n.serveKeys(); err != nil {
		return err
	}

	n.closers.Add(n.closeReplica)
	return nil
}

// onAppended implements submit.Config.Appended.
func (n *Node) onAppended(proof *pci.Envelope, analyzed *outcome.Analysis, receipt *fsm.Receipt) {
	n.metrics.Appended(receipt)

	index := n.callIndex.Load()
	if index != nil {
		index.Offer(proof, analyzed, receipt)
	}
}

// permit returns the check of roles for proofs that come over libp2p without HTTP.
func (n *Node) permit() func(context.Context, submit.Sender, []byte) *pci.Reject {
	cfg := n.cfg.API
	cfg.Log = n.log
	check := api.StreamCheck(backend{n}, cfg)
	return func(ctx context.Context, from submit.Sender, raw []byte) *pci.Reject {
		return check(ctx, api.StreamSender(from), raw)
	}
}

// closeReplica closes Raft or the follower, and the state. The services stop later, because transferring leadership
// needs them.
func (n *Node) closeReplica() error {
	// The node's context has ended, so startRaft and startVoterDuties start nothing new. Wait for what they are
	// starting, because closing Raft during its start would leave stores open.
	for _, mu := range []*sync.Mutex{&n.voter.starting, &n.mu} {
		mu.Lock()
		mu.Unlock() //nolint:staticcheck,gocritic // only waits
	}
	return errors.Join(n.voter.closeDuties(), n.stopFollowing(), closeIfSet(&n.voter.raft))
}

// Submit submits signed proofs to the region.
func (n *Node) Submit(ctx context.Context, raw [][]byte) ([]submit.Result, error) {
	if err := n.Failure(); err != nil {
		return nil, errors.Join(region.ErrFailed, err)
	}
	if err := errors.Join(n.entriesLost(), n.checkNotReplaced()); err != nil {
		return nil, region.NotCommitted(err) // the queue would try again for seconds
	}
	return n.queue.Submit(ctx, raw)
}

// Adopt submits the proof by which an operator adopts a federation document, and the document in canonical form.
func (n *Node) Adopt(ctx context.Context, raw, document []byte) (submit.Result, error) {
	if err := n.Failure(); err != nil {
		return submit.Result{}, errors.Join(region.ErrFailed, err)
	}
	if reject := n.checkFitsParent(document); reject != nil {
		return submit.Result{Reject: reject}, nil //nolint:nilerr // a denial is a result
	}
	return n.queue.Adopt(ctx, raw, document)
}

// checkFitsParent refuses a document that this federation's parent could not follow. The state machine cannot do that,
// because the parent is a setting of the node.
func (n *Node) checkFitsParent(document []byte) *pci.Reject {
	if len(n.cfg.Parent.URLs) == 0 {
		return nil
	}

	// The sender is not verified yet, so the size comes first. The state machine reports a malformed document.
	fits := len(document) <= entry.ChildDocumentBytesMax
	if fits {
		next, err := federation.Parse(document)
		fits = err != nil || entry.FitsParent(next)
	}
	if fits {
		return nil
	}

	return &pci.Reject{Code: pci.RejectSchema, Detail: fmt.Sprintf(
		"this federation document would stop all regions from anchoring, because a parent accepts at most "+
			"%d regions and %d bytes: reduce its size, or start this node without --parent",
		entry.ChildRegionsMax, entry.ChildDocumentBytesMax)}
}

// newestVersion returns the newest state version that this program knows.
func (n *Node) newestVersion() int64 {
	known := n.cfg.StateVersions
	if known == nil {
		known = fsm.KnownStateVersions()
	}
	return known[len(known)-1].Number
}

func (n *Node) firstReceipt(digest [32]byte) (fsm.Receipt, error) {
	return fsm.Query(n.state, func(v *fsm.View) (fsm.Receipt, error) { return v.Receipt(digest) })
}

// screen implements submit.Config.Screen.
func (n *Node) screen(calls []*pci.Envelope) (submit.Screening, error) {
	return fsm.Query(n.state, func(v *fsm.View) (submit.Screening, error) {
		return submit.Screen(v, n.cfg.Env.Wall(), calls)
	})
}

func (n *Node) readStale(_ context.Context, fn func(voters.StateView) error) error {
	return n.Read(func(v *fsm.View) error { return fn(v) })
}

// readRecoveries returns how often the region continued from one disk, according to this node's ledger.
func (n *Node) readRecoveries() (int64, error) {
	return fsm.Query(n.state, func(v *fsm.View) (int64, error) { return v.Documents().Recoveries() })
}

// recoveries is readRecoveries, or 0 without a ledger.
func (n *Node) recoveries() int64 {
	times, _ := n.readRecoveries()
	return times
}

// onStatus is called with each status from another node of the region.
func (n *Node) onStatus(from peer.ID, s *voters.NodeStatus) {
	n.versions.Observe(from, s)

	// A read replica learns of a recovery from the ledger. A voter that is starting asks with MayVote, which first
	// finds out whether the sender is still a voter.
	if n.RaftStatus().Role == "" {
		return
	}
	if err := n.voteCheck.CheckStatus(from, s); err != nil {
		n.fail(err)
	}
}

// age returns how long ago this node last had everything that its region committed.
func (n *Node) age() time.Duration {
	if r := n.voter.raft.Load(); r != nil {
		return n.roster.Age(r)
	}
	return n.readReplica.Age()
}

package node

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/bizra/bizra/consensus/attester"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/readindex"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// startServices starts the submission queue and linearizable reads, and serves the protocols that other nodes use to
// follow the ledger, fetch certificates, query mirrors and send keys.
func (n *Node) startServices() (err error) {
	n.closers.Add(readindex.Serve(n.host, n.access, n.voter.raftForReads).Close)
	n.closers.Add(follow.Serve(follow.ServerConfig{
		Host:    n.host,
		Access:  n.access,
		Region:  n.dataDir.Identity.Region,
		Source:  follow.Source{Read: n.Read, Feed: n.feed, Age: n.staleness, Snapshots: n.stores.ownSnapshots},
		Mirror:  n.voter.mirrorSource,
		Metrics: n.registry,
		Logger:  n.log,
	}).Close)

	n.queue, err = submit.New(submit.Config{
		Host:              n.host,
		Access:            n.access,
		Region:            n.voter.proposer,
		Voters:            n.roster.OtherVoters,
		Recorded:          n.state.firstReceipt,
		Committed:         n.metrics.Committed,
		Overloaded:        n.metrics.Overloaded,
		Appended:          n.onAppended,
		Traces:            n.traces,
		Permit:            n.newPermitFunc(),
		SealAfterProposal: n.voter.sealAfterProposal,
		Analyzer:          &taggingAnalyzer{Engine: leaderanalysis.NewEngine(), node: n},
		Screen:            n.state.screenCalls,
	})
	if err != nil {
		return err
	}
	n.closers.Add(n.queue.Close)

	n.reads = &readindex.Reader{
		Host:         n.host,
		State:        n.state,
		Feed:         n.feed,
		Raft:         n.voter.raftForReads,
		Leader:       n.queue.RaftLeader,
		Voters:       n.roster.OtherVoters,
		NearestVoter: n.peers.nearestVoter,
		CanCatchUp:   n.roster.CanCatchUp,
		Expect:       n.readReplica.Expect,
		OnDivergence: n.readReplica.Rebuild,
	}
	n.certificates.requester = readindex.NewCertificateRequester(n.reads)
	n.closers.Add(n.certificates.requester.Close)

	n.closers.Add(n.admission.Pending.Serve(n.host, n.access).Close)
	n.closers.Add(n.certificates.cache.Serve(attester.ServeConfig{
		Host:     n.host,
		Access:   n.access,
		Document: n.Document,
		Stored:   n.ledgers.storedCertificates,
		Observe:  n.voter.observeCertificate,
	}).Close)
	n.closers.Add(n.newMirrorQueryService().Serve(n.access).Close)
	n.closers.Add(n.newMirrorFetchServer().Serve(n.host, n.access).Close)
	if err := n.serveKeys(); err != nil {
		return err
	}

	// Closers run in reverse order. Raft closes before these services, because transferring leadership needs them.
	n.closers.Add(n.closeReplica)
	return nil
}

// onAppended updates the metrics for a proof that has become a ledger entry, and offers it to the call index, which
// then need not decode it again. It implements [submit.Config.Appended].
func (n *Node) onAppended(proof *pci.Envelope, analyzed *outcome.Analysis, receipt *fsm.Receipt) {
	n.metrics.Appended(receipt)

	index := n.callIndex.Load()
	if index != nil {
		index.Offer(proof, analyzed, receipt)
	}
}

// newPermitFunc returns the role check for proofs that arrive over libp2p without HTTP; see [submit.Config.Permit].
func (n *Node) newPermitFunc() func(context.Context, submit.Sender, []byte) *pci.Reject {
	cfg := n.cfg.API
	cfg.Log = n.log
	check := api.StreamCheck(backend{n}, cfg)
	return func(ctx context.Context, from submit.Sender, raw []byte) *pci.Reject {
		return check(ctx, api.StreamSender(from), raw)
	}
}

// closeReplica closes the voter's duties and Raft, or the read replica, including the state. n.ctx must have ended.
func (n *Node) closeReplica() error {
	// The node's context has ended, so startRaft and startVoterDuties start nothing new. Wait for what they are
	// starting, because closing Raft during its start would leave stores open.
	for _, mu := range []*sync.Mutex{&n.voter.startMu, &n.mu} {
		mu.Lock()
		mu.Unlock() //nolint:staticcheck,gocritic // only waits
	}
	return errors.Join(n.voter.closeDuties(), n.closeReadReplica(), closeIfSet(&n.voter.raft))
}

// Submit submits signed proofs to the region, and returns one result for each. It fails if the node has stopped, or if
// its region can no longer accept proofs.
func (n *Node) Submit(ctx context.Context, raw [][]byte) ([]submit.Result, error) {
	if err := n.Failure(); err != nil {
		return nil, errors.Join(region.ErrFailed, err)
	}
	if err := errors.Join(n.voter.entriesLostError(), n.amendments.checkNotReplaced()); err != nil {
		return nil, region.NotCommitted(err) // fail fast: the queue would retry for seconds
	}
	return n.queue.Submit(ctx, raw)
}

// Adopt submits the proof by which an operator adopts a federation document, and the document in canonical form.
func (n *Node) Adopt(ctx context.Context, raw, document []byte) (submit.Result, error) {
	if err := n.Failure(); err != nil {
		return submit.Result{}, errors.Join(region.ErrFailed, err)
	}
	if reject := n.cfg.checkFitsParent(document); reject != nil {
		return submit.Result{Reject: reject}, nil //nolint:nilerr // a denial is a result
	}
	return n.queue.Adopt(ctx, raw, document)
}

// staleness returns how long ago this node last had everything that its region had committed.
func (n *Node) staleness() time.Duration {
	if r := n.voter.raft.Load(); r != nil {
		return n.roster.Staleness(r)
	}
	return n.readReplica.Age()
}

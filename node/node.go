package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/consensus/amend"
	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/attester"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/readindex"
	"github.com/bizra/bizra/consensus/readreplica"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/consensus/witness"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/gossip/members"
	"github.com/bizra/bizra/gossip/patterns"
	"github.com/bizra/bizra/internal/closers"
	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/trace"
	"github.com/bizra/bizra/node/anchor"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/node/internal/status"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/p2p/discover"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/storage/memoryindex"
)

// Node is a running node.
type Node struct {
	cfg      Config
	dataDir  *datadir.DataDir
	log      *slog.Logger
	started  time.Time
	registry instrument.Registry
	metrics  *status.Metrics
	status   *status.Reporter
	history  status.History // empty without the HTTP API
	pruner   *retention.Pruner
	meter    *retention.DiskMeter // nil without a real disk

	host                host.Host
	access              *p2p.Access
	strangers           *p2p.UnauthorizedLimiter
	peers               *p2p.PeerManager
	admission           *auth.AdmissionServer
	running             atomic.Bool // Start has made all parts
	state               *state
	feed                *follow.Feed
	queue               *submit.Queue
	reads               *readindex.Reader
	certificateRequests *readindex.CertificateRequester
	api                 *api.Server
	traces              *trace.Recorder // nil if there is no receiver of traces
	tracker             *trace.Tracker  // nil if traces is nil
	listen              net.Listener
	socket              string // absolute path of the private socket; "" if the node has none

	witnesses *witness.Client // set before the HTTP API starts
	relay     *anchor.Relay

	source    *discover.Source
	keeper    *discover.Keeper
	roster    *voters.Roster
	asker     *voters.StatusClient
	voteCheck *voters.VoteCheck
	twins     *voters.Twins

	router       *gossip.Router
	liveness     *members.Service
	patterns     *patterns.Store
	certificates *attester.CertificateCache
	versions     voters.Versions
	chooser      *amend.Driver
	requests     *amend.Requests
	requester    *amend.Requester // nil unless the data directory has a readmission request

	voter       voter                           // empty on a read replica
	readReplica readreplica.Replica             // has no state on a voter
	callIndex   atomic.Pointer[callindex.Index] // nil without an index of calls
	memories    *memoryindex.Follower           // nil without an HTTP listener

	mu              sync.Mutex
	stopReadReplica func() error // under mu; nil on a voter

	ctx              context.Context // ends with Close
	cancel           context.CancelFunc
	workers          sync.WaitGroup
	peersTask        periodic.Task // runs refreshPeers
	newVoters        atomic.Bool   // the keeper has learned something since refreshPeers
	peersRefreshed   atomic.Int64  // when refreshPeers last began, in Unix nanoseconds
	catchUpTask      periodic.Task // runs until the voter has caught up once
	caughtUp         atomic.Bool   // the voter has applied everything that was committed before it started
	certificatesTask periodic.Task // see startCertificatePoll
	saveTask         periodic.Task // see keepCertificates
	unsaved          atomic.Bool   // saveTask has work
	versionsTask     periodic.Task // runs versions.Poll
	chooseTask       periodic.Task // runs pollChooser
	readmissionTask  periodic.Task // runs requestReadmission
	pruneTask        periodic.Task // runs Prune
	prunedDocument   atomic.Int64  // version in the latest certificate at the last Prune; 0 before the first
	measureTask      periodic.Task // runs measureHome
	closers          closers.List

	recording sync.Mutex // held during recordFailure
	failOnce  sync.Once
	failed    chan struct{}
	failure   error // set before failed is closed
}

// Start starts the node of a data directory. It returns when the node listens. The node can serve when [Node.NotReady]
// returns "". In a new region, that happens only after all bootstrap voters have started.
func Start(ctx context.Context, cfg Config) (n *Node, err error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}

	opened, err := cfg.Env.OpenDataDir(cfg.DataDir)
	if err != nil {
		return nil, datadir.WithAdvice(cfg.DataDir, err)
	}

	n = &Node{
		cfg:          cfg,
		dataDir:      opened,
		log:          cfg.Log.With("node", opened.Identity.Name),
		started:      time.Now(),
		registry:     cfg.Env.Registry(),
		feed:         follow.NewFeed(0),
		certificates: attester.NewCertificateCache(),
		failed:       make(chan struct{}),
	}
	if err := datadir.CheckAgent(opened.Keys); err != nil {
		n.log.Error("this node cannot sign for its region yet; proofs are committed, but certificates are delayed",
			"error", err)
	}

	n.metrics = status.NewMetrics(n.registry)
	if cfg.Traces.URL != "" {
		n.traces = trace.NewRecorder()
	}

	n.state = &state{node: n}
	n.source = &discover.Source{Read: n.readVoterHistory, LogKey: n.logKey}
	n.roster = &voters.Roster{
		Self:     p2p.PeerID(opened.NodeKey.Public()),
		Region:   opened.Identity.Region,
		State:    n.state,
		Document: n.Document,
		Raft:     n.voter.raft.Load,
		Changes:  func() p2p.VoterChanges { return n.access.OwnVoterChanges() },
	}

	n.chooser = &amend.Driver{
		Ledgers:    amend.Ledgers{Region: opened.Identity.Region, Document: n.Document, Read: n.readLedger},
		FetchProof: n.fetchProof,
		CosignKey:  n.cosignKey,
		Log:        n.log,
	}

	n.ctx, n.cancel = context.WithCancel(context.Background())
	defer func() {
		if err != nil {
			err = errors.Join(err, n.Close())
			n = nil
		}
	}()

	loadDocument := func() error { return n.loadDocument(ctx) }
	for _, start := range []func() error{
		n.checkNotRejected, n.openRetention,
		n.startHost, loadDocument, n.keepCertificates,
		n.startKeeper, n.startPeerManager, n.startServices, n.startGossip, n.startRelay,
		n.startReadmissions,
		n.startStatus, n.startTraces, n.startHTTP, n.startReplica, n.startLease, n.startWebhooks, n.startRetention,
	} {
		if err := start(); err != nil {
			return n, fmt.Errorf("start node %s: %w", opened.Identity.Name, n.recordFailure(err))
		}
	}

	n.running.Store(true)
	return n, nil
}

func (n *Node) startHost() (err error) {
	n.admission = auth.NewAdmissionServer(auth.AdmissionConfig{
		Node:   n,
		Region: n.dataDir.Identity.Region,
		Wall:   n.cfg.Env.Wall,
		Votes:  n.takesRequests,
		LogKey: n.logKey,
		Open:   n.cfg.OpenAdmission,
	})
	n.access = p2p.NewAccess(p2p.AccessConfig{
		Region:      n.dataDir.Identity.Region,
		Raft:        n.roster.RaftPeers,
		Client:      n.roster.IsClient,
		Ended:       n.roster.Ended,
		Behind:      func() bool { return !n.running.Load() || n.NotReady() != "" },
		Foreign:     n.foreignVoters,
		NoRaft:      func() bool { return !n.runsRaft() },
		ReadReplica: n.admission.ReadReplica,
		Recovery:    n.mirrorFetches().IsApproved,
		Directory:   n.cfg.Memo.Directory,
		Logger:      n.log,
	})

	n.host, err = n.cfg.Env.NewHost(p2p.Config{
		Key:      n.dataDir.NodeKey,
		Listen:   n.cfg.Listen,
		Announce: n.cfg.Announce,
		Version:  n.cfg.Version,
	})
	if err != nil {
		return err
	}

	n.closers.Add(n.host.Close)
	n.strangers = p2p.NewUnauthorizedLimiter(n.host, n.access)
	n.closers.Add(n.strangers.Close)
	n.closers.Add(p2p.NewClientLimiter(n.host, n.access).Close)
	return nil
}

// loadDocument uses the data directory's document, or joins the federation to get it.
func (n *Node) loadDocument(ctx context.Context) error {
	if n.dataDir.Document == nil {
		if len(n.cfg.Join) == 0 {
			return fmt.Errorf("%s has no %s: specify a node in the federation with --join /ip4/…/tcp/…/p2p/…",
				n.dataDir.Dir, datadir.FileDocument)
		}

		joined, err := p2p.Join(ctx, n.host, p2p.JoinConfig{
			Addresses: n.cfg.Join,
			Region:    n.dataDir.Identity.Region,
			Pin:       n.cfg.Pin,
			Logger:    n.log,
		})
		if err != nil {
			return err
		}
		if err := n.dataDir.SaveDocument(joined.Document); err != nil {
			return err
		}
	}

	pinned, err := n.dataDir.HasDocument(n.cfg.Pin)
	if err != nil {
		return err
	}
	if !pinned {
		return fmt.Errorf("the federation document of %s has digest %x, expected %x: this is a different federation "+
			"or a different version of the document",
			n.dataDir.Dir, n.dataDir.Document.Digest(), *n.cfg.Pin)
	}
	return n.access.SetDocument(n.dataDir.Document)
}

// startKeeper loads the voters that have joined and left since the document.
func (n *Node) startKeeper() error {
	named, err := p2p.ParseAddresses(n.host.ID(), n.cfg.Join)
	if err != nil {
		return fmt.Errorf("bootstrap addresses: %w", err)
	}

	startsAsVoter := n.dataDir.Votes()
	n.keeper, err = discover.OpenKeeper(discover.KeeperConfig{
		Host:   n.host,
		Access: n.access,
		Source: n.source,
		Path:   n.dataDir.Path(datadir.FileVoters),
		Votes:  func() bool { return startsAsVoter || n.runsRaft() },
		Named:  peer.AddrInfosToIDs(named),
		OnChange: func() {
			n.newVoters.Store(true)
			n.peersTask.RunWithin(0)
		},
		Log: n.log,
	})
	if err != nil {
		return err
	}

	n.closers.Add(n.keeper.Close)
	n.roster.Refresh()
	return nil
}

func (n *Node) startPeerManager() (err error) {
	n.peers, err = p2p.NewPeerManager(n.host, n.access, p2p.PeerManagerConfig{
		Alone:          n.cfg.Alone,
		BookPath:       n.cfg.Env.CachePath(n.dataDir, datadir.FilePeers),
		Bootstrap:      n.cfg.Join,
		AccessRequests: n.answerApplicant,
		Voters:         n.source.Respond,
		Documents:      n.source.Documents,
		Histories:      n.keeper,
		Standby:        n.isStandby,
		Logger:         n.log,
	})
	if err != nil {
		return err
	}
	n.closers.Add(n.peers.Close)
	return nil
}

func (n *Node) startStatus() error {
	n.status = &status.Reporter{
		ClockOff:     n.metrics.ClockOff,
		Program:      n.cfg.Version,
		Started:      n.started,
		DataDir:      n.dataDir,
		Host:         n.host,
		HTTPAddress:  n.HTTPAddress,
		Wall:         n.cfg.Env.Wall,
		Failure:      n.Failure,
		CaughtUp:     n.caughtUp.Load,
		MaySign:      n.maySign,
		State:        n.state,
		Roster:       n.roster,
		ReadReplica:  &n.readReplica,
		PeerManager:  n.peers,
		StatusClient: n.asker,
		Versions:     &n.versions,
		Chooser:      n.chooser,
		Router:       n.router,
		Liveness:     n.liveness,
		Voters:       n.voter.membership.Load,
		Mirrors:      n.voter.mirrors.Load,
		Attest:       n.AttestStatus,
		Twins:        n.twins,
		Logger:       n.log,
		WordsOnly:    n.cfg.Embeddings.Failing,
		DirMissing:   n.dirMissing,
	}

	n.status.TLS = n.cfg.TLS
	n.status.Requests = n.requests
	n.status.Requester = n.requester
	n.status.ReplacedBy = n.replacedBy
	n.status.History = &n.history
	n.status.Certificates = n.certificates
	n.status.OpenAdmission = n.cfg.OpenAdmission != nil
	n.status.RegisterGauges(n.registry, n.RaftStatus, n.feed.Size)
	return nil
}

// NotReady returns the reason why the node cannot serve, or "" if it can.
func (n *Node) NotReady() string {
	_, reason := n.status.NotReady()
	return reason
}

const (
	readyTimeout = 2 * time.Minute
	readyPoll    = 20 * time.Millisecond
)

// AwaitReady waits until all nodes can serve. It fails if one of them stops, or after two minutes.
func AwaitReady(ctx context.Context, nodes ...*Node) error {
	ctx, cancel := context.WithTimeoutCause(ctx, readyTimeout, fmt.Errorf("timed out after %v", readyTimeout))
	defer cancel()

	for _, n := range nodes {
		for reason := n.NotReady(); reason != ""; reason = n.NotReady() {
			if err := n.Failure(); err != nil {
				return err
			}
			if periodic.Sleep(ctx, readyPoll) != nil {
				return fmt.Errorf("node %s is not ready: %s: %w", n.Name(), reason, context.Cause(ctx))
			}
		}
	}

	return nil
}

// Status returns the node's status as it sees it. It asks no other node, so it has no findings.
func (n *Node) Status() (*wire.Status, error) {
	s, err := n.status.Status()
	s.Parent = n.relay.ParentStatus()
	n.addRetention(s)

	digest, digestErr := n.source.Digest()
	s.VoterHistory = digest
	return s, errors.Join(err, digestErr)
}

// Document returns the newest federation document that the node has, from its ledger or its data directory. It is nil
// before the node has joined.
func (n *Node) Document() *federation.Document { return n.access.Document() }

// Metrics returns the metrics that /metrics serves.
func (n *Node) Metrics() prometheus.Collector { return n.registry }

// Name returns the node's name in its federation.
func (n *Node) Name() string { return n.dataDir.Identity.Name }

// Addresses returns the multiaddrs of the node with /p2p/ID, the most useful first.
func (n *Node) Addresses() []string { return p2p.FullAddresses(n.host) }

// Failed returns a channel that is closed when the node cannot continue; see [Node.Failure].
func (n *Node) Failed() <-chan struct{} { return n.failed }

// Failure returns the error that stopped the node, or nil.
func (n *Node) Failure() error {
	select {
	case <-n.failed:
		return n.failure
	default:
		return nil
	}
}

func (n *Node) fail(err error) {
	// Only a later failure may show the cause, so each one is recorded.
	n.recording.Lock()
	err = n.recordFailure(err)
	n.recording.Unlock()

	// Raft must neither vote nor acknowledge until the program gets around to closing the node.
	if r := n.voter.raft.Load(); r != nil && errors.Is(err, datadir.ErrRejected) {
		r.Abort(err)
	}

	n.failOnce.Do(func() {
		n.failure = err
		n.log.Error("stopping the node after a fatal error", "error", err)
		close(n.failed)
	})
}

func (n *Node) failUnlessClosing(err error) {
	if n.ctx.Err() == nil {
		n.fail(err)
	}
}

func (n *Node) connected(p peer.ID) bool { return p2p.Connected(n.host, p) }

// Close stops the node: HTTP requests first, then leadership, Raft, the state and the host. It waits for all
// goroutines.
func (n *Node) Close() error {
	n.cancel()
	err := n.closers.Close()
	for _, task := range []*periodic.Task{
		&n.peersTask, &n.catchUpTask, &n.certificatesTask, &n.versionsTask, &n.chooseTask, &n.readmissionTask,
	} {
		task.Stop()
	}
	n.workers.Wait()
	return errors.Join(err, n.dataDir.Unlock())
}

// Methods for programs that run a node in their own process.

// Read calls fn with the node's state, which may be behind the region's.
func (n *Node) Read(fn func(*fsm.View) error) error { return fsm.WithView(n.state, fn) }

// ReadCurrent calls fn with a state that has everything that the region acknowledged before the call.
func (n *Node) ReadCurrent(ctx context.Context, fn func(*fsm.View) error) error {
	v, err := n.reads.View(ctx)
	if err != nil {
		return err
	}
	return errors.Join(fn(v), v.Close())
}

// RequestCertificate is [readindex.CertificateRequester.Request].
func (n *Node) RequestCertificate(size int64) (next <-chan struct{}, err error) {
	return n.certificateRequests.Request(size)
}

// ReadMirror calls fn with the mirror of another region's ledger, if the node has one.
func (n *Node) ReadMirror(origin string, fn func(*fsm.View) error) error {
	return attestViews{n}.Mirror(origin, fn)
}

// RaftStatus returns the status of the node's Raft. On a read replica it only has the number of entries.
func (n *Node) RaftStatus() region.ReplicaStatus {
	if r := n.voter.raft.Load(); r != nil {
		return r.Status()
	}
	return region.ReplicaStatus{Entries: n.feed.Size()}
}

// AttestStatus returns the status of attestation. On a read replica, it only has the certificates and evidence that
// arrived by gossip.
func (n *Node) AttestStatus() attest.MachineStatus {
	if d := n.voter.attester.Load(); d != nil {
		return d.Status()
	}
	return n.certificates.Status(n.Document(), n.dataDir.Identity.Region)
}

// LocalStatus reports whether the node can reach other regions.
func (n *Node) LocalStatus() gossip.LocalStatus { return n.router.LocalOnly() }

package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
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
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/gossip/members"
	"github.com/bizra/bizra/gossip/patterns"
	"github.com/bizra/bizra/internal/closers"
	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/trace"
	"github.com/bizra/bizra/node/anchor"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/node/internal/status"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/storage/memoryindex"
)

// Node is a running node.
type Node struct {
	cfg       Config
	dataDir   *datadir.DataDir
	log       *slog.Logger
	startedAt time.Time
	registry  instrument.Registry
	metrics   *status.Metrics
	status    *status.Reporter
	history   status.History  // empty without the HTTP API
	traces    *trace.Recorder // nil if tracing is disabled

	// The subsystems of this package. They refer to each other by address, so one can be wired before another is set.
	voter        voter // empty on a read replica
	failures     failureHandler
	keys         keyring
	ledgers      ledgers
	stores       stores
	pruning      pruning
	peers        peering
	checks       statusChecks
	diskChecks   diskChecks
	certificates certificateTracker
	amendments   amendments
	http         httpServer

	host        host.Host
	access      *p2p.Access
	admission   *auth.AdmissionServer
	roster      *voters.Roster
	state       *state
	feed        *follow.Feed
	queue       *submit.Queue
	reads       *readindex.Reader
	anchorRelay *anchor.Relay
	router      *gossip.Router
	liveness    *members.Service
	patterns    *patterns.Store

	readReplica readreplica.Replica             // has no state on a voter
	callIndex   atomic.Pointer[callindex.Index] // nil without a call index
	memories    *memoryindex.Follower           // nil with [HTTPInMemory] and [HTTPDisabled]

	// mu is held while the voter's duties or its mirrors start, and guards stopReadReplica.
	mu              sync.Mutex
	stopReadReplica func() error // nil on a voter

	ctx                 context.Context // ends with Close
	cancel              context.CancelFunc
	running             atomic.Bool // Start has created all parts
	workers             sync.WaitGroup
	certificatePollTask periodic.Task // see startCertificatePoll
	removalTask         periodic.Task // runs checkRemoval
	closers             closers.List
}

// Start starts the node of a data directory. It returns when the node listens. The node can serve when [Node.NotReady]
// returns "". In a new region, that happens only after all bootstrap voters have started.
func Start(ctx context.Context, cfg Config) (n *Node, err error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}

	dataDir, err := cfg.Env.OpenDataDir(cfg.DataDir)
	if err != nil {
		return nil, datadir.WithAdvice(cfg.DataDir, err)
	}

	n = newNode(cfg, dataDir)
	defer func() {
		if err != nil {
			err = errors.Join(err, n.Close())
			n = nil
		}
	}()

	loadDocument := func() error { return n.loadDocument(ctx) }
	persistCertificates := func() error { return n.certificates.startPersisting(&n.closers) }

	// Each step may use the parts of the earlier ones. Close stops them in reverse order.
	for _, start := range []func() error{
		n.failures.checkNotRejected, n.initRetention, n.removeCheckScratch,
		n.startHost, loadDocument, persistCertificates,
		n.startVoterTracking, n.startPeerManager, n.startStatusChecks, n.startServices,
		n.startGossip, n.startAnchorRelay, n.startReadmissions,
		n.initStatusReporter, n.startTraces, n.startHTTP, n.startReplica,
		n.startLease, n.startWebhooks, n.startRetention,
	} {
		if err := start(); err != nil {
			return n, fmt.Errorf("start node %s: %w", dataDir.Identity.Name, n.failures.recordFailure(err))
		}
	}

	n.running.Store(true)
	return n, nil
}

// newNode returns a node with the parts that need neither the disk nor the network. It starts nothing.
func newNode(cfg Config, dataDir *datadir.DataDir) *Node {
	node := &Node{
		cfg:       cfg,
		dataDir:   dataDir,
		log:       cfg.Log.With("node", dataDir.Identity.Name),
		startedAt: time.Now(),
		registry:  cfg.Env.Registry(),
		feed:      follow.NewFeed(0),
	}
	node.ctx, node.cancel = context.WithCancel(context.Background())
	if err := datadir.CheckAgent(dataDir.Keys); err != nil {
		node.log.Error("this node cannot sign for its region yet; proofs are committed, but certificates are delayed",
			"error", err)
	}

	node.metrics = status.NewMetrics(node.registry)
	if cfg.Traces.URL != "" {
		node.traces = trace.NewRecorder()
	}

	own := dataDir.Identity.Region
	node.state = &state{node: node, archive: backup.NewArchive(backup.Dir(cfg.archiveDir()))}
	node.roster = &voters.Roster{
		Self:     p2p.PeerID(dataDir.NodeKey.Public()),
		Region:   own,
		State:    node.state,
		Document: node.Document,
		Raft:     node.voter.raft.Load,
		Changes:  func() p2p.VoterChanges { return node.access.OwnVoterChanges() },
	}

	node.failures = failureHandler{
		ctx: node.ctx, dataDir: dataDir, alone: cfg.Alone, log: node.log, voter: &node.voter, roster: node.roster,
		archive: cfg.archiveDir(), failed: make(chan struct{}),
	}
	node.keys = keyring{dataDir: dataDir, document: node.Document, voter: &node.voter}
	node.certificates = certificateTracker{
		cfg: &node.cfg, dataDir: dataDir, log: node.log, document: node.Document, state: node.state, voter: &node.voter,
		readReplica: &node.readReplica, feed: node.feed, failures: &node.failures,
		cache: attester.NewCertificateCache(),
	}
	node.ledgers = ledgers{
		ctx: node.ctx, ownRegion: own, log: node.log, state: node.state, voter: &node.voter,
		certificates: node.certificates.cache,
	}
	node.amendments = amendments{
		ctx: node.ctx, cfg: &node.cfg, dataDir: dataDir, log: node.log, document: node.Document, state: node.state,
		voter: &node.voter, keys: &node.keys,
		chooser: &amend.Driver{
			Ledgers:    amend.Ledgers{Region: own, Document: node.Document, Read: node.ledgers.readLedger},
			FetchProof: node.fetchConsistencyProof,
			CosignKey:  node.keys.cosignKey,
			Log:        node.log,
		},
	}
	return node
}

// startHost creates the access rules and the libp2p host, and limits the connections of unauthorized peers and of
// clients.
func (n *Node) startHost() (err error) {
	n.admission = auth.NewAdmissionServer(auth.AdmissionConfig{
		Node:   n,
		Region: n.dataDir.Identity.Region,
		Wall:   n.cfg.Env.Wall,
		Votes:  n.acceptsAccessRequests,
		LogKey: n.keys.logKey,
		Open:   n.cfg.OpenAdmission,
	})
	n.access = p2p.NewAccess(p2p.AccessConfig{
		Region:      n.dataDir.Identity.Region,
		Raft:        n.roster.RaftPeers,
		Client:      n.roster.IsClient,
		Ended:       n.roster.Ended,
		Behind:      func() bool { return !n.running.Load() || n.NotReady() != "" },
		Foreign:     n.voter.foreignVoters,
		NoRaft:      func() bool { return !n.voter.runsRaft() },
		ReadReplica: n.admission.ReadReplica,
		Recovery:    n.newMirrorFetchServer().IsApproved,
		Directory:   n.cfg.Memo.Directory,
		Logger:      n.log,
	})

	n.host, err = n.cfg.Env.NewHost(p2p.Config{
		Key:      n.dataDir.NodeKey,
		Listen:   n.cfg.Listen,
		Announce: n.cfg.Announce,
		Version:  n.cfg.Version,
		IsNode:   func(p peer.ID) bool { return n.access.Role(p) > p2p.Client },
		Logger:   n.log,
	})
	if err != nil {
		return err
	}

	n.closers.Add(n.host.Close)
	n.closers.Add(p2p.NewUnauthorizedLimiter(n.host, n.access).Close)
	n.closers.Add(p2p.NewClientLimiter(n.host, n.access).Close)
	return nil
}

// loadDocument passes the data directory's federation document to the access rules, after checking it against
// [Config.Pin]. If the directory has none, it first fetches one from the nodes in [Config.Join].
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

// initStatusReporter creates the status reporter from the node's parts, and registers its gauges.
func (n *Node) initStatusReporter() error {
	n.status = &status.Reporter{
		Program:           n.cfg.Version,
		Started:           n.startedAt,
		DataDir:           n.dataDir,
		Host:              n.host,
		HTTPAddress:       n.HTTPAddress,
		Wall:              n.cfg.Env.Wall,
		Failure:           n.Failure,
		CaughtUp:          n.voter.caughtUp.Load,
		MaySign:           n.voter.checkMaySign,
		State:             n.state,
		Roster:            n.roster,
		ReadReplica:       &n.readReplica,
		PeerManager:       n.peers.manager,
		StatusClient:      n.checks.client,
		Versions:          &n.checks.versions,
		Chooser:           n.amendments.chooser,
		Router:            n.router,
		Liveness:          n.liveness,
		Voters:            n.voter.membership.Load,
		Mirrors:           n.voter.mirrors.Load,
		Attest:            n.AttestStatus,
		Duplicates:        n.checks.duplicates,
		Logger:            n.log,
		KeywordSearchOnly: n.cfg.Embeddings.Failing,
		LimitKey:          n.describeLimitKey,
		DirMissing:        n.isDataDirMissing,
		CanVouch:          n.newMirrorQueryService().CanVouch,
	}

	n.status.TLS = n.cfg.TLS
	n.status.Requests = n.amendments.requests
	n.status.Requester = n.amendments.requester
	n.status.ReplacedBy = n.amendments.replacedByVersion
	n.status.History = &n.history
	n.status.Certificates = n.certificates.cache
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
	readyTimeout      = 2 * time.Minute
	readyPollInterval = 20 * time.Millisecond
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
			if periodic.Sleep(ctx, readyPollInterval) != nil {
				return fmt.Errorf("node %s is not ready: %s: %w", n.Name(), reason, context.Cause(ctx))
			}
		}
	}

	return nil
}

// Status returns the node's own view of its status. It queries no other node, and has no findings.
func (n *Node) Status() (*wire.Status, error) {
	s, err := n.status.Status()
	s.Parent = n.anchorRelay.ParentStatus()
	n.pruning.addToStatus(s)

	digest, historyErr := n.peers.source.Digest()
	s.VoterHistory = digest
	return s, errors.Join(err, historyErr)
}

// Document returns the latest federation document that the node has, from its ledger or its data directory. It is nil
// before the node has joined.
func (n *Node) Document() *federation.Document { return n.access.Document() }

// Metrics returns the node's metrics. /metrics also serves the findings and the version; see [status.Scraper].
func (n *Node) Metrics() prometheus.Collector { return n.registry }

// Name returns the node's name in its federation.
func (n *Node) Name() string { return n.dataDir.Identity.Name }

// Addresses returns the multiaddrs of the node with /p2p/ID, the most useful first.
func (n *Node) Addresses() []string { return p2p.FullAddresses(n.host) }

// Failed returns a channel that is closed when the node cannot continue; see [Node.Failure].
func (n *Node) Failed() <-chan struct{} { return n.failures.failed }

// Failure returns the error that stopped the node, or nil.
func (n *Node) Failure() error {
	select {
	case <-n.failures.failed:
		return n.failures.err
	default:
		return nil
	}
}

func (n *Node) isConnected(p peer.ID) bool { return p2p.Connected(n.host, p) }

// Close stops the node: HTTP requests first, then leadership, Raft, the state and the host. It waits for all
// goroutines.
func (n *Node) Close() error {
	n.cancel()
	err := n.closers.Close()
	for _, task := range []*periodic.Task{
		&n.peers.refreshTask, &n.voter.catchUpTask, &n.certificatePollTask, &n.checks.versionsTask,
		&n.amendments.chooseTask, &n.amendments.readmissionTask, &n.removalTask, &n.checks.signersTask,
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
	return n.certificates.requester.Request(size)
}

// ReadMirror calls fn with the mirror of another region's ledger, if the node has one.
func (n *Node) ReadMirror(origin string, fn func(*fsm.View) error) error {
	return n.ledgers.Mirror(origin, fn)
}

// RaftStatus returns the status of the node's Raft. On a read replica, it has only the number of entries.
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
	return n.certificates.cache.Status(n.Document(), n.dataDir.Identity.Region)
}

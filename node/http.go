package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	oteltrace "go.opentelemetry.io/otel/trace"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/consensus/witness"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/filelimit"
	"github.com/bizra/bizra/internal/trace"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/internal/status"
	"github.com/bizra/bizra/node/internal/webhook"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/storage/memoryindex"
	"github.com/bizra/bizra/storage/otlp"
)

// shutdownGracePeriod is how long active HTTP requests may continue while the node closes.
const shutdownGracePeriod = 5 * time.Second

// httpServer serves the API on the node's listeners, and holds the parts that only the API uses.
type httpServer struct {
	api       *api.Server  // nil with [HTTPDisabled]
	listener  net.Listener // nil if the API has no address
	socket    string       // absolute path of the private socket; "" if the node has none
	witnesses *witness.Client
	tracker   *trace.Tracker // nil if tracing is disabled
}

// startHTTP starts the HTTP API and the parts that only it needs: the witness client, the call index, the memory index
// and the status history. With [HTTPInMemory], it starts neither the indexes nor the history.
func (n *Node) startHTTP() (err error) {
	if n.cfg.HTTP == HTTPDisabled {
		return nil
	}
	if n.http.witnesses, err = witness.NewClient(n.cfg.Witnesses, n.state, n.log); err != nil {
		return err
	}

	n.workers.Go(func() { n.http.witnesses.Run(n.ctx) })
	cfg := n.cfg.API
	cfg.Registry = n.registry
	cfg.ConnectionsMax = cmp.Or(cfg.ConnectionsMax, filelimit.Share(httpConnectionsMax, 4))
	cfg.Traces = n.traces
	cfg.Log = n.log
	cfg.Votes = n.hasVote
	cfg.OperatorsOnly = n.state.isOperatorsOnly
	cfg.OriginLine = checkpoint.OriginLine(n.dataDir.Document.Name, n.dataDir.Identity.Region)
	if n.cfg.HTTP == HTTPInMemory {
		cfg.Registry = prometheus.NewRegistry() // simulated nodes share a registry, but each server needs its own
		return n.serveHTTP(cfg)
	}

	// These metrics describe the process. Programs with many nodes per process do not listen for HTTP.
	n.registry.MustRegister(collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	cfg.Metrics = &status.Scraper{
		Registry: n.registry,
		Status:   backend{n}.Status,
		Node:     n.Name(),
		Program:  n.cfg.Version,
	}

	cfg.KeepDays = func() int { return n.pruning.pruner.Progress().KeepDays }
	cfg.FindAttachments = backend{n}.findAttachments
	if cfg.CallIndex, err = n.startCallIndex(); err != nil {
		return err
	}

	n.memories = n.startMemoryIndex()
	cfg.Memories = n.memories
	if err := n.serveHTTP(cfg); err != nil {
		return err
	}

	// The history reads the status, which has the listener's address. So it must start after the listener.
	n.workers.Go(func() { n.status.RecordHistory(n.ctx, n.registry) })
	return nil
}

// hasVote reports whether this node is a voter in Raft's configuration, as far as it knows.
func (n *Node) hasVote() bool {
	status, err := n.status.Status()
	if err != nil || n.voter.raft.Load() == nil {
		return false
	}

	return slices.ContainsFunc(status.Voters, func(voter wire.VoterStatus) bool {
		return voter.PeerID == status.PeerID && voter.Suffrage == wire.RoleVoter
	})
}

// serveHTTP serves the API over libp2p, and at the node's address and its private socket if it has them.
func (n *Node) serveHTTP(cfg api.Config) (err error) {
	if n.http.api, err = api.New(backend{n}, cfg); err != nil {
		return err
	}
	if n.cfg.listensForHTTP() {
		if n.http.listener, err = api.Listen(n.cfg.HTTP); err != nil {
			return err
		}
	}

	streams := p2p.NewListener(n.host.ID())

	// Each HTTP connection over libp2p is a stream, which stays open as long as the client wants. The limit per peer
	// must allow for all commands and pages of a login, because they share one peer ID. The total is above the HTTP
	// server's own limit, which evicts idle connections instead of refusing new ones.
	n.closers.Add(p2p.ServeStream(n.host, n.access, p2p.ProtocolHTTP,
		p2p.Limits{ConcurrentMax: 2560, PerPeerMax: 64}, streams.Handle).Close)

	var servers sync.WaitGroup
	serve := func(run func() error) {
		servers.Go(func() {
			// A server returns nil only after Shutdown.
			if err := run(); err != nil {
				n.failures.fail(err)
			}
		})
	}

	serve(func() error { return n.http.api.Serve(streams) })
	if n.http.listener != nil && n.cfg.TLS != nil {
		serve(func() error { return n.http.api.ServeTLS(n.http.listener, n.cfg.TLS) })
	} else if n.http.listener != nil {
		serve(func() error { return n.http.api.Serve(n.http.listener) })
	}

	if n.cfg.Socket {
		// Some file systems have no sockets. That is not worth stopping a voter.
		if private, err := n.http.listenPrivate(n.dataDir); err != nil {
			n.log.Warn("running without the private socket, so local commands require a login", "error", err)
		} else {
			serve(func() error { return n.http.api.Serve(private) })
		}
	}

	n.closers.Add(func() error {
		ctx, cancel := context.WithTimeout(context.Background(), shutdownGracePeriod)
		defer cancel()
		err := n.http.api.Shutdown(ctx)
		if errors.Is(err, context.DeadlineExceeded) {
			// A slow client is not a fault of this node.
			n.log.Warn("in-flight HTTP requests were interrupted", "error", err)
			err = nil
		}
		servers.Wait()
		return err
	})

	return nil
}

// listenPrivate listens on the private socket in the data directory, and remembers its path.
func (s *httpServer) listenPrivate(dataDir *datadir.DataDir) (net.Listener, error) {
	path, err := filepath.Abs(dataDir.Path(datadir.FileSocket))
	if err != nil {
		return nil, err
	}

	private, err := api.ListenPrivate(path)
	if err == nil {
		s.socket = path
	}
	return private, err
}

// Handler returns the HTTP API, or nil if it is disabled. [api.InMemory] connects a client with it.
func (n *Node) Handler() http.Handler {
	if n.http.api == nil {
		return nil
	}
	return n.http.api.Handler()
}

// SetReloadFailed sets whether the status reports that the program could not reload its configuration.
func (n *Node) SetReloadFailed(failed bool) { n.status.ReloadFailed.Store(failed) }

// LocalAddress returns the URL of the private socket, which requires no login, or else [Node.HTTPAddress].
func (n *Node) LocalAddress() string {
	if n.http.socket == "" {
		return n.HTTPAddress()
	}
	return "unix://" + n.http.socket
}

// HTTPAddress returns the URL at which this machine reaches the HTTP API, or "" if it has none.
func (n *Node) HTTPAddress() string {
	if n.http.listener == nil {
		return ""
	}
	if a := n.http.listener.Addr(); a.Network() == "unix" {
		return "unix://" + a.String()
	}

	scheme := "http://"
	if n.cfg.TLS != nil {
		scheme = "https://"
	}

	// Browsers refuse to connect to the wildcard address.
	if tcp, isTCP := n.http.listener.Addr().(*net.TCPAddr); isTCP && tcp.IP.IsUnspecified() {
		return scheme + net.JoinHostPort("127.0.0.1", strconv.Itoa(tcp.Port))
	}
	return scheme + n.http.listener.Addr().String()
}

// startCallIndex opens the call index and starts indexing the ledger. If [Config.Logs] is set, it also starts the
// exporter. It returns nil if the index is disabled or cannot be opened.
func (n *Node) startCallIndex() (*callindex.Index, error) {
	index := n.cfg.API.CallIndex
	if n.cfg.CallIndexPath != "" {
		var err error
		if index, err = callindex.Open(n.ctx, n.cfg.CallIndexPath); err != nil {
			n.log.Error("running without the call index; fix the error and restart the node",
				"error", err)
			n.status.IndexFailed.Store(true)
			return nil, nil //nolint:nilnil // the index is not worth stopping a voter
		}
		n.closers.Add(index.Close)
	}

	if index == nil {
		return nil, nil //nolint:nilnil // the index is disabled
	}

	index.UseAttachments(callindex.Attachments{Of: backend{n}.entryAttachments, Scan: backend{n}.scanAttachments})
	n.callIndex.Store(index)

	// Closers run in reverse order, so the workers end before the index closes. Close cancels n.ctx first.
	var workers sync.WaitGroup
	n.closers.Add(func() error { workers.Wait(); return nil })
	workers.Go(func() {
		lastError := ""
		index.Follow(n.ctx, n.state, func(err error) {
			// Follow retries every second, so log an error only when it changes.
			if text := err.Error(); !errors.Is(err, fsm.ErrNoState) && text != lastError {
				lastError = text
				n.log.Warn("the call index is behind the ledger", "error", err)
			}
		})
	})
	workers.Go(func() { index.Maintain(n.ctx, n.state, n.log) })

	if n.cfg.Logs.URL == "" {
		return index, nil
	}
	if err := index.EnableFollowing(n.ctx); err != nil {
		return nil, err
	}

	exporter, err := otlp.New(n.ctx, index, otlp.Config{
		Receiver: n.cfg.Logs,
		Region:   n.dataDir.Identity.Region,
		Version:  n.cfg.Version,
		Log:      n.log,
		Metrics:  n.registry,
	})
	if err != nil {
		return nil, err
	}

	workers.Go(func() { exporter.Run(n.ctx) })
	return index, nil
}

// startMemoryIndex starts indexing the ledger's memories. Only a voter has the attachments that contain them.
func (n *Node) startMemoryIndex() *memoryindex.Follower {
	options := memoryindex.Options{Embed: n.cfg.Embeddings, Log: n.log}
	follower := memoryindex.NewFollower(n.dataDir.Path(datadir.FileMemory), options, n.state,
		func() memoryindex.Attachments {
			if r := n.voter.raft.Load(); r != nil {
				return r
			}
			return nil
		})
	var workers sync.WaitGroup
	n.closers.Add(func() error { workers.Wait(); return nil }) // n.ctx has ended by then
	workers.Go(func() { follower.Run(n.ctx) })
	return follower
}

// startWebhooks starts one worker for each webhook receiver.
func (n *Node) startWebhooks() error {
	for _, receiver := range n.cfg.Webhooks {
		file := n.dataDir.Path(fmt.Sprintf(datadir.FileWebhook, receiver.ID()))
		cfg := webhook.Config{Receiver: receiver, State: n.state, Leads: n.voter.isLeader, File: file, Log: n.log}
		n.workers.Go(func() { webhook.Run(n.ctx, cfg) })
	}
	return nil
}

// startTraces starts the trace exporter, and the tracker that extends traces until certification. It does nothing if
// tracing is disabled.
func (n *Node) startTraces() error {
	if n.traces == nil {
		return nil
	}

	exporter, err := otlp.NewTraceExporter(n.traces, otlp.Config{
		Metrics:  n.registry,
		Receiver: n.cfg.Traces,
		Region:   n.dataDir.Identity.Region,
		Node:     n.dataDir.Identity.Name,
		Version:  n.cfg.Version,
		Log:      n.log,
	})
	if err != nil {
		return err
	}

	n.http.tracker = trace.NewTracker(n.traces)
	n.workers.Go(func() { exporter.Run(n.ctx) })
	n.workers.Go(func() { n.http.tracker.Run(n.ctx, n.feed.Changed, n.state.sealedSize, n.state.certifiedSize) })
	return nil
}

// trackTrace continues the trace of a request, if it has one, until the last of its new entries is certified.
func (s *httpServer) trackTrace(ctx context.Context, results []submit.Result) {
	if s.tracker == nil {
		return
	}

	lastIndex := int64(-1)
	for i := range results {
		if r := &results[i].Receipt; results[i].Reject == nil && r.HasEntry && !r.Repeated {
			lastIndex = max(lastIndex, r.Index)
		}
	}

	if lastIndex >= 0 {
		s.tracker.Add(oteltrace.SpanContextFromContext(ctx), lastIndex)
	}
}

const httpConnectionsMax = 1024

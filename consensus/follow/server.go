package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/p2p"
)

var (
	errSlowReader   = errors.New("the follower is reading too slowly")
	errExtraData    = errors.New("the follower sent unexpected data after its request")
	errDisconnected = errors.New("the follower disconnected")
	errSlowRequest  = errors.New("timed out waiting for the request")
)

// ServerConfig configures a [Server].
type ServerConfig struct {
	Host   host.Host
	Access *p2p.Access
	Region string // whose ledger to serve
	Source
	// Mirror returns the mirror of another region's ledger, for nodes of this region.
	Mirror  func(region string) (Source, bool)
	Metrics prometheus.Registerer
	Logger  *slog.Logger

	writeTimeout time.Duration // changed by tests
}

const (
	streamsMax        = 256 // open streams, besides the reserved ones. Each needs up to 1 MiB
	streamsPerPeerMax = 4   // open streams of one peer
	streamsPerSecond  = 20  // new streams of one peer
	streamsBurst      = 64
	writeTimeout      = 10 * time.Second // for one frame, plus its transfer time on a slow link
	requestTimeout    = 5 * time.Second
	heartbeatInterval = 5 * time.Second // when idle
)

// Source is a ledger to serve.
type Source struct {
	Read func(fn func(*fsm.View) error) error // calls fn with a view of the current state, for each frame
	Feed *Feed                                // advanced after each commit and each checkpoint
	// Age returns the staleness of this node's copy of the ledger: 0 for a voter with a leader, and
	// [FollowerStatus.Age] for a read replica.
	Age func() time.Duration
	// Snapshots returns the ledger's snapshots, for state sync. It may be nil.
	Snapshots func() *snapshot.Dir
}

// sourceFor returns the ledger of region that the peer from may read: this region's own, or this node's mirror of
// another region's ledger. Otherwise, it returns a refusal.
func (srv *Server) sourceFor(from peer.ID, region string) (Source, error) {
	if region == srv.cfg.Region {
		return srv.cfg.Source, nil
	}

	// Only nodes of this region may read its mirrors. A region that has lost its own ledger needs an operator's
	// approval: see package mirrorfetch.
	if srv.mayReadMirrors(from) {
		if src, ok := srv.cfg.Mirror(region); ok {
			return src, nil
		}
	}
	detail := fmt.Sprintf("this node serves the ledger of region %q, not of %q", srv.cfg.Region, region)
	return Source{}, &refusalError{refusedRegion, detail}
}

// mayReadMirrors reports whether the peer may read this node's copies of other regions' ledgers. Only nodes of this
// region may.
func (srv *Server) mayReadMirrors(from peer.ID) bool {
	return srv.cfg.Access != nil && srv.cfg.Access.Place(from).IsInRegion(srv.cfg.Region)
}

// Stream is the part of network.Stream that the protocol needs. Reset ends both directions and unblocks all readers and
// writers. CloseRead unblocks only readers.
type Stream interface {
	io.Reader
	io.Writer
	CloseRead() error
	Reset() error
}

// Server serves a region's ledger until it is closed.
type Server struct {
	cfg     ServerConfig
	metrics *serverMetrics
	streams *p2p.Server // nil in some tests
	cache   sendCache

	// scheduler is for the frames that other regions request. With the mirrors' scheduler, a long step in a region's
	// mirror would withhold this ledger from that region, and so delay its cosignatures.
	scheduler *scheduler
}

// Serve serves a region's ledger to peers with access to the protocol.
func Serve(cfg ServerConfig) *Server {
	srv := newServer(cfg)

	// A new read replica can get the ledger only from a voter, because it needs the ledger to recognize other replicas.
	// So a voter reserves one stream for each read replica that is connected to it.
	limits := p2p.Limits{
		ConcurrentMax:       streamsMax,
		PerPeerMax:          streamsPerPeerMax,
		PerPeerPerSecond:    streamsPerSecond,
		PerPeerBurst:        streamsBurst,
		ReadReplicaReserved: 1,
	}
	srv.streams = p2p.ServeStream(cfg.Host, cfg.Access, p2p.ProtocolEntries, limits,
		func(ctx context.Context, from peer.ID, s network.Stream) error { return srv.handleStream(ctx, from, s) })
	return srv
}

func newServer(cfg ServerConfig) *Server {
	cfg.writeTimeout = cmp.Or(cfg.writeTimeout, writeTimeout)
	return &Server{cfg: cfg, metrics: newServerMetrics(&cfg), scheduler: newScheduler(runtime.GOMAXPROCS(0))}
}

// shareOf returns the CPU share with which frames are built for a peer, or nil if the peer belongs to this region.
func (srv *Server) shareOf(from peer.ID) *cpuShare {
	if srv.cfg.Access == nil {
		return nil
	}

	place := srv.cfg.Access.Place(from)
	if place.Role != p2p.Foreign {
		return nil
	}

	// Any region can list another's voter as its own. That voter must not pay for the streams of such a region.
	return srv.scheduler.shareOf(strings.Join(place.Regions, " "))
}

// Close ends all streams and waits for them.
func (srv *Server) Close() error { return srv.streams.Close() }

// handleStream serves one stream, and counts and logs how it ended. It returns nil if the stream should be closed
// normally, and not reset.
func (srv *Server) handleStream(ctx context.Context, from peer.ID, s Stream) error {
	srv.metrics.streams.Inc()
	defer srv.metrics.streams.Dec()

	err := srv.serveStream(ctx, from, s)
	srv.metrics.ended.WithLabelValues(endReason(err)).Inc()
	switch {
	case errors.Is(err, errSlowReader) || errors.Is(err, errExtraData):
		srv.cfg.Logger.Warn("entry stream closed", "peer", from, "error", err)
	case err != nil:
		srv.cfg.Logger.Debug("entry stream closed", "peer", from, "error", err)
	}

	if _, refused := errors.AsType[*refusalError](err); refused {
		return nil // closes the stream normally, so that the refusal arrives
	}
	return err
}

// endReason returns the metric label for a stream that ended with err.
func endReason(err error) string {
	var refusal *refusalError
	switch {
	case err == nil:
		return "complete"
	case errors.As(err, &refusal):
		return refusal.code
	case errors.Is(err, errSlowReader):
		return "slow"
	case errors.Is(err, errExtraData), errors.Is(err, errSlowRequest), errors.Is(err, p2p.ErrFrameMalformed),
		errors.Is(err, p2p.ErrFrameTooLong), errors.Is(err, p2p.ErrFrameVersion):
		return refusedMalformed
	default:
		return "gone"
	}
}

// serveStream reads a request and serves it until everything is sent, the follower disconnects or ctx ends. It returns
// why the stream ended, or nil if the request was served completely.
func (srv *Server) serveStream(ctx context.Context, from peer.ID, stream Stream) error {
	// Reads and writes ignore the context, so only a reset unblocks them.
	cancelReset := context.AfterFunc(ctx, func() { _ = stream.Reset() })
	defer cancelReset()

	req, err := srv.receiveRequest(stream)
	if err != nil {
		return srv.sendIfRefusal(stream, &frame{}, err)
	}

	src, err := srv.sourceFor(from, req.Region)
	if err != nil {
		return srv.sendIfRefusal(stream, &frame{}, err)
	}

	// Most requests are for the ledger's entries. These are from followers that start from a snapshot instead: for its
	// file, or for the batches of hashes and entries that belong to it.
	cpu := srv.shareOf(from)
	switch {
	case req.Snapshot != nil:
		return srv.sendIfRefusal(stream, &frame{}, srv.sendSnapshot(ctx, stream, &src, cpu, *req.Snapshot))
	case req.Batches != nil:
		return srv.sendIfRefusal(stream, &frame{}, srv.sendBatches(stream, &src, cpu, *req.Batches))
	case req.PrefersSnapshot:
		// Respond as if the entries that the latest snapshot replaces were pruned, so that the follower starts state
		// sync.
		if first := src.firstEntryWithSnapshot(cpu); first > req.From {
			return srv.sendIfRefusal(stream, &frame{First: first},
				&refusalError{refusedPruned, "start from a snapshot"})
		}
	}

	sending := srv.newSender(from, stream, src, req)
	sending.watchdog = startWatchdog(stream)
	defer sending.watchdog.stop()

	unsubscribe := src.Feed.subscribe(sending)
	sending.task.Start(0, sending.sendPending)

	// The sender's task does the writing, so this goroutine only waits for the end.
	disconnectErr := awaitDisconnect(stream)
	if disconnectErr == nil {
		select {
		case <-sending.ended:
		case <-ctx.Done():
		}
	}

	unsubscribe()
	select {
	case <-sending.ended:
		// The sender ended by itself. Do not reset the stream, so that written frames still arrive.
		cancelReset()
		sending.task.Stop()
		return sending.err
	default:
	}

	// The sender may be blocked in a write, which the reset ends.
	_ = stream.Reset()
	sending.task.Stop()
	switch {
	case errors.Is(sending.err, errSlowReader):
		return sending.err
	case ctx.Err() != nil:
		return context.Cause(ctx)
	default:
		return disconnectErr
	}
}

// awaitDisconnect blocks until the read side of the stream ends. It returns an error if the follower disconnects or
// sends data after its request. It returns nil on EOF, because a follower may close its write side and keep reading.
func awaitDisconnect(s Stream) error {
	var b [1]byte
	switch n, err := s.Read(b[:]); {
	case n > 0:
		return errExtraData
	case err != nil && !errors.Is(err, io.EOF):
		return errDisconnected
	default:
		return nil
	}
}

// receiveRequest reads the follower's request. It resets the stream and returns errSlowRequest if that takes longer
// than requestTimeout.
func (srv *Server) receiveRequest(s Stream) (*requestBody, error) {
	timeout := time.AfterFunc(requestTimeout, func() { _ = s.Reset() })
	req, err := readRequest(s)
	if inTime := timeout.Stop(); !inTime {
		return nil, errSlowRequest
	}
	return req, err
}

// sendIfRefusal sends err to the follower in the frame f if it is a [*refusalError]. It returns err, or errDisconnected
// if the write fails. Any other err, including nil, is only returned.
func (srv *Server) sendIfRefusal(s Stream, f *frame, err error) error {
	var refusal *refusalError
	if !errors.As(err, &refusal) {
		return err
	}

	f.Kind = frameRefusal
	f.Code = refusal.code
	f.Detail = refusal.detail
	if writeErr := srv.writeFrame(s, f); writeErr != nil {
		return errors.Join(errDisconnected, writeErr)
	}
	return err
}

// writeFrame writes a single frame to s, and resets the stream if the follower reads too slowly; see
// [Server.writeWatched].
func (srv *Server) writeFrame(s Stream, f *frame) error {
	watchdog := startWatchdog(s)
	defer watchdog.stop()
	return srv.writeWatched(watchdog, f)
}

// writeWatched writes f to the stream of watchdog. If the follower reads too slowly, the watchdog resets the stream,
// and the error is errSlowReader.
func (srv *Server) writeWatched(watchdog *watchdog, f *frame) error {
	limit := srv.cfg.writeTimeout

	// Give each piece of the frame its own deadline, so that a slow link gets more time than a reader that has stalled.
	out := progress.Writer(watchdog.stream, func(allowed time.Duration) {
		limit = srv.cfg.writeTimeout + allowed
		watchdog.arm(limit)
	})

	err := f.writeTo(out)
	if inTime := watchdog.disarm(); !inTime {
		return fmt.Errorf("%w: it did not accept a frame within %v", errSlowReader, limit)
	}
	if err == nil {
		srv.metrics.recordSent(f)
	}
	return err
}

package p2p

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"golang.org/x/time/rate"

	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/progress"
)

// Limits configures a [Server]. A field that is zero takes the default in its comment.
type Limits struct {
	RequestBytesMax       int           // length of a request; 64 KiB
	ResponseBytesMax      int           // length of a response; 1 MiB
	ConcurrentMax         int           // open streams, besides the reserved ones; 256
	PerPeerMax            int           // open streams of one peer; 32
	PerRegionMax          int           // open streams of one region; 0: unlimited
	Timeout               time.Duration // each for reading, handling and responding; 10 s; not for ServeStream
	PerPeerPerSecond      float64       // rate of new streams from one peer; 0: unlimited
	PerPeerBurst          int           // burst for PerPeerPerSecond; 10
	ClientFactor          int           // multiplies the limits of one peer for a client; 1
	UnauthorizedPerSecond float64       // rate of new streams from all unauthorized peers together; 4
	UnauthorizedBurst     int           // burst for UnauthorizedPerSecond; 16
	RecheckInterval       time.Duration // interval between checks whether open streams are still allowed; 5 s

	// ReadReplicaReserved is how many streams each read replica can open in addition to ConcurrentMax. It is meant for
	// streams that every read replica keeps open. The host's connection limit bounds their total. The default is 0.
	ReadReplicaReserved int

	// UnauthorizedRatePerKey applies UnauthorizedPerSecond to each unauthorized peer separately, so that a flood cannot
	// exhaust the rate of a peer that must get through. [UnauthorizedLimiter] bounds the number of such peers, and each
	// new key costs its owner a handshake. It suits handlers that do little work for an unknown caller.
	UnauthorizedRatePerKey bool

	// HandlerLimitsUnauthorized gives each unauthorized peer the rate of one peer, or of a client if it is introduced,
	// instead of a share of UnauthorizedPerSecond. The handler must then limit their total.
	HandlerLimitsUnauthorized bool
}

func (l Limits) withDefaults() Limits {
	l.RequestBytesMax = cmp.Or(l.RequestBytesMax, 64<<10)
	l.ResponseBytesMax = cmp.Or(l.ResponseBytesMax, 1<<20)
	l.ConcurrentMax = cmp.Or(l.ConcurrentMax, 256)
	l.PerPeerMax = cmp.Or(l.PerPeerMax, 32)
	l.Timeout = cmp.Or(l.Timeout, 10*time.Second)
	l.PerPeerBurst = cmp.Or(l.PerPeerBurst, 10)
	l.ClientFactor = cmp.Or(l.ClientFactor, 1)
	l.UnauthorizedPerSecond = cmp.Or(l.UnauthorizedPerSecond, 4)
	l.UnauthorizedBurst = cmp.Or(l.UnauthorizedBurst, 16)
	l.RecheckInterval = cmp.Or(l.RecheckInterval, 5*time.Second)
	return l
}

// ForeignStreamsReserved is how many streams of each protocol a voter of another region can open, however many others
// are open. One follows a ledger, and the other carries a request or replaces a broken stream. A region has at most
// five voters, so the total is bounded too.
const ForeignStreamsReserved = 2

// Stats counts the streams opened to a [Server].
type Stats struct {
	Open      int    // now
	Served    uint64 // a response was sent; for raw streams, the handler returned nil
	Refused   uint64 // not allowed, when opened or later
	Busy      uint64 // above a limit
	Malformed uint64 // too long, invalid, or incomplete
	TimedOut  uint64
	Faults    uint64 // handlers that returned an error
	Panics    uint64 // handlers that panicked
}

// Server serves one protocol on a host until it is closed.
type Server struct {
	host   host.Host
	access *Access
	proto  protocol.ID
	limits Limits
	ctx    context.Context // canceled by Close; parent of every handler's context
	cancel context.CancelFunc
	wg     sync.WaitGroup // handlers

	mu               sync.Mutex
	stats            Stats // without Open
	closed           bool
	streams          map[network.Stream]context.CancelFunc
	sharedStreams    int             // open streams that count toward ConcurrentMax
	reservedStreams  map[peer.ID]int // open streams that don't
	streamsByPeer    map[peer.ID]int
	streamsByRegion  map[string]int
	streamsBySubnet  map[netip.Prefix]int      // only those of peers that are not nodes
	rates            map[rateKey]*rate.Limiter // recheckAccess removes those whose bucket is full
	unauthorizedRate *rate.Limiter             // shared by all unauthorized peers
	displaceable     []network.Stream          // of unauthorized peers with an incomplete request; oldest first
	readsRequests    bool                      // the server is from [Serve], which reads the requests
	rechecks         periodic.Task             // idle without streams: most nodes serve most protocols rarely
}

// ServeStream serves raw streams of a protocol. The handler owns the stream until it returns. The server then closes
// the stream, or resets it after an error. The handler's context is canceled when the server closes, or when the peer
// may no longer use the protocol.
func ServeStream(
	h host.Host,
	a *Access,
	proto protocol.ID,
	lim Limits,
	handle func(ctx context.Context, from peer.ID, s network.Stream) error,
) *Server {
	srv := newServer(h, a, proto, lim)
	h.SetStreamHandler(proto, func(s network.Stream) { srv.serveStream(s, handle) })
	return srv
}

func newServer(h host.Host, a *Access, proto protocol.ID, lim Limits) *Server {
	lim = lim.withDefaults()
	ctx, cancel := context.WithCancel(context.Background())
	return &Server{host: h, access: a, proto: proto, limits: lim, ctx: ctx, cancel: cancel}
}

// allocateTables allocates the server's maps when the first stream arrives, because most servers on a read replica
// never get one. The caller must hold mu.
func (srv *Server) allocateTables() {
	if srv.streams != nil {
		return
	}

	srv.streams = make(map[network.Stream]context.CancelFunc)
	srv.reservedStreams = make(map[peer.ID]int)
	srv.streamsByPeer = make(map[peer.ID]int)
	srv.streamsByRegion = make(map[string]int)
	srv.streamsBySubnet = make(map[netip.Prefix]int)
	srv.rates = make(map[rateKey]*rate.Limiter)
	srv.unauthorizedRate = rate.NewLimiter(rate.Limit(srv.limits.UnauthorizedPerSecond), srv.limits.UnauthorizedBurst)
}

func (srv *Server) logger() *slog.Logger { return srv.access.cfg.Logger.With("protocol", srv.proto) }

// Stats returns the counts since the start.
func (srv *Server) Stats() Stats {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	st := srv.stats
	st.Open = len(srv.streams)
	return st
}

// incrementStat increments a field of srv.stats. It acquires mu.
func (srv *Server) incrementStat(field *uint64) {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	*field++
}

// Close stops serving, resets open streams and waits for their handlers. A handler must return when its context ends or
// its stream fails.
func (srv *Server) Close() error {
	srv.mu.Lock()
	wasClosed := srv.closed
	srv.closed = true
	open := slices.Collect(maps.Keys(srv.streams))
	srv.mu.Unlock()
	if !wasClosed {
		srv.host.RemoveStreamHandler(srv.proto)
	}

	srv.cancel()
	srv.rechecks.Stop()
	for _, s := range open {
		_ = s.ResetWithError(network.StreamShutdown)
	}

	srv.wg.Wait()
	return nil
}

// serveStream runs handle for an inbound stream that passes the access check and the limits. It then closes the stream,
// or resets it if handle fails or panics. Keep its stack frame small: the goroutine lives as long as the stream.
func (srv *Server) serveStream(s network.Stream, handle func(context.Context, peer.ID, network.Stream) error) {
	ctx, done, ok := srv.acceptStream(s)
	if !ok {
		return
	}
	defer done()
	defer srv.recoverPanic(s)

	if err := handle(ctx, s.Conn().RemotePeer(), s); err != nil {
		_ = s.ResetWithError(network.StreamProtocolViolation)
		return
	}

	srv.incrementStat(&srv.stats.Served)
	_ = s.Close()
}

// acceptStream checks that the peer may use the protocol, and that the stream is within the limits. If so, it returns
// the handler's context, and a function to call when the stream ends. Otherwise it resets the stream with a code that
// tells the peer why, and returns ok = false.
func (srv *Server) acceptStream(s network.Stream) (ctx context.Context, done func(), ok bool) {
	from := s.Conn().RemotePeer()
	if err := srv.access.Allow(from, srv.proto); err != nil {
		srv.incrementStat(&srv.stats.Refused)
		_ = s.ResetWithError(srv.access.resetCode(from, srv.proto, err))
		return nil, nil, false
	}

	ctx, done, ok = srv.admitStream(from, s)
	if !ok {
		srv.incrementStat(&srv.stats.Busy)
		srv.resetAsBusy(s)
	}
	return ctx, done, ok
}

// resetAsBusy resets a stream that exceeds a limit. Between nodes that is ordinary backpressure, so only the streams of
// other peers count toward the port's [Pressure].
func (srv *Server) resetAsBusy(s network.Stream) {
	if srv.access.Role(s.Conn().RemotePeer()) <= Client {
		countRefusal(srv.host, subnetOf(s.Conn()))
	}
	_ = s.ResetWithError(network.StreamRateLimited)
}

// recoverPanic logs a handler's panic and resets its stream, so that the node keeps running. It must be deferred.
func (srv *Server) recoverPanic(s network.Stream) {
	if p := recover(); p != nil {
		srv.incrementStat(&srv.stats.Panics)
		srv.logger().Error("handler panicked",
			"peer", s.Conn().RemotePeer(), "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
		_ = s.ResetWithError(network.StreamProtocolViolation)
	}
}

// streamOpener identifies the peer that has opened a stream, and the limits that the stream counts against.
type streamOpener struct {
	id         peer.ID
	role       Role
	region     string
	subnet     netip.Prefix // only of a peer on another machine that is not a node
	isReserved bool         // see [Server.reservedStreamsFor]
}

// admitStream charges a new stream from peer id to the concurrency and rate limits. It returns the handler's context
// and a function that releases the stream, or ok = false if a limit is reached or the server is closed.
func (srv *Server) admitStream(id peer.ID, stream network.Stream) (ctx context.Context, done func(), ok bool) {
	place := srv.access.Place(id)
	from := streamOpener{id: id, role: place.Role}

	// A region that recovers from a disaster has no known nodes. If an operator has approved this peer for that, treat
	// it as a client, so that a flood of unauthorized peers cannot stop the recovery.
	if from.role == Unauthorized && srv.proto == ProtocolRecover && srv.access.cfg.Recovery(id) {
		from.role = Client
	}
	if from.role <= Client {
		from.subnet = subnetOf(stream.Conn())
	}

	// A read replica can open streams without the peer manager's handshake. Cache it anyway, because only cached
	// replicas are rechecked and disconnected after a revocation.
	if from.role == ReadReplica {
		_ = srv.access.cacheReplica(id) // fails harmlessly for a Raft non-voter
	}

	// A reset can block on the connection, so defer it until mu is released.
	var displaced network.Stream
	defer func() {
		if displaced != nil {
			srv.resetAsBusy(displaced)
		}
	}()

	srv.mu.Lock()
	defer srv.mu.Unlock()

	srv.allocateTables()
	from.region = srv.chargedRegion(place)

	// Some roles have a few streams reserved for each peer. All other streams share one limit.
	from.isReserved = srv.reservedStreams[id] < srv.reservedStreamsFor(from.role)
	isFull := !from.isReserved && srv.sharedStreams >= srv.sharedStreamLimit(from.role)
	mayDisplace := from.role == Unauthorized && len(srv.displaceable) > 0
	if srv.closed || (isFull && !mayDisplace) || !srv.hasRoom(from) {
		return nil, nil, false
	}
	if !srv.takeToken(from) {
		return nil, nil, false
	}

	// Anybody can fill the limit with streams that never send a request. So a new stream of an unauthorized peer
	// displaces the oldest of those.
	if isFull {
		displaced = srv.displaceable[0]
		srv.displaceable = slices.Delete(srv.displaceable, 0, 1)
	}
	if srv.readsRequests && from.role == Unauthorized {
		srv.displaceable = append(srv.displaceable, stream)
	}

	ctx, cancel := context.WithCancel(srv.ctx)
	srv.streams[stream] = cancel
	srv.addStreamCounts(from, 1)
	srv.wg.Add(1)

	// While streams are open, check periodically that their peers still have access.
	srv.rechecks.Start(srv.limits.RecheckInterval, srv.recheckAccess) // only the first call has an effect
	srv.rechecks.RunWithin(srv.limits.RecheckInterval)

	done = func() {
		cancel()
		srv.releaseStream(from, stream)
	}
	return ctx, done, true
}

// reservedStreamsFor returns how many streams each peer of this role may open outside [Limits.ConcurrentMax]. These are
// for streams that stay open, such as those that replicate a ledger, so that other peers cannot crowd them out.
func (srv *Server) reservedStreamsFor(role Role) int {
	switch role {
	case Foreign:
		return ForeignStreamsReserved
	case ReadReplica:
		return srv.limits.ReadReplicaReserved
	default:
		return 0
	}
}

// limitFactor returns the multiplier for the per-peer limits: [Limits.ClientFactor] for a client (an agent or a person,
// not a node), and otherwise 1.
func (srv *Server) limitFactor(from streamOpener) int {
	if from.role == Client {
		return srv.limits.ClientFactor
	}
	return 1
}

// hasRoom reports whether the limits per peer, per address and per region allow one more stream. The caller must hold
// mu.
func (srv *Server) hasRoom(from streamOpener) bool {
	if srv.streamsByPeer[from.id] >= srv.limits.PerPeerMax*srv.limitFactor(from) {
		return false
	}

	// Strangers and clients may have many keys, so limit their address too.
	perAddressMax := max(srv.limits.PerPeerMax, srv.sharedStreamLimit(Client)/netutil.AddressShare)
	if from.subnet.IsValid() && srv.streamsBySubnet[from.subnet] >= perAddressMax {
		return false
	}

	return srv.limits.PerRegionMax == 0 || srv.streamsByRegion[from.region] < srv.limits.PerRegionMax
}

// takeToken takes a token for a new stream from the rate limiter that applies to the peer, and reports whether one was
// available. The caller must hold mu.
func (srv *Server) takeToken(from streamOpener) bool {
	if from.role == Unauthorized && srv.limits.UnauthorizedRatePerKey {
		return srv.rateLimiter(rateKey{from.id, 1},
			srv.limits.UnauthorizedPerSecond, srv.limits.UnauthorizedBurst).Allow()
	}

	// Unauthorized peers can create any number of identities, so they share one rate limiter.
	if from.role == Unauthorized && !srv.limits.HandlerLimitsUnauthorized {
		return srv.unauthorizedRate.Allow()
	}
	if srv.limits.PerPeerPerSecond == 0 {
		return true
	}

	// An introduced peer, one that has proved that it knows the federation, gets the rate of a client. An agent in a
	// container gives up its access when it exits, so it is unauthorized again at each start, and a script may start it
	// many times a second.
	factor := srv.limitFactor(from)
	if from.role == Unauthorized && srv.access.introducedPeers.Contains(from.id) {
		factor = srv.limits.ClientFactor
	}
	return srv.rateLimiter(rateKey{from.id, factor}, srv.limits.PerPeerPerSecond, srv.limits.PerPeerBurst).Allow()
}

// releaseStream undoes [Server.admitStream] when a stream has ended.
func (srv *Server) releaseStream(from streamOpener, stream network.Stream) {
	srv.mu.Lock()
	delete(srv.streams, stream)
	srv.addStreamCounts(from, -1)
	srv.mu.Unlock()

	srv.wg.Done()
}

// markRequestRead records that the server is no longer waiting for the stream's request, so that a new stream cannot
// displace it. Only streams of unauthorized peers can be displaced, when the server is full.
func (srv *Server) markRequestRead(stream network.Stream) {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	srv.displaceable = slices.DeleteFunc(srv.displaceable, func(s network.Stream) bool { return s == stream })
}

// addStreamCounts adds delta to each count of open streams that applies to the opener. The caller must hold mu.
func (srv *Server) addStreamCounts(from streamOpener, delta int) {
	if from.isReserved {
		addCount(srv.reservedStreams, from.id, delta)
	} else {
		srv.sharedStreams += delta
	}

	addCount(srv.streamsByPeer, from.id, delta)
	addCount(srv.streamsByRegion, from.region, delta)
	if from.subnet.IsValid() {
		addCount(srv.streamsBySubnet, from.subnet, delta)
	}
}

// addCount adds delta to counts[key], and deletes the key when its count reaches zero.
func addCount[K comparable](counts map[K]int, key K, delta int) {
	counts[key] += delta
	if counts[key] <= 0 {
		delete(counts, key)
	}
}

// chargedRegion returns the region whose limit a peer's stream counts against. Any region can list any key as its
// voter, so there may be several, and it picks the one with the fewest open streams. That way, a region that has
// exhausted its own limit cannot block another region's voters by listing them too. The caller must hold mu.
func (srv *Server) chargedRegion(p Place) string {
	region := p.Region()
	for _, other := range p.Regions {
		if srv.streamsByRegion[other] < srv.streamsByRegion[region] {
			region = other
		}
	}
	return region
}

// reservedShare is the part of the streams that each role leaves free for each higher role: 1/8.
const reservedShare = 8

// sharedStreamLimit returns the number of open streams, not counting reserved ones, at which a peer of this role is
// rejected. Peers can hold streams without using them, so each more privileged role that may use the protocol has
// 1/reservedShare of [Limits.ConcurrentMax] set aside.
func (srv *Server) sharedStreamLimit(role Role) int {
	higherRoles := 0
	for _, r := range srv.access.rules {
		for _, allowed := range r.From {
			if r.Protocol == srv.proto && allowed > role {
				higherRoles++
			}
		}
	}
	return srv.limits.ConcurrentMax - higherRoles*srv.limits.ConcurrentMax/reservedShare
}

// rateKey identifies a rate limiter. A peer that becomes a client must not keep the lower rate that it had before.
type rateKey struct {
	id     peer.ID
	factor int // multiplies the rate and the burst
}

// rateLimiter returns a peer's rate limiter, and creates it if necessary. The map stays small, because each new key
// costs a handshake, and [Server.recheckAccess] removes a limiter within seconds of its last use. The caller must hold
// mu.
func (srv *Server) rateLimiter(key rateKey, perSecond float64, burst int) *rate.Limiter {
	if l, ok := srv.rates[key]; ok {
		return l
	}

	l := rate.NewLimiter(rate.Limit(perSecond*float64(key.factor)), burst*key.factor)
	srv.rates[key] = l
	return l
}

// recheckAccess resets the open streams of peers that may no longer use the protocol, and removes unused rate limiters.
// It returns the delay until its next run.
func (srv *Server) recheckAccess() time.Duration {
	srv.mu.Lock()
	open := maps.Clone(srv.streams)

	// A limiter with a full bucket is the same as a new one.
	maps.DeleteFunc(srv.rates, func(_ rateKey, l *rate.Limiter) bool {
		return l.Tokens() >= float64(l.Burst())
	})
	idle := len(open) == 0 && len(srv.rates) == 0
	srv.mu.Unlock()

	for s, cancel := range open {
		from := s.Conn().RemotePeer()
		if err := srv.access.Allow(from, srv.proto); err != nil {
			srv.incrementStat(&srv.stats.Refused)

			// The reset comes first, because a canceled handler would reset the stream with another code.
			_ = s.ResetWithError(srv.access.resetCode(from, srv.proto, err))
			cancel()
		}
	}

	if idle {
		return time.Hour // or until the next stream
	}
	return srv.limits.RecheckInterval
}

// Serve serves a protocol with one request and one response per stream. If the handler returns a [*RemoteError], the
// caller receives it. The details of other errors stay on this node.
func Serve[Request, Response any](h host.Host, a *Access, proto protocol.ID, lim Limits,
	handle func(ctx context.Context, from peer.ID, request *Request) (*Response, error),
) *Server {
	srv := newServer(h, a, proto, lim)
	srv.readsRequests = true
	call := func(ctx context.Context, from peer.ID, s network.Stream) error {
		return serveCall(ctx, srv, from, s, handle)
	}
	h.SetStreamHandler(proto, func(s network.Stream) { srv.serveStream(s, call) })
	return srv
}

// serveCall reads one request, runs the handler, and writes its response or error. Each of these steps has its own
// timeout. It returns an error only if the stream fails. The request counts against libp2p's memory limit until
// serveCall returns.
func serveCall[Request, Response any](ctx context.Context, srv *Server, from peer.ID, stream network.Stream,
	handle func(context.Context, peer.ID, *Request) (*Response, error),
) error {
	lim := srv.limits
	reserved := 0
	defer func() { stream.Scope().ReleaseMemory(reserved) }()

	reserve := func(n int) error {
		if err := stream.Scope().ReserveMemory(n, network.ReservationPriorityMedium); err != nil {
			return err
		}
		reserved += n
		return nil
	}

	// Extend the deadline as data arrives, so that a large request also succeeds on a slow link.
	deadline := time.Now().Add(lim.Timeout)
	_ = stream.SetReadDeadline(deadline)
	body := progress.Reader(stream, func(earned time.Duration) {
		deadline = deadline.Add(earned)
		_ = stream.SetReadDeadline(deadline)
	})

	var request Request
	err := readMessage(body, lim.RequestBytesMax, &request, reserve)
	srv.markRequestRead(stream)
	if err != nil {
		return srv.recordStreamFailure(from, "request", err)
	}

	var envelope reply
	response, err := func() (*Response, error) {
		ctx, cancel := context.WithTimeout(ctx, lim.Timeout)
		defer cancel()
		return handle(ctx, from, &request)
	}()
	if err == nil {
		envelope.Body, err = Marshal(response)
	}
	if err == nil && len(envelope.Body) > lim.ResponseBytesMax {
		err = fmt.Errorf("%w: response is %d bytes (limit %d)",
			ErrFrameTooLong, len(envelope.Body), lim.ResponseBytesMax)
	}
	if err != nil {
		srv.incrementStat(&srv.stats.Faults)
		envelope = errorReply(err)

		// The caller does not receive the details of such an error, so log them here.
		if envelope.Code == CodeInternal {
			srv.logger().Warn("request failed", "peer", from, "error", err)
		}
	}

	out := progress.Writer(stream, func(allowed time.Duration) {
		_ = stream.SetWriteDeadline(time.Now().Add(lim.Timeout + allowed))
	})
	if err := WriteMessage(out, lim.ResponseBytesMax+replyOverheadBytesMax, &envelope); err != nil {
		return srv.recordStreamFailure(from, "response", err)
	}
	return nil
}

// recordStreamFailure logs a failed read or write, counts it as timed out or malformed, and returns err. phase is
// "request" or "response".
func (srv *Server) recordStreamFailure(from peer.ID, phase string, err error) error {
	var timeout interface{ Timeout() bool }
	switch {
	case srv.ctx.Err() != nil: // Close has reset the stream, which is not the peer's fault
	case errors.As(err, &timeout) && timeout.Timeout():
		srv.incrementStat(&srv.stats.TimedOut)
	default:
		srv.incrementStat(&srv.stats.Malformed)
	}
	srv.logger().Debug("stream failed", "peer", from, "during", phase, "error", err)
	return err
}

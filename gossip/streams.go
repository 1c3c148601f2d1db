package gossip

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/p2p"
)

// gossipHost is the host that GossipSub uses. It applies package p2p's access rules and a rate limit to incoming
// streams.
type gossipHost struct {
	host.Host
	r *Router
}

// SetStreamHandler serves GossipSub's protocol through [p2p.ServeStream], which checks access, and limits the byte rate
// of each peer.
func (h gossipHost) SetStreamHandler(proto protocol.ID, handle network.StreamHandler) {
	serve := func(ctx context.Context, from peer.ID, s network.Stream) error {
		// A peer that opens a new stream may have forgotten this node's subscriptions.
		var resending sync.WaitGroup
		defer resending.Wait()
		resending.Go(func() { h.r.resendSubscriptions(ctx, from) })

		remove := h.r.inbound.replace(from, s)
		defer remove()

		handle(&limitedStream{Stream: s, ctx: ctx, r: h.r, from: from})
		return nil
	}

	limits := p2p.Limits{ConcurrentMax: streamsMax, PerPeerMax: streamsPerPeerMax}
	h.r.server = p2p.ServeStream(h.Host, h.r.access, proto, limits, serve)
}

// NewStream opens a stream on an existing connection, and registers it in the router. It never dials, because GossipSub
// would otherwise reconnect to peers that package p2p has just disconnected.
func (h gossipHost) NewStream(ctx context.Context, p peer.ID, protos ...protocol.ID) (network.Stream, error) {
	s, err := h.Host.NewStream(network.WithNoDial(ctx, "gossip uses existing connections only"), p, protos...)
	if err != nil {
		return nil, err
	}
	return h.r.outbound.add(p, s), nil
}

// limitedStream limits the rate at which a stream is read. The transport's flow control then slows down the sender.
type limitedStream struct {
	network.Stream
	ctx  context.Context
	r    *Router
	from peer.ID
}

// Read reads at most one burst, and then waits until the peer's rate limit allows the bytes that it has read.
func (s *limitedStream) Read(b []byte) (int, error) {
	n, err := s.Stream.Read(b[:min(len(b), peerBytesBurst)])
	if n == 0 {
		return 0, err
	}

	// Look up the limiter each time, because the peer's record can be created or expire while the stream is open.
	now := time.Now()
	limit := s.r.byteLimiter(s.from, now)
	if !limit.AllowN(now, n) { // AllowN is cheaper than WaitN and usually enough
		if waitErr := limit.WaitN(s.ctx, n); waitErr != nil && err == nil {
			err = waitErr
		}
	}
	return n, err
}

// inboundStreams holds each peer's current stream.
type inboundStreams struct {
	mu   sync.Mutex
	open map[peer.ID]*inboundStream
}

type inboundStream struct {
	network.Stream
	done chan struct{} // closed when GossipSub's handler has returned

	// refused holds the topics of subscription changes that were dropped. A peer resends them only on a new stream.
	refused []Topic
}

// replace registers a peer's new stream. It resets the previous one, and waits until that is removed. Call remove when
// GossipSub's handler has returned.
//
// GossipSub forgets a peer's subscriptions when a handler returns. It does not always wait for that before it reads the
// next stream (go-libp2p-pubsub v0.20.0, handleNewStream), and would then forget the new subscriptions permanently.
func (s *inboundStreams) replace(p peer.ID, with network.Stream) (remove func()) {
	stream := &inboundStream{Stream: with, done: make(chan struct{})}
	s.mu.Lock()
	previous := s.open[p]
	s.open[p] = stream
	s.mu.Unlock()

	if previous != nil {
		_ = previous.Reset() // it has usually ended already
		<-previous.done
	}

	return func() {
		defer close(stream.done)
		s.mu.Lock()
		defer s.mu.Unlock()

		// A newer stream may have replaced this one.
		if s.open[p] == stream {
			delete(s.open, p)
		}
	}
}

// recordRefused adds topics to those that were refused on the peer's current stream, up to subscriptionsMax. The peer
// will not resend these subscriptions, so the stream must be reset once they would be accepted.
func (s *inboundStreams) recordRefused(p peer.ID, topics []Topic) {
	s.mu.Lock()
	defer s.mu.Unlock()
	stream := s.open[p]
	for _, t := range topics {
		if stream != nil && len(stream.refused) < subscriptionsMax && !slices.Contains(stream.refused, t) {
			stream.refused = append(stream.refused, t)
		}
	}
}

// peersNowAllowed returns the peers that were refused a topic to which they may now subscribe.
func (s *inboundStreams) peersNowAllowed(maySubscribe func(peer.ID, Topic) bool) []peer.ID {
	s.mu.Lock()
	defer s.mu.Unlock()
	var list []peer.ID
	for p, stream := range s.open {
		if slices.ContainsFunc(stream.refused, func(t Topic) bool { return maySubscribe(p, t) }) {
			list = append(list, p)
		}
	}
	return list
}

// resetStreams resets the gossip streams to and from a peer. GossipSub then removes the peer from its meshes and opens
// new streams, on which both sides subscribe again.
func (r *Router) resetStreams(p peer.ID) {
	for _, c := range r.host.Network().ConnsToPeer(p) {
		for _, s := range c.GetStreams() {
			if s.Protocol() == p2p.ProtocolGossip {
				_ = s.ResetWithError(network.StreamNoError)
			}
		}
	}
}

package gossip

import (
	"context"
	"encoding/binary"
	"sync"
	"time"

	pb "github.com/libp2p/go-libp2p-pubsub/pb"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"google.golang.org/protobuf/proto"
)

// writeTimeout is GossipSub's own limit for one write.
const writeTimeout = 30 * time.Second

// resendSubscriptions sends this node's subscriptions to a peer that has opened a new stream. It writes the RPC
// directly to the outbound stream, bypassing GossipSub.
//
// Two peers have one stream in each direction. When a node's outbound stream ends, GossipSub forgets the other side's
// subscriptions, but that side does not resend them while its own stream stays open. For example, a busy voter may
// reset a new read replica's first stream before it has admitted the replica. Without this function, that replica would
// never again send to the voter, or add it to a mesh.
func (r *Router) resendSubscriptions(ctx context.Context, to peer.ID) {
	stream := r.outbound.streamTo(to)
	if stream == nil {
		return // GossipSub sends the subscriptions when it opens one
	}

	// Only a reset can interrupt a blocked write.
	stop := context.AfterFunc(ctx, func() { _ = stream.Reset() })
	defer stop()

	// Lock the stream before reading the subscriptions, so that a later change is also written later.
	unlock := stream.lock()
	defer unlock()

	var rpc pb.RPC
	r.topics.mu.Lock()
	for t, j := range r.topics.joined {
		if j.subscribed.Load() {
			rpc.Subscriptions = append(rpc.Subscriptions, &pb.RPC_SubOpts{
				Subscribe: new(true),
				Topicid:   new(t.fullName(r.cfg.Federation)),
			})
		}
	}
	r.topics.mu.Unlock()

	body, err := proto.Marshal(&rpc)
	if err != nil || len(body) == 0 {
		return
	}

	_ = stream.SetWriteDeadline(time.Now().Add(writeTimeout)) // if it fails, so does the write
	if _, err := stream.Stream.Write(append(binary.AppendUvarint(nil, uint64(len(body))), body...)); err != nil {
		_ = stream.Reset() // GossipSub opens a new stream
	}
}

// outboundStreams holds the latest stream to each peer.
type outboundStreams struct {
	mu   sync.Mutex
	open map[peer.ID]*outboundStream
}

// add wraps a new stream to a peer, and registers it in place of the previous one.
func (o *outboundStreams) add(p peer.ID, stream network.Stream) *outboundStream {
	s := &outboundStream{Stream: stream, registry: o, peer: p, writeLock: make(chan struct{}, 1)}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.open[p] = s
	return s
}

func (o *outboundStreams) streamTo(p peer.ID) *outboundStream {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.open[p]
}

// outboundStream is a stream that both GossipSub and the router write to. Each writes one whole RPC at a time, under
// writeLock.
type outboundStream struct {
	network.Stream
	registry  *outboundStreams
	peer      peer.ID
	writeLock chan struct{} // not a mutex, because waiting for one would stop the simulator's virtual time
}

func (s *outboundStream) lock() (unlock func()) {
	s.writeLock <- struct{}{}
	return func() { <-s.writeLock }
}

// Write writes one RPC. It resets the stream after an error, so that nothing can follow a partial RPC.
func (s *outboundStream) Write(b []byte) (int, error) {
	defer s.lock()()
	n, err := s.Stream.Write(b)
	if err != nil {
		_ = s.Reset()
	}
	return n, err
}

// Reset resets the stream and unregisters it. GossipSub calls it for every stream that has ended.
func (s *outboundStream) Reset() error {
	s.registry.mu.Lock()
	if s.registry.open[s.peer] == s {
		delete(s.registry.open, s.peer)
	}
	s.registry.mu.Unlock()
	return s.Stream.Reset()
}

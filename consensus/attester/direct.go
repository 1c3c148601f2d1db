package attester

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/time/rate"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/p2p"
)

// Limits of the streams of /bizra/direct/1.0.0.
const (
	// DirectBytesMax limits a [DirectMessage]. Gossip has the same limit for checkpoints and votes.
	DirectBytesMax = 4 << 10

	directQueueMax    = 16              // messages that wait for one peer
	directPerPeerMax  = 2               // streams; one may replace a broken one
	directIdleTimeout = 2 * time.Second // the sender then closes an unused stream, such as one to a follower
	// leaderTTL is how long a peer counts as its region's leader after its last message. An election takes longer.
	leaderTTL = time.Second
)

// DirectMessage is a frame on a stream of /bizra/direct/1.0.0. The receiver sends nothing.
type DirectMessage struct {
	_       struct{} `cbor:",toarray"`
	Region  string   // of the sender
	Message []byte   // an encoded [attest.Message] with a checkpoint, a cosignature or a refusal
}

// directPath carries messages between the leaders of regions. It may lose any of them.
type directPath struct {
	cfg     DispatcherConfig
	server  *p2p.Server
	ctx     context.Context
	cancel  context.CancelFunc
	writers sync.WaitGroup

	mu     sync.Mutex // guards the fields below
	queues map[peer.ID]chan []byte
	links  map[string]*regionLink // by region
}

// regionLink is the state of the direct path between this node and one other region.
type regionLink struct {
	limiter        *rate.Limiter // of received messages; shared by all its voters
	leader         peer.ID       // the sender of its last message; only leaders send any
	lastReceivedAt time.Time
	lastSentAt     time.Time
	silentSince    time.Time // start of the current series of messages without a response
}

// newDirectPath returns a path on which the leaders of regions send each other the checkpoints and cosignatures that
// are too frequent for gossip. It serves [p2p.ProtocolDirect] until close.
func newDirectPath(cfg DispatcherConfig) *directPath {
	p := &directPath{cfg: cfg, queues: map[peer.ID]chan []byte{}, links: map[string]*regionLink{}}
	p.ctx, p.cancel = context.WithCancel(context.Background())

	limits := p2p.Limits{
		ConcurrentMax:    servedStreamsMax,
		PerPeerMax:       directPerPeerMax,
		PerRegionMax:     perRegionMax,
		PerPeerPerSecond: perPeerPerSecond,
		PerPeerBurst:     perPeerBurst,
	}
	p.server = p2p.ServeStream(cfg.Host, cfg.Access, p2p.ProtocolDirect, limits, p.handleStream)
	return p
}

// close stops the writers and the server, and waits for them. Queued messages are lost.
func (p *directPath) close() error {
	// Hold the mutex, so that enqueue cannot start a writer after the cancellation.
	p.mu.Lock()
	p.cancel()
	p.mu.Unlock()

	p.writers.Wait()
	return p.server.Close()
}

// send queues a message for a region's leader or, if that is unknown, for the voters that may be the leader. It does
// not block.
func (p *directPath) send(region string, message []byte) {
	leader, silentFor := p.recordSend(region)
	if leader != "" {
		p.enqueue(leader, message)
		return
	}

	// In a large federation, only some voters are connected. Dial the others only if the region stays silent.
	for _, voter := range p.cfg.Access.ForeignVoters(region) {
		if silentFor > leaderTTL || p2p.Connected(p.cfg.Host, voter) {
			p.enqueue(voter, message)
		}
	}
}

// recordSend records that a message is being sent to a region, and returns the region's leader: the sender of its last
// message, if that is recent. Otherwise, it returns "" and how long the region has been silent while this node kept
// sending.
func (p *directPath) recordSend(region string) (leader peer.ID, silentFor time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()

	link := p.linkTo(region)
	now := time.Now()
	isLeaderKnown := now.Sub(link.lastReceivedAt) <= leaderTTL

	// A region responds directly only when messages are too frequent for gossip. Its silence after a single message
	// therefore means nothing, and counts only while this node keeps sending.
	if isLeaderKnown || now.Sub(link.lastSentAt) > directIdleTimeout {
		link.silentSince = now
	}
	link.lastSentAt = now

	if isLeaderKnown {
		return link.leader, 0
	}
	return "", now.Sub(link.silentSince)
}

// linkTo returns the state of the direct path to a region, and creates it if necessary. The rate limit stays 0 until
// [directPath.recordReceive] sets it. The caller must hold mu.
func (p *directPath) linkTo(region string) *regionLink {
	if p.links[region] == nil {
		p.links[region] = &regionLink{limiter: rate.NewLimiter(0, directQueueMax)}
	}
	return p.links[region]
}

// enqueue queues a message for a peer, and starts a writer for it if there is none.
func (p *directPath) enqueue(to peer.ID, message []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.ctx.Err() != nil {
		return
	}

	queue := p.queues[to]
	if queue == nil {
		queue = make(chan []byte, directQueueMax)
		p.queues[to] = queue
		p.writers.Go(func() { p.runWriter(to, queue) })
	}

	// Drop the message if the queue is full, so that a peer that does not read cannot delay the others.
	select {
	case queue <- message:
	default:
	}
}

// runWriter writes the messages for one peer until its stream fails or is idle, and then removes the peer's queue.
func (p *directPath) runWriter(to peer.ID, queue <-chan []byte) {
	if err := p.writeQueue(to, queue); err != nil && p.ctx.Err() == nil {
		p.cfg.Logger.Debug("direct stream to another region failed", "peer", to, "error", err)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.queues, to)
}

// writeQueue opens a stream to a peer and writes the queued messages to it. It returns nil after [directIdleTimeout]
// without a message, or when the path is closed.
func (p *directPath) writeQueue(to peer.ID, queue <-chan []byte) error {
	openCtx, cancel := context.WithTimeout(p.ctx, exchangeTimeout)
	defer cancel()

	stream, err := p.cfg.Host.NewStream(openCtx, to, p2p.ProtocolDirect)
	if err != nil {
		return err
	}

	// Unlike Close, Reset never waits for the peer.
	reset := func() { _ = stream.Reset() }
	defer reset()
	stopWatching := context.AfterFunc(p.ctx, reset)
	defer stopWatching()

	for {
		select {
		case message := <-queue:
			_ = stream.SetWriteDeadline(time.Now().Add(exchangeTimeout))
			frame := &DirectMessage{Region: p.cfg.Access.Region(), Message: message}
			if err := p2p.WriteMessage(stream, DirectBytesMax, frame); err != nil {
				return err
			}
		case <-time.After(directIdleTimeout):
			return nil
		case <-p.ctx.Done():
			return nil
		}
	}
}

// handleStream reads the frames of an incoming stream and passes their messages to Deliver. It stops at the first
// invalid frame, and slows down a region that exceeds its rate limit.
func (p *directPath) handleStream(ctx context.Context, from peer.ID, stream network.Stream) error {
	for {
		var frame DirectMessage
		_ = stream.SetReadDeadline(time.Now().Add(directIdleTimeout + exchangeTimeout))
		err := p2p.ReadMessage(stream, DirectBytesMax, &frame)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := p.checkFrame(from, &frame); err != nil {
			return err
		}

		limiter := p.recordReceive(frame.Region, from)
		if err := limiter.Wait(ctx); err != nil {
			return err
		}
		p.cfg.Deliver(frame.Message)
	}
}

// checkFrame returns an error unless a frame comes from a voter of the other region that it names, and has a
// checkpoint, a cosignature or a refusal to cosign. It does not verify signatures.
func (p *directPath) checkFrame(from peer.ID, frame *DirectMessage) error {
	// The frame names its region because the peer ID alone is ambiguous: a Byzantine region can list another region's
	// voter as its own.
	if frame.Region == p.cfg.Access.Region() || !p.cfg.Access.Place(from).IsInRegion(frame.Region) {
		return fmt.Errorf("%v is not a known voter of another region %.63q", from, frame.Region)
	}

	message, err := attest.DecodeMessage(frame.Message)
	if err != nil {
		return err
	}

	// These have several signatures, and take much longer to verify than the stream's rate limit assumes.
	if message.Kind == attest.KindCertificate || message.Kind == attest.KindEvidence {
		return fmt.Errorf("%w: kind %d on a direct stream", attest.ErrMessage, message.Kind)
	}
	return nil
}

// recordReceive records the sender of a direct message as its region's leader, because only leaders send any. It
// returns the rate limiter for that region's messages.
func (p *directPath) recordReceive(region string, from peer.ID) *rate.Limiter {
	// The gap is the minimum time between a region's checkpoints. In each gap, an honest region sends at most one
	// checkpoint of its own, and one cosignature for this region.
	limit := 2 * rate.Every(p.cfg.Access.Document().CheckpointGap())

	p.mu.Lock()
	defer p.mu.Unlock()

	link := p.linkTo(region)
	link.limiter.SetLimit(limit) // a new federation document may have changed the gap
	link.leader = from
	link.lastReceivedAt = time.Now()
	return link.limiter
}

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

	directQueueMax   = 16              // messages that wait for one peer
	directPerPeerMax = 2               // streams; one may replace a broken one
	directIdle       = 2 * time.Second // until the sender closes a stream, such as one to a voter that does not lead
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

// regionLink describes the direct messages between this node and one region.
type regionLink struct {
	limiter        *rate.Limiter // of received messages; shared by all its voters
	leader         peer.ID       // sent the last message; only leaders send any
	lastReceivedAt time.Time     // of that message
	lastSentAt     time.Time     // of the last message to the region
	silentSince    time.Time
}

func newDirectPath(cfg DispatcherConfig) *directPath {
	p := &directPath{cfg: cfg, queues: map[peer.ID]chan []byte{}, links: map[string]*regionLink{}}
	p.ctx, p.cancel = context.WithCancel(context.Background())

	limits := p2p.Limits{
		ConcurrentMax:    servedMax,
		PerPeerMax:       directPerPeerMax,
		PerRegionMax:     perRegionMax,
		PerPeerPerSecond: perPeerPerSecond,
		PerPeerBurst:     perPeerBurst,
	}
	p.server = p2p.ServeStream(cfg.Host, cfg.Access, p2p.ProtocolDirect, limits, p.handleStream)
	return p
}

func (p *directPath) close() error {
	// Hold the mutex, so that enqueue cannot start a writer after the cancellation.
	p.mu.Lock()
	p.cancel()
	p.mu.Unlock()

	p.writers.Wait()
	return p.server.Close()
}

// send queues a message for a region's leader, or for the voters that may lead it. It does not block.
func (p *directPath) send(region string, message []byte) {
	leader, silentFor := p.recordSend(region)
	if leader != "" {
		p.enqueue(leader, message)
		return
	}

	// In a large federation, only some voters are connected. Dialing the others is the last resort.
	for _, voter := range p.cfg.Access.ForeignVoters(region) {
		if silentFor > leaderTTL || p2p.Connected(p.cfg.Host, voter) {
			p.enqueue(voter, message)
		}
	}
}

// recordSend returns a region's leader. If that is unknown, it returns how long the region has not answered.
func (p *directPath) recordSend(region string) (leader peer.ID, silentFor time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()

	link := p.linkTo(region)
	now := time.Now()
	isLeaderKnown := now.Sub(link.lastReceivedAt) <= leaderTTL

	// A region does not answer a single message directly, so only a lasting series counts.
	if isLeaderKnown || now.Sub(link.lastSentAt) > directIdle {
		link.silentSince = now
	}
	link.lastSentAt = now

	if isLeaderKnown {
		return link.leader, 0
	}
	return "", now.Sub(link.silentSince)
}

// linkTo returns the link to a region. The caller holds mu.
func (p *directPath) linkTo(region string) *regionLink {
	if p.links[region] == nil {
		p.links[region] = &regionLink{limiter: rate.NewLimiter(0, directQueueMax)}
	}
	return p.links[region]
}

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

	// A peer that does not read must not delay the others.
	select {
	case queue <- message:
	default:
	}
}

// runWriter writes the messages for one peer, until its stream fails or is idle.
func (p *directPath) runWriter(to peer.ID, queue <-chan []byte) {
	if err := p.writeQueue(to, queue); err != nil && p.ctx.Err() == nil {
		p.cfg.Logger.Debug("direct stream to another region failed", "peer", to, "error", err)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.queues, to)
}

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
		case <-time.After(directIdle):
			return nil
		case <-p.ctx.Done():
			return nil
		}
	}
}

// handleStream delivers the messages of a stream. A region that sends too many must wait.
func (p *directPath) handleStream(ctx context.Context, from peer.ID, stream network.Stream) error {
	for {
		var frame DirectMessage
		_ = stream.SetReadDeadline(time.Now().Add(directIdle + exchangeTimeout))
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

func (p *directPath) checkFrame(from peer.ID, frame *DirectMessage) error {
	// The sender names its region, because a Byzantine region can list another one's voter as its own.
	if frame.Region == p.cfg.Access.Region() || !p.cfg.Access.Place(from).Of(frame.Region) {
		return fmt.Errorf("%v is not a known voter of another region %.63q", from, frame.Region)
	}

	message, err := attest.DecodeMessage(frame.Message)
	if err != nil {
		return err
	}

	// These take much longer to verify than the rate limit assumes.
	if message.Kind == attest.KindCertificate || message.Kind == attest.KindEvidence {
		return fmt.Errorf("%w: kind %d on a direct stream", attest.ErrMessage, message.Kind)
	}
	return nil
}

// recordReceive records a region's leader, and returns the region's rate limiter.
func (p *directPath) recordReceive(region string, from peer.ID) *rate.Limiter {
	// In each gap, a region can have one checkpoint, and one vote for this region.
	limit := 2 * rate.Every(p.cfg.Access.Document().CheckpointGap())

	p.mu.Lock()
	defer p.mu.Unlock()

	link := p.linkTo(region)
	link.limiter.SetLimit(limit) // the document may have changed
	link.leader = from
	link.lastReceivedAt = time.Now()
	return link.limiter
}

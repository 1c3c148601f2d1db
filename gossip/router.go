package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	pubsub "github.com/libp2p/go-libp2p-pubsub"
	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"golang.org/x/time/rate"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
)

var (
	// ErrTooLong is returned for an empty payload, or one that exceeds its topic's limit.
	ErrTooLong = errors.New("gossip: payload is empty or exceeds the topic's size limit")
	// ErrTopic is returned for an unknown topic, or one that this node may not publish to.
	ErrTopic = errors.New("gossip: this node is not authorized to publish to the topic")
	// ErrClosed is returned after [Router.Close].
	ErrClosed = errors.New("gossip: router is closed")
)

// Router runs GossipSub for one node. Maintenance, retransmission and delivery each run on at most one goroutine. Its
// methods are safe for concurrent use.
type Router struct {
	cfg      Config
	host     host.Host
	access   *p2p.Access
	pubsub   *pubsub.PubSub
	server   *p2p.Server
	emitter  event.Emitter
	metrics  *metrics
	handlers [numKinds]Handler // set before Start

	ctx            context.Context // canceled by Close
	cancel         context.CancelFunc
	wg             sync.WaitGroup // the delivery worker
	deliveries     deliveryQueue
	maintenance    periodic.Task
	samples        int // taken by maintenance
	retransmitTask periodic.Task

	inbound   inboundStreams
	outbound  outboundStreams
	results   resultCache
	relays    relayLimits
	outbox    outbox
	isolation isolation

	lossEvents     atomic.Uint64 // counts reasons to retransmit: a new subscriber, a full queue
	retransmitUpTo atomic.Uint64 // the value of lossEvents that retransmitTask is catching up to

	distinctMessages atomic.Uint64 // messages received, without duplicates
	scores           atomic.Pointer[map[peer.ID]peerScore]
	certificates     struct {
		topic                string
		received, duplicates atomic.Uint64
	}

	topics struct {
		mu     sync.Mutex
		joined map[Topic]*joinedTopic
	}
	peers struct {
		mu             sync.Mutex
		records        map[peer.ID]*peerRecord
		untrackedBytes *rate.Limiter // shared by the peers for which records has no room
		distinctLast   uint64        // value of distinctMessages at the last sample
		distinctBefore uint64        // and at the one before
	}
}

type joinedTopic struct {
	topic       *pubsub.Topic
	unsubscribe pubsub.RelayCancelFunc // nil if this node only publishes to the topic
	subscribed  atomic.Bool            // whether unsubscribe is set, for other goroutines
}

// New creates a router on a host. Set its handlers with [Router.Handle], then call [Router.Start].
func New(h host.Host, access *p2p.Access, cfg Config) (*Router, error) {
	cfg = cfg.withDefaults()
	ctx, cancel := context.WithCancel(context.Background())
	now := time.Now()
	r := &Router{
		cfg: cfg, host: h, access: access, ctx: ctx, cancel: cancel,
		deliveries: deliveryQueue{max: deliverQueueMax},
		inbound:    inboundStreams{open: make(map[peer.ID]*inboundStream)},
		outbound:   outboundStreams{open: make(map[peer.ID]*outboundStream)},
		relays:     relayLimits{limits: make(map[relayKey]*rate.Limiter)},
		isolation:  isolation{since: now, lastContact: now, lastContactByRegion: make(map[string]time.Time)},
	}

	r.topics.joined = make(map[Topic]*joinedTopic)
	r.peers.records = make(map[peer.ID]*peerRecord)
	r.peers.untrackedBytes = rate.NewLimiter(peerBytesPerSecond, peerBytesBurst)
	r.certificates.topic = Topic{Kind: Certificates}.fullName(cfg.Federation)
	if err := r.startGossipSub(); err != nil {
		cancel()
		if r.server != nil {
			_ = r.server.Close()
		}
		return nil, fmt.Errorf("gossip: %w", err)
	}

	return r, nil
}

// startGossipSub creates the metrics and the GossipSub instance, which starts to serve its protocol immediately.
func (r *Router) startGossipSub() error {
	var err error
	if r.emitter, err = r.host.EventBus().Emitter(new(event.EvtPeerProtocolsUpdated)); err != nil {
		return err
	}
	r.metrics = newMetrics(r) // the tracer needs them for the first message

	// NewGossipSub would add a tracer that tags a connection for every message. Ours only protects mesh peers.
	h := gossipHost{r.host, r}
	r.pubsub, err = pubsub.NewGossipSubWithRouter(r.ctx, h, pubsub.DefaultGossipSubRouter(h), r.pubsubOptions()...)
	return err
}

// pubsubOptions returns GossipSub's configuration: this project's protocol ID, message IDs by content, the router's
// permission and rate checks, limits on queues and sizes, and peer scoring.
func (r *Router) pubsubOptions() []pubsub.Option {
	workers, queue := r.cfg.validationLimits()
	supports := func(feature pubsub.GossipSubFeature, proto protocol.ID) bool {
		return proto == p2p.ProtocolGossip && feature != pubsub.GossipSubFeatureExtensions
	}

	opts := []pubsub.Option{
		pubsub.WithGossipSubProtocols([]protocol.ID{p2p.ProtocolGossip}, supports),
		pubsub.WithGossipSubParams(r.cfg.meshParams()),
		// Payloads are signed already.
		pubsub.WithMessageSignaturePolicy(pubsub.StrictNoSign),
		pubsub.WithNoAuthor(),
		pubsub.WithMessageIdFn(MessageID),
		// Send this node's own messages to all subscribers, because regional meshes don't reach other regions.
		pubsub.WithFloodPublish(true),
		pubsub.WithPeerFilter(r.isMeshCandidate),
		pubsub.WithSubscriptionFilter(subscriptionFilter{r}),
		pubsub.WithAppSpecificRpcInspector(r.inspectRPC),
		pubsub.WithPeerOutboundQueueSize(outboundQueueMax),
		pubsub.WithValidateQueueSize(queue),
		pubsub.WithValidateWorkers(workers),
		pubsub.WithMaxMessageSize(rpcBytesMax),
		pubsub.WithMaxControlMessageSize(controlBytesMax),
		pubsub.WithRawTracer(tracer{r}),
		pubsub.WithLogger(slog.New(closableLogHandler{r.cfg.Logger.Handler(), r.ctx}).With("part", "gossipsub")),
	}
	if !r.cfg.disabled.scoring && !r.cfg.Alone {
		opts = append(opts, pubsub.WithPeerScore(r.scoreParams(), scoreThresholds()),
			pubsub.WithPeerScoreInspect(r.copyScores, scoreInterval))
	}
	return opts
}

// Handle sets the handler for a kind of topic. Call it before [Router.Start].
func (r *Router) Handle(k Kind, h Handler) { r.handlers[k] = h }

// Start subscribes to the topics that have a handler and that this node may receive, and starts to deliver messages.
func (r *Router) Start() {
	r.updateTopics()
	r.maintenance.Start(sampleInterval, r.runMaintenance)
	r.retransmitTask.Start(retransmitIdle, r.retransmitNext)
}

// Close stops the router and waits for its goroutines. GossipSub's own goroutines end soon after.
func (r *Router) Close() error {
	r.cancel()
	err := r.server.Close()
	r.deliveries.close()
	r.maintenance.Stop()
	r.retransmitTask.Stop()
	r.wg.Wait()
	return errors.Join(err, r.emitter.Close())
}

// Publish sends a payload to a topic once. It returns nil even if no connected peer subscribes. Use [Router.Announce]
// for messages that should reach peers that connect later. Test its error for [ErrTopic], [ErrTooLong] and [ErrClosed].
func (r *Router) Publish(t Topic, payload []byte) error { return r.publish(t, 0, payload) }

// HasSubscribers reports whether a connected peer subscribes to a topic.
func (r *Router) HasSubscribers(t Topic) bool {
	j, err := r.joinTopic(t)
	return err == nil && len(j.topic.ListPeers()) > 0
}

// publish checks a payload, and publishes it with an attempt number. That is 0 at first, and higher for each
// retransmission, so that GossipSub does not drop it as a duplicate.
func (r *Router) publish(t Topic, attempt uint8, payload []byte) error {
	if err := r.checkPublish(t, payload); err != nil {
		return err
	}

	j, err := r.joinTopic(t)
	if err != nil {
		return err
	}

	message := Wire(r.cfg.Federation, t, attempt, payload)

	// Cache the payload as accepted, so that a peer's copy of it is neither delivered here nor relayed.
	r.results.put(payloadKeyOf(MessageID(message)), true, time.Now())
	if len(j.topic.ListPeers()) == 0 {
		r.metrics.noSubscribers.WithLabelValues(t.Kind.String()).Inc()
	}
	if err := j.topic.Publish(r.ctx, message.GetData()); err != nil {
		if r.ctx.Err() != nil {
			return ErrClosed
		}
		return fmt.Errorf("gossip: publish to %v: %w", t, err)
	}

	r.metrics.published.WithLabelValues(t.Kind.String()).Inc()
	return nil
}

// checkPublish returns an error unless the topic is well formed, this node may publish to it, and the payload's size is
// within its limit.
func (r *Router) checkPublish(t Topic, payload []byte) error {
	rule := t.Kind.rule()
	wellFormed := t.Kind < numKinds && rule.perRegion == (t.Region != "") && len(t.Region) <= regionBytesMax
	if !wellFormed || !r.affiliationOf(r.host.ID()).maySend(t) {
		return fmt.Errorf("%w: %v", ErrTopic, t)
	}
	if len(payload) == 0 || len(payload) > rule.bytesMax {
		return fmt.Errorf("%w: %d bytes for %v (limit %d)", ErrTooLong, len(payload), t, rule.bytesMax)
	}
	return nil
}

// joinTopic returns the handle for a topic. On first use, it registers the topic's validator and joins it, without
// subscribing.
func (r *Router) joinTopic(t Topic) (*joinedTopic, error) {
	r.topics.mu.Lock()
	defer r.topics.mu.Unlock()

	if j := r.topics.joined[t]; j != nil {
		return j, nil
	}
	if len(r.topics.joined) >= topicsMax {
		return nil, fmt.Errorf("%w: %v: reached the limit of %d topics", ErrTopic, t, topicsMax)
	}

	name := t.fullName(r.cfg.Federation)
	err := r.pubsub.RegisterTopicValidator(name, func(ctx context.Context, from peer.ID, m *pubsub.Message) Result {
		return r.validateMessage(ctx, t, from, m)
	}, pubsub.WithValidatorInline(true))
	if err != nil {
		return nil, fmt.Errorf("gossip: join %v: %w", t, err)
	}

	topic, err := r.pubsub.Join(name)
	if err != nil {
		return nil, fmt.Errorf("gossip: join %v: %w", t, errors.Join(err, r.pubsub.UnregisterTopicValidator(name)))
	}

	j := &joinedTopic{topic: topic}
	r.topics.joined[t] = j
	return j, nil
}

// setSubscribed subscribes to a topic or unsubscribes from it, if necessary. It only logs a failure, because
// [Router.updateTopics] calls it again.
func (r *Router) setSubscribed(t Topic, on bool) {
	j, err := r.joinTopic(t)
	switch {
	case err != nil:
	case on && j.unsubscribe == nil:
		// A relay is enough, because validateMessage delivers the messages itself.
		j.unsubscribe, err = j.topic.Relay()
		j.subscribed.Store(err == nil)
	case !on && j.unsubscribe != nil:
		j.subscribed.Store(false)
		j.unsubscribe()
		j.unsubscribe = nil
	}

	if err != nil && r.ctx.Err() == nil {
		r.cfg.Logger.Warn("failed to subscribe to a topic; retrying", "topic", t.String(), "error", err)
	}
}

// validateMessage is GossipSub's validator, which it calls once for each message ID. It checks the frame, and passes
// the payload to the topic's handler unless the result is cached. It also queues an accepted message for delivery. Its
// result tells GossipSub whether to relay the message, and whether to penalize the sender.
func (r *Router) validateMessage(ctx context.Context, t Topic, from peer.ID, m *pubsub.Message) Result {
	if from == r.host.ID() {
		return Accept
	}

	r.distinctMessages.Add(1)
	now := time.Now()

	// Share interns the bytes, so that simulated nodes in one process hold one copy.
	m.Data = r.cfg.Share(m.ID, m.Data)
	payload, err := decodeFrame(m.Data)
	switch {
	case errors.Is(err, errFrameVersion):
		// It may be valid in a later version, so don't penalize the sender.
		return r.recordResult(t, from, Validation{Result: Ignore})
	case err != nil:
		return r.recordResult(t, from, Validation{Result: Reject, Why: err.Error()})
	case len(payload) > t.Kind.rule().bytesMax:
		return r.recordResult(t, from, Validation{Result: Reject, Why: ErrTooLong.Error()})
	}

	// A retransmission or a replay has a new message ID, but the same payload.
	key := payloadKeyOf(m.ID)
	if accepted, ok := r.results.get(key); ok && !r.cfg.disabled.resultCache {
		return r.handleKnownPayload(t, from, accepted)
	}

	validation := Validation{Result: Ignore}
	if validate := r.handlers[t.Kind].Validate; validate != nil {
		validation = validate(ctx, t, payload)
	}

	switch validation.Result {
	case Reject:
		r.results.put(key, false, now)
	case Accept:
		r.recordMessageOrigin(from, validation.Origin, now)

		// If the delivery queue is full, relay the message but don't cache it, so that a retransmission can still be
		// delivered.
		if validation.Delivered || r.enqueueDelivery(Message{Topic: t, Payload: payload, Received: now}) {
			r.results.put(key, true, now)
		}
	}

	// Relaying is rate limited by origin, because peers charge relayed messages to this node. Above the limit, the
	// message is still delivered here, but Ignore keeps GossipSub from relaying it.
	result := r.recordResult(t, from, validation)
	if validation.Result == Accept && !r.takeRelayToken(t.Kind, cmp.Or(validation.RelayLimit, validation.Origin), now) {
		r.metrics.dropped.WithLabelValues("relay").Inc()
		return Ignore
	}
	return result
}

// handleKnownPayload returns the result for a message whose payload was validated before. A rejected payload is
// rejected again. An accepted one is ignored, so that it is not delivered or relayed twice, and counts toward the
// sender's replay limit.
func (r *Router) handleKnownPayload(t Topic, from peer.ID, accepted bool) Result {
	if !accepted {
		return r.recordResult(t, from, Validation{Result: Reject, Why: "previously rejected"})
	}
	r.withRecord(from, func(p *peerRecord) { p.knownPayloads++ })
	r.metrics.results.WithLabelValues(t.Kind.String(), "known").Inc()
	return Ignore
}

// recordResult counts the result of a validation in the metrics and in the sender's record, and returns it.
func (r *Router) recordResult(t Topic, from peer.ID, v Validation) Result {
	verdict := [...]string{Accept: "accepted", Ignore: "ignored", Reject: "rejected"}[v.Result]
	r.metrics.results.WithLabelValues(t.Kind.String(), verdict).Inc()
	switch v.Result {
	case Accept:
		r.withRecord(from, func(p *peerRecord) { p.accepted++ })
	case Reject:
		r.recordInvalidMessage(from, t.Kind.String()+": "+v.Why)
	}
	return v.Result
}

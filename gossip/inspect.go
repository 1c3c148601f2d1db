package gossip

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	pubsub "github.com/libp2p/go-libp2p-pubsub"
	pb "github.com/libp2p/go-libp2p-pubsub/pb"
	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/time/rate"

	"github.com/bizra/bizra/p2p"
)

var (
	errMuted        = errors.New("peer is muted")
	errTooManyPeers = errors.New("too many peers to track")
)

// inspectRPC filters an incoming RPC before GossipSub processes it. It removes what the peer may not send, or sends
// above its rate limits, and records those offenses. It returns an error, which drops the whole RPC, if the peer is
// muted for earlier offenses, or if the table of peers is full.
//
// This cannot wait until validation. By then GossipSub has marked a message as seen, and would drop an honest peer's
// copy as a duplicate. A muted peer could thus suppress messages by sending them first.
func (r *Router) inspectRPC(from peer.ID, rpc *pubsub.RPC) error {
	subscriptions := rpc.Subscriptions
	err := r.applyPeerLimits(from, rpc)
	if err != nil || len(rpc.Subscriptions) < len(subscriptions) {
		r.recordDroppedSubscriptions(from, subscriptions)
	}
	return err
}

// recordDroppedSubscriptions records subscription changes as refused, so that [Router.updateTopics] makes the peer
// repeat them.
func (r *Router) recordDroppedSubscriptions(from peer.ID, subscriptions []*pb.RPC_SubOpts) {
	if len(subscriptions) > subscriptionsMax {
		return // subscriptionFilter would reject every repetition
	}

	var topics []Topic
	for _, subscription := range subscriptions {
		if topic, ok := parseTopic(r.cfg.Federation, subscription.GetTopicid()); ok {
			topics = append(topics, topic)
		}
	}
	r.inbound.recordRefused(from, topics)
}

// applyPeerLimits removes the parts of an RPC that [Router.inspectRPC] drops, or returns an error to drop all of it.
func (r *Router) applyPeerLimits(from peer.ID, rpc *pubsub.RPC) error {
	now := time.Now()
	sender := r.affiliationOf(from)
	joinsMesh := len(rpc.Subscriptions) > 0 && r.isVoterLink(sender)
	r.peers.mu.Lock()
	defer r.peers.mu.Unlock()

	p := r.touchRecord(from, now)
	switch {
	case p == nil:
		r.metrics.dropped.WithLabelValues("unknown_peer").Add(float64(len(rpc.Publish)))
		return errTooManyPeers
	case p.isMuted(now):
		r.metrics.dropped.WithLabelValues("muted").Add(float64(len(rpc.Publish)))
		return errMuted
	}

	r.inspectMessages(p, sender, rpc, now)
	r.inspectControl(p, rpc, now)

	// A voter and its read replicas join each other's meshes as soon as they subscribe.
	if joinsMesh {
		graftSubscriptions(rpc)
	}
	return nil
}

// isVoterLink reports whether this node and the peer are a voter and a read replica of one region, in either order.
func (r *Router) isVoterLink(other affiliation) bool {
	return other.Role >= p2p.ReadReplica && other.isVoter != r.affiliationOf(r.host.ID()).isVoter
}

// graftSubscriptions adds a GRAFT to an incoming RPC for each of its subscriptions, as if the peer had asked to join
// that topic's mesh. GossipSub still checks the peer's permissions and score.
//
// By itself, GossipSub adds peers only at a heartbeat, and only to a mesh that is too small, regardless of their roles.
// The mesh size is fixed at startup, so a read replica that has become a voter would not add its own read replicas.
func graftSubscriptions(rpc *pubsub.RPC) {
	if rpc.Control == nil {
		rpc.Control = &pb.ControlMessage{}
	}

	for _, subscription := range rpc.Subscriptions {
		if subscription.GetSubscribe() {
			rpc.Control.Graft = append(rpc.Control.Graft, &pb.ControlGraft{TopicID: subscription.Topicid})
		}
	}
}

// messageBucket returns the index of the sender's token bucket that a message of this kind is charged to.
func messageBucket(kind Kind, sender affiliation) int {
	// The topic Members carries heartbeats, and its regular rate lets a voter relay those of a whole region. A read
	// replica sends only its own, and at that rate could crowd out all others.
	if kind == Members && !sender.isVoter {
		return ownHeartbeatBucket
	}
	return int(kind)
}

// inspectMessages removes the messages that the sender may not publish, or that exceed its rate limit, and records each
// as an offense. The caller must hold r.peers.mu.
func (r *Router) inspectMessages(p *peerRecord, sender affiliation, rpc *pubsub.RPC, now time.Time) {
	keep := rpc.Publish[:0]
	for _, m := range rpc.Publish {
		topic, ok := parseTopic(r.cfg.Federation, m.GetTopic())
		switch {
		case !ok || !sender.maySend(topic):
			p.addOffense(offenseForbiddenTopic, 1)
			r.metrics.dropped.WithLabelValues("trespass").Inc()
		case !r.takeTokens(p, messageBucket(topic.Kind, sender), now, 1):
			p.addOffense(offenseSpam, 1)
			r.metrics.dropped.WithLabelValues("rate").Inc()
		default:
			keep = append(keep, m)
		}
	}

	clear(rpc.Publish[len(keep):])
	rpc.Publish = keep
}

// inspectControl applies the peer's rate limits to three groups of control messages: IHAVE, IWANT, and mesh or
// subscription changes. It removes a whole group if that exceeds its limit, and records the offense. The caller must
// hold r.peers.mu.
func (r *Router) inspectControl(p *peerRecord, rpc *pubsub.RPC, now time.Time) {
	changes := len(rpc.Subscriptions)
	if c := rpc.GetControl(); c != nil {
		changes += len(c.GetGraft()) + len(c.GetPrune())
		if n := countIDs(c.GetIhave()); n > 0 && !r.takeTokens(p, ihaveBucket, now, n) {
			p.addOffense(offenseIHaveFlood, float64(n))
			c.Ihave = nil
		}
		if n := countIDs(c.GetIwant()); n > 0 && !r.takeTokens(p, iwantBucket, now, n) {
			p.addOffense(offenseIWantFlood, float64(n))
			c.Iwant = nil
		}
	}

	if changes > 0 && !r.takeTokens(p, graftBucket, now, changes) {
		p.addOffense(offenseGraftFlood, float64(changes))
		rpc.Subscriptions = nil
		if c := rpc.GetControl(); c != nil {
			c.Graft = nil
			c.Prune = nil
		}
	}
}

// countIDs returns the number of message IDs in a list of IHAVE or IWANT messages, plus one for each message, so that
// empty ones are rate limited too.
func countIDs[M interface{ GetMessageIDs() []string }](list []M) (n int) {
	for _, m := range list {
		n += 1 + len(m.GetMessageIDs())
	}
	return n
}

// takeTokens takes n tokens from one of the peer's token buckets, and reports whether there were enough. The caller
// must hold r.peers.mu.
func (r *Router) takeTokens(p *peerRecord, bucket int, now time.Time, n int) bool {
	return r.cfg.disabled.rates || r.tokenBucket(p, bucket).AllowN(now, n)
}

// tokenBucket returns one of the peer's token buckets, which it creates if necessary. The caller must hold r.peers.mu.
func (r *Router) tokenBucket(p *peerRecord, bucket int) *rate.Limiter {
	if p.buckets[bucket] == nil {
		perSecond, burst := r.cfg.rateLimit(bucket)
		p.buckets[bucket] = rate.NewLimiter(rate.Limit(perSecond), burst)
	}
	return p.buckets[bucket]
}

// rateLimit returns the rate and the burst of one of a peer's token buckets. bucket is a [Kind], or a constant
// such as ihaveBucket.
func (c *Config) rateLimit(bucket int) (perSecond float64, burst int) {
	switch bucket {
	case ihaveBucket:
		return ihaveIDsPerSecond, controlBurstSeconds * ihaveIDsPerSecond
	case iwantBucket:
		return iwantIDsPerSecond, controlBurstSeconds * iwantIDsPerSecond
	case graftBucket:
		return graftsPerSecond, 4 * subscriptionsMax
	case ownHeartbeatBucket:
		return ratePerSecondMin, burstSeconds * ratePerSecondMin
	case byteBucket:
		return peerBytesPerSecond, peerBytesBurst
	case resubscribeBucket:
		return 1 / resubscribeInterval.Seconds(), resubscribeBurst
	default:
		perSecond = max(ratePerSecondMin, rateMargin*c.expectedRate(Kind(bucket))) //nolint:gosec // the first buckets are the kinds
		return perSecond, int(burstSeconds * perSecond)
	}
}

// relayLimits limits how many messages of each region this node relays. Other nodes count a relayed message against the
// node that relays it. Without these limits, a few voters of one region, each within its own rate, could make every
// honest node exceed its rate and be muted.
type relayLimits struct {
	mu      sync.Mutex
	limits  map[relayKey]*rate.Limiter
	sweepAt int // remove unused limiters when there are this many
}

type relayKey struct {
	kind   Kind
	origin string // a region or a Validation.RelayLimit; empty for messages of no region
}

const relayLimitsSweepMin = 8

// takeRelayToken reports whether this node may relay another message of a kind and an origin, usually the region that
// signed it, and if so, takes a token from their limit. Peers charge relayed messages to this node, so without the
// limit, a flood from one region could get it muted.
func (r *Router) takeRelayToken(kind Kind, origin string, now time.Time) bool {
	if r.cfg.disabled.relayLimits {
		return true
	}

	relays := &r.relays
	relays.mu.Lock()
	defer relays.mu.Unlock()

	key := relayKey{kind, origin}
	if relays.limits[key] == nil {
		if len(relays.limits) >= relays.sweepAt {
			// A limiter with a full bucket is the same as a new one.
			maps.DeleteFunc(relays.limits, func(_ relayKey, l *rate.Limiter) bool {
				return l.TokensAt(now) >= float64(l.Burst())
			})
			relays.sweepAt = max(relayLimitsSweepMin, 2*len(relays.limits))
		}

		if len(relays.limits) >= int(numKinds)*regionsSeenMax {
			return false
		}

		// Split the rate that a peer grants this node into equal shares: one for each region, one for messages of no
		// region, and one for this node's own.
		shares := r.cfg.Regions + 2
		if kind == Members || kind == Roster {
			shares = 3 // these topics belong to one region
		}

		perSecond, burst := r.cfg.rateLimit(int(kind))
		relays.limits[key] = rate.NewLimiter(rate.Limit(perSecond/float64(shares)), max(1, burst/shares))
	}

	return relays.limits[key].AllowN(now, 1)
}

// subscriptionFilter ignores subscriptions to topics that the peer may not receive.
type subscriptionFilter struct{ r *Router }

var _ pubsub.SubscriptionFilter = subscriptionFilter{}

// CanSubscribe implements [pubsub.SubscriptionFilter]. It accepts any well-formed topic of this federation.
func (f subscriptionFilter) CanSubscribe(topic string) bool {
	_, ok := parseTopic(f.r.cfg.Federation, topic)
	return ok
}

// FilterIncomingSubscriptions implements [pubsub.SubscriptionFilter]. It keeps the subscriptions that the peer is
// allowed to have.
func (f subscriptionFilter) FilterIncomingSubscriptions(
	from peer.ID, subs []*pb.RPC_SubOpts,
) ([]*pb.RPC_SubOpts, error) {
	if len(subs) > subscriptionsMax {
		return nil, pubsub.ErrTooManySubscriptions
	}

	subscriber := f.r.affiliationOf(from)
	var refused []Topic
	kept := pubsub.FilterSubscriptions(subs, func(name string) bool {
		topic, ok := parseTopic(f.r.cfg.Federation, name)
		isAllowed := ok && subscriber.maySubscribe(topic)
		if ok && !isAllowed {
			refused = append(refused, topic)
		}
		return isAllowed
	})

	// The peer may gain the permission later, and will not resend its subscription then.
	f.r.inbound.recordRefused(from, refused)

	// A new subscriber has missed the messages that this node has announced. Counting a loss triggers their
	// retransmission.
	if slices.ContainsFunc(kept, (*pb.RPC_SubOpts).GetSubscribe) {
		f.r.lossEvents.Add(1)
	}
	return kept, nil
}

// isMeshCandidate is GossipSub's peer filter. It reports whether this node may relay a topic's messages to a peer, and
// exchange message IDs with it. The peer must be allowed to subscribe. If the topic's mesh is regional, the peer must
// also be in this region, so that a message crosses each link between regions only once.
func (r *Router) isMeshCandidate(p peer.ID, name string) bool {
	topic, ok := parseTopic(r.cfg.Federation, name)
	if !ok {
		return false
	}
	a := r.affiliationOf(p)
	if !a.maySubscribe(topic) {
		return false
	}
	return r.cfg.disabled.peerFilter || !topic.Kind.rule().regionalMesh || a.IsInRegion(r.access.Region())
}

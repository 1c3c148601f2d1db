package gossip

import (
	"maps"
	"time"

	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/p2p"
)

// updateTopicsEvery is the number of samples between two calls of updateTopics.
const updateTopicsEvery = 5

// runMaintenance does the router's periodic work: it evaluates the peers' behavior, applies changed permissions,
// reopens missing streams, detects isolation from other regions, and schedules retransmissions. It returns the delay
// until its next run.
func (r *Router) runMaintenance() time.Duration {
	now := time.Now()
	r.samplePeers(now)
	r.samples++
	if r.samples%updateTopicsEvery == 0 {
		r.updateTopics()
	}

	r.retryGossipStreams()
	r.checkIsolation(now)
	r.outbox.removeExpired(now)
	r.scheduleRetransmits()
	if r.cfg.Alone {
		return aloneInterval
	}
	return sampleInterval
}

// samplePeers evaluates each peer's offenses since the last call, which may mute the peer or end its mute. It deletes
// the records of peers that have been silent for peerRecordTTL.
func (r *Router) samplePeers(now time.Time) {
	distinct := r.distinctMessages.Load()
	r.peers.mu.Lock()
	defer r.peers.mu.Unlock()

	// A peer's duplicates count as replays if they far exceed the distinct messages. Count those over the last two
	// intervals, because a duplicate may arrive later than the first copy.
	recent := distinct - r.peers.distinctBefore
	r.peers.distinctBefore = r.peers.distinctLast
	r.peers.distinctLast = distinct
	for id, p := range r.peers.records {
		changed := p.endInterval(now, float64(recent), r.metrics.offenses, r.cfg.disabled.breaker)
		if changed {
			r.logBreakerChange(id, p, now)
		}
		if now.Sub(p.lastSeen) >= peerRecordTTL && !p.isMuted(now) {
			delete(r.peers.records, id)
		}
	}
}

// logBreakerChange logs the new state of a peer's circuit breaker, and counts a mute. The caller must hold r.peers.mu.
func (r *Router) logBreakerChange(id peer.ID, p *peerRecord, now time.Time) {
	switch b := &p.offenses.breaker; b.state {
	case breakerOpen:
		r.metrics.mutes.Inc()
		r.cfg.Logger.Warn("peer muted", "peer", id, "until", b.until, "why", p.lowScoreReasons(now))
	case breakerHalfOpen:
		r.cfg.Logger.Info("peer is on probation after being muted", "peer", id)
	case breakerClosed:
		r.cfg.Logger.Info("peer completed probation", "peer", id)
	}
}

// updateTopics applies changes of permissions. It subscribes this node to exactly those topics with a handler that it
// may receive, and resets the streams of peers whose subscriptions were dropped or are no longer permitted.
func (r *Router) updateTopics() {
	self := r.affiliationOf(r.host.ID())
	for k := range numKinds {
		t := Topic{Kind: k}
		if k.rule().perRegion {
			t.Region = r.access.Region()
		}
		if r.handlers[k].Validate != nil {
			r.setSubscribed(t, self.maySubscribe(t))
		}
	}

	// A peer does not resend a refused subscription, except on a new stream.
	for _, p := range r.inbound.peersNowAllowed(func(p peer.ID, t Topic) bool {
		return r.affiliationOf(p).maySubscribe(t)
	}) {
		if r.reserveResubscription(p, time.Now()) {
			r.resetStreams(p)
		}
	}
	r.resetUnauthorizedSubscribers()
}

// reserveResubscription reports whether to reset a peer's streams now, so that it repeats its subscriptions. That must
// wait until they would be accepted, or each reset would cause the next. It also reserves the peer's record, so that
// one free place in a full table causes one reset.
func (r *Router) reserveResubscription(id peer.ID, now time.Time) bool {
	r.peers.mu.Lock()
	defer r.peers.mu.Unlock()

	p := r.touchRecord(id, now)
	if p == nil || p.isMuted(now) || r.tokenBucket(p, graftBucket).TokensAt(now) < subscriptionsMax {
		return false
	}

	// A peer could exceed its rate again on each new stream.
	return r.takeTokens(p, resubscribeBucket, now, 1)
}

// resetUnauthorizedSubscribers resets the streams of peers that are subscribed to checkpoints, digests or a
// per-region topic, although they have lost that permission. On the new streams, their subscriptions are filtered
// again.
func (r *Router) resetUnauthorizedSubscribers() {
	r.topics.mu.Lock()
	joined := maps.Clone(r.topics.joined)
	r.topics.mu.Unlock()
	for t, j := range joined {
		if t.Kind != Checkpoints && t.Kind != Digests && !t.Kind.rule().perRegion {
			continue
		}
		for _, p := range j.topic.ListPeers() {
			if !r.affiliationOf(p).maySubscribe(t) {
				r.resetStreams(p)
			}
		}
	}
}

// retryGossipStreams makes GossipSub retry connected nodes to which it has no stream. GossipSub gives up on a peer
// after four refusals, which happens when this node connects before the peer's ledger lists it.
func (r *Router) retryGossipStreams() {
	for _, p := range r.host.Network().Peers() {
		if r.outbound.streamTo(p) != nil || r.access.Role(p) < p2p.Foreign {
			continue
		}

		supported, err := r.host.Peerstore().SupportsProtocols(p, p2p.ProtocolGossip)
		if err == nil && len(supported) > 0 {
			// GossipSub opens a stream when it learns that a peer supports its protocol.
			_ = r.emitter.Emit(event.EvtPeerProtocolsUpdated{Peer: p, Added: []protocol.ID{p2p.ProtocolGossip}})
		}
	}
}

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

// runMaintenance runs every sampleInterval.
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

// samplePeers ends an interval for the breaker of each peer, and forgets the peers that have long been silent.
func (r *Router) samplePeers(now time.Time) {
	distinct := r.distinctMessages.Load()
	r.peers.mu.Lock()
	defer r.peers.mu.Unlock()

	// Include the previous interval: a duplicate may arrive later than the first copy.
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

// updateTopics applies changed rights, of this node and of its peers, to subscriptions and streams.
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

	for _, p := range r.inbound.peersNowAllowed(func(p peer.ID, t Topic) bool {
		return r.affiliationOf(p).maySubscribe(t)
	}) {
		r.resetStreams(p)
	}
	r.resetUnauthorizedSubscribers()
}

// resetUnauthorizedSubscribers resets the streams of peers that subscribe to a topic which they may no longer receive.
func (r *Router) resetUnauthorizedSubscribers() {
	r.topics.mu.Lock()
	joined := maps.Clone(r.topics.joined)
	r.topics.mu.Unlock()
	for t, j := range joined {
		if t.Kind != Checkpoints && !t.Kind.rule().perRegion {
			continue
		}
		for _, p := range j.topic.ListPeers() {
			if !r.affiliationOf(p).maySubscribe(t) {
				r.resetStreams(p)
			}
		}
	}
}

// retryGossipStreams makes GossipSub try again to open streams to connected peers. It gives up on a peer that refuses
// four times, which happens when this node connects before the peer's ledger shows it.
func (r *Router) retryGossipStreams() {
	for _, p := range r.host.Network().Peers() {
		if r.outbound.streamTo(p) != nil || r.access.Role(p) < p2p.Foreign {
			continue
		}

		supported, err := r.host.Peerstore().SupportsProtocols(p, p2p.ProtocolGossip)
		if err == nil && len(supported) > 0 {
			_ = r.emitter.Emit(event.EvtPeerProtocolsUpdated{Peer: p, Added: []protocol.ID{p2p.ProtocolGossip}})
		}
	}
}

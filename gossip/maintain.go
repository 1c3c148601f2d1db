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

// maintain runs every sampleInterval.
func (r *Router) maintain() time.Duration {
	now := time.Now()
	r.samplePeers(now)
	r.samples++
	if r.samples%updateTopicsEvery == 0 {
		r.updateTopics()
	}

	r.reconnectGossip()
	r.checkIsolation(now)
	r.outbox.expire(now)
	r.scheduleRepeats()
	if r.cfg.Alone {
		return aloneInterval
	}
	return sampleInterval
}

// samplePeers ends an interval for the breaker of each peer, and forgets the peers that have long been silent.
func (r *Router) samplePeers(now time.Time) {
	distinct := r.distinct.Load()
	r.peers.mu.Lock()
	defer r.peers.mu.Unlock()

	// Include the previous interval: a duplicate may arrive later than the first copy.
	recent := distinct - r.peers.distinctBefore
	r.peers.distinctBefore = r.peers.distinctLast
	r.peers.distinctLast = distinct
	for id, p := range r.peers.records {
		changed := p.sample(now, float64(recent), r.metrics.offenses, r.cfg.off.breaker)
		if changed {
			r.logBreaker(id, p, now)
		}
		if now.Sub(p.lastSeen) >= peerRecordTTL && !p.muted(now) {
			delete(r.peers.records, id)
		}
	}
}

func (r *Router) logBreaker(id peer.ID, p *peerRecord, now time.Time) {
	switch b := &p.faults.breaker; b.state {
	case breakerOpen:
		r.metrics.mutes.Inc()
		r.cfg.Logger.Warn("peer muted", "peer", id, "until", b.until, "why", p.why(now))
	case breakerHalfOpen:
		r.cfg.Logger.Info("peer is on probation after being muted", "peer", id)
	case breakerClosed:
		r.cfg.Logger.Info("peer completed probation", "peer", id)
	}
}

// updateTopics applies changed rights, of this node and of its peers, to subscriptions and streams.
func (r *Router) updateTopics() {
	self := r.affiliation(r.host.ID())
	for k := range kinds {
		t := Topic{Kind: k}
		if k.rule().perRegion {
			t.Region = r.access.Region()
		}
		if r.handlers[k].Validate != nil {
			r.subscribe(t, self.maySubscribe(t))
		}
	}

	for _, p := range r.streams.nowAllowed(func(p peer.ID, t Topic) bool { return r.affiliation(p).maySubscribe(t) }) {
		r.resetStreams(p)
	}
	r.resetTrespassers()
}

// resetTrespassers resets the streams of peers that subscribe to a topic which they may no longer receive.
func (r *Router) resetTrespassers() {
	r.topics.mu.Lock()
	joined := maps.Clone(r.topics.joined)
	r.topics.mu.Unlock()
	for t, j := range joined {
		if t.Kind != Checkpoints && !t.Kind.rule().perRegion {
			continue
		}
		for _, p := range j.topic.ListPeers() {
			if !r.affiliation(p).maySubscribe(t) {
				r.resetStreams(p)
			}
		}
	}
}

// reconnectGossip makes GossipSub try again to open streams to connected peers. It gives up on a peer that refuses four
// times, which happens when this node connects before the peer's ledger shows it.
func (r *Router) reconnectGossip() {
	for _, p := range r.host.Network().Peers() {
		if r.outbound.of(p) != nil || r.access.Role(p) < p2p.Foreign {
			continue
		}

		supported, err := r.host.Peerstore().SupportsProtocols(p, p2p.ProtocolGossip)
		if err == nil && len(supported) > 0 {
			_ = r.emitter.Emit(event.EvtPeerProtocolsUpdated{Peer: p, Added: []protocol.ID{p2p.ProtocolGossip}})
		}
	}
}

package gossip

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"
)

// offense is a kind of misbehavior.
type offense uint8

const (
	offenseSpam           offense = iota // messages above the rate
	offenseInvalid                       // rejected messages
	offenseReplay                        // the same message again and again
	offenseForbiddenTopic                // messages on topics that the peer may not use
	offenseIHaveFlood                    // message IDs offered above the rate
	offenseIWantFlood                    // message IDs requested above the rate
	offenseGraftFlood                    // grafts, prunes and subscription changes above the rate
	numOffenses
)

// penalty returns what one offense subtracts from the peer's score; docs/spec/network.md explains the numbers. It
// is 0 for an invalid message, because GossipSub itself penalizes those (P4).
func (o offense) penalty() float64 {
	penalties := [...]float64{
		offenseSpam:           0.1,
		offenseInvalid:        0,
		offenseReplay:         0.1,
		offenseForbiddenTopic: 1,
		offenseIHaveFlood:     0.01,
		offenseIWantFlood:     0.02,
		offenseGraftFlood:     1,
	}
	return penalties[o]
}

// breakerWeight returns how much one offense counts for the circuit breaker, where an accepted message counts 1. The
// breaker mutes a peer whose share of offenses is too high. Floods of IHAVE and IWANT are counted per message ID, and
// each weighs less.
func (o offense) breakerWeight() float64 {
	if o == offenseIHaveFlood || o == offenseIWantFlood {
		return 0.05
	}
	return 1
}

// String returns the offense's name in metrics.
func (o offense) String() string {
	return [...]string{"spam", "invalid", "replay", "trespass", "ihave_flood", "iwant_flood", "graft_flood"}[o]
}

// describe returns a phrase about a peer that has committed this offense count times, for [PeerStatus.Why].
func (o offense) describe(count float64) string {
	return fmt.Sprintf([...]string{
		offenseSpam:           "sent about %.0f messages over its rate limit",
		offenseInvalid:        "sent about %.0f invalid messages",
		offenseReplay:         "repeated about %.0f messages",
		offenseForbiddenTopic: "sent about %.0f messages on topics it is not authorized to use",
		offenseIHaveFlood:     "offered about %.0f message IDs over its rate limit",
		offenseIWantFlood:     "requested about %.0f message IDs over its rate limit",
		offenseGraftFlood:     "joined and left meshes about %.0f times over its rate limit",
	}[o], count)
}

const (
	penaltyHalfLife = 5 * time.Minute
	mutedScore      = -1000 // below every threshold
)

// A peer has one token bucket for each kind of topic, indexed by [Kind], followed by these.
const (
	ihaveBucket = int(numKinds) + iota
	iwantBucket
	graftBucket
	ownHeartbeatBucket // replaces the bucket of Members for a peer that does not vote
	byteBucket
	resubscribeBucket
	numBuckets
)

// peerRecord tracks a peer's rate limits and behavior. It is guarded by Router.peers.mu.
type peerRecord struct {
	lastSeen time.Time
	buckets  [numBuckets]*rate.Limiter // created on first use
	offenses *offenseHistory           // nil until the first offense; most peers never commit one

	// Counts since the last sample.
	accepted      float64
	duplicates    float64 // messages that another peer had sent before
	knownPayloads float64 // messages with a payload that was validated before
}

// offenseHistory holds the offenses and the circuit breaker of a peer that has committed at least one offense.
type offenseHistory struct {
	breaker       breaker
	recent        [numOffenses]float64 // since the last sample
	total         [numOffenses]float64 // decays with penaltyHalfLife
	decayedAt     time.Time            // when total was last decayed; zero before the first time
	lastRejection string               // why its last invalid message was rejected
}

// addOffense adds count offenses to the current interval, and returns the peer's offense history.
func (p *peerRecord) addOffense(o offense, count float64) *offenseHistory {
	if p.offenses == nil {
		p.offenses = &offenseHistory{breaker: newBreaker()}
	}
	p.offenses.recent[o] += count
	return p.offenses
}

func (p *peerRecord) isMuted(now time.Time) bool {
	return p.offenses != nil && p.offenses.breaker.isMuted(now)
}

func (p *peerRecord) isOnProbation() bool {
	return p.offenses != nil && p.offenses.breaker.state == breakerHalfOpen
}

// decay reduces a peer's offense totals exponentially, by the time since its last call.
func (h *offenseHistory) decay(now time.Time) {
	if !h.decayedAt.IsZero() {
		factor := math.Exp2(-now.Sub(h.decayedAt).Seconds() / penaltyHalfLife.Seconds())
		for o := range h.total {
			h.total[o] *= factor
		}
	}
	h.decayedAt = now
}

// endInterval ends a sampling interval for the peer. It turns excessive duplicates into replay offenses, adds the
// interval's offenses to the decaying totals and to counters, and advances the circuit breaker that mutes a misbehaving
// peer. distinct is the number of distinct messages that the router has recently received. It reports whether the
// breaker's state has changed.
func (p *peerRecord) endInterval(
	now time.Time, distinctMessages float64, counters *prometheus.CounterVec, breakerOff bool,
) (changed bool) {
	// An honest peer sends a message once, and once more on request. Further duplicates are replays.
	if excess := p.duplicates - (2*distinctMessages + offensesMin); excess > 0 {
		p.addOffense(offenseReplay, excess)
		p.duplicates -= excess
	}

	// A known payload is one that arrives again under a new message ID. An honest peer retransmits at a fixed rate, and
	// more than twice that are replays.
	if excess := p.knownPayloads - knownPerSecondMax*sampleInterval.Seconds(); excess > 0 {
		p.addOffense(offenseReplay, excess)
		p.knownPayloads -= excess
	}

	good := p.accepted + p.duplicates + p.knownPayloads
	p.accepted = 0
	p.duplicates = 0
	p.knownPayloads = 0
	history := p.offenses
	if history == nil {
		return false
	}

	history.decay(now)
	bad := 0.0
	for o, n := range history.recent {
		if n == 0 {
			continue
		}
		counters.WithLabelValues(offense(o).String()).Add(n)
		history.total[o] += n
		bad += n * offense(o).breakerWeight()
	}

	history.recent = [numOffenses]float64{}

	if breakerOff {
		return false
	}
	return history.breaker.endInterval(now, offenseShare(bad, good))
}

// score returns the application-specific part of the peer's GossipSub score (P5): the negated sum of its penalties, or
// mutedScore while it is muted.
func (p *peerRecord) score(now time.Time) float64 {
	switch {
	case p.offenses == nil:
		return 0
	case p.isMuted(now):
		return mutedScore
	}

	total := 0.0
	for o, n := range p.offenses.total {
		total -= n * offense(o).penalty()
	}
	return max(total, mutedScore)
}

// lowScoreReasons explains a low score for display: the state of the circuit breaker, then the peer's offenses, worst
// first.
func (p *peerRecord) lowScoreReasons(now time.Time) []string {
	history := p.offenses
	if history == nil {
		return nil
	}

	var reasons []string
	switch b := &history.breaker; {
	case b.isMuted(now):
		reasons = append(reasons, fmt.Sprintf("muted until %s: %.0f%% of its recent messages were offenses",
			b.until.UTC().Format(time.RFC3339), 100*b.tripShare))
	case b.state != breakerClosed:
		reasons = append(reasons, "on probation after being muted")
	}

	worst := make([]offense, 0, numOffenses)
	for o := range numOffenses {
		if history.total[o] >= 0.5 {
			worst = append(worst, o)
		}
	}

	slices.SortStableFunc(worst, func(a, b offense) int {
		return cmp.Compare(history.total[b]*(b.penalty()+b.breakerWeight()),
			history.total[a]*(a.penalty()+a.breakerWeight()))
	})
	for _, o := range worst {
		text := o.describe(history.total[o])
		if o == offenseInvalid && history.lastRejection != "" {
			text += "; most recent: " + history.lastRejection
		}
		reasons = append(reasons, text)
	}

	return reasons
}

// touchRecord returns the peer's record, which it creates if necessary, and marks the peer as seen. It returns nil if
// the table is full. The caller must hold r.peers.mu.
func (r *Router) touchRecord(id peer.ID, now time.Time) *peerRecord {
	if p := r.peers.records[id]; p != nil {
		p.lastSeen = now
		return p
	}
	if len(r.peers.records) >= peersMax {
		return nil
	}
	p := &peerRecord{lastSeen: now}
	r.peers.records[id] = p
	return p
}

// byteLimiter returns the limiter for the bytes that a peer sends, on whichever stream or connection. Peers without a
// record share one, because their RPCs are dropped anyway.
func (r *Router) byteLimiter(id peer.ID, now time.Time) *rate.Limiter {
	r.peers.mu.Lock()
	defer r.peers.mu.Unlock()
	if p := r.touchRecord(id, now); p != nil {
		return r.tokenBucket(p, byteBucket)
	}
	return r.peers.untrackedBytes
}

// withRecord calls f with the peer's record, if there is one. It holds r.peers.mu during the call.
func (r *Router) withRecord(id peer.ID, f func(*peerRecord)) {
	r.peers.mu.Lock()
	defer r.peers.mu.Unlock()
	if p := r.peers.records[id]; p != nil {
		f(p)
	}
}

// recordInvalidMessage records an invalid message as an offense of its sender, and keeps the reason for
// [Router.PeerStatus].
func (r *Router) recordInvalidMessage(id peer.ID, reason string) {
	r.withRecord(id, func(p *peerRecord) {
		p.addOffense(offenseInvalid, 1).lastRejection = reason[:min(len(reason), reasonBytesMax)]
	})
}

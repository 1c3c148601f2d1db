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
	spam       offense = iota // messages above the rate
	invalid                   // rejected messages
	replay                    // the same message again and again
	trespass                  // messages on topics that the peer may not use
	ihaveFlood                // message IDs offered above the rate
	iwantFlood                // message IDs requested above the rate
	graftFlood                // grafts, prunes and subscription changes above the rate
	offenses
)

// penalty is what one offense takes off the peer's score; docs/reference/protocol.md explains the numbers. GossipSub
// itself penalizes invalid messages (P4).
func (o offense) penalty() float64 {
	penalties := [...]float64{
		spam:       0.1,
		invalid:    0,
		replay:     0.1,
		trespass:   1,
		ihaveFlood: 0.01,
		iwantFlood: 0.02,
		graftFlood: 1,
	}
	return penalties[o]
}

// weight is how much one offense counts for the circuit breaker. A good message counts 1.
func (o offense) weight() float64 {
	if o == ihaveFlood || o == iwantFlood {
		return 0.05
	}
	return 1
}

// String returns the offense's name in metrics.
func (o offense) String() string {
	return [...]string{"spam", "invalid", "replay", "trespass", "ihave_flood", "iwant_flood", "graft_flood"}[o]
}

func (o offense) describe(count float64) string {
	return fmt.Sprintf([...]string{ //nolint:gosec // these are no credentials
		spam:       "sent about %.0f messages over its rate limit",
		invalid:    "sent about %.0f invalid messages",
		replay:     "repeated about %.0f messages",
		trespass:   "sent about %.0f messages on topics it is not authorized to use",
		ihaveFlood: "offered about %.0f message IDs over its rate limit",
		iwantFlood: "requested about %.0f message IDs over its rate limit",
		graftFlood: "joined and left meshes about %.0f times over its rate limit",
	}[o], count)
}

const (
	penaltyHalfLife = 5 * time.Minute
	mutedScore      = -1000 // below every threshold
)

// A peer has one rate limit for each kind of topic and one for each of these groups of control messages.
const (
	ihaveBucket = int(kinds) + iota
	iwantBucket
	graftBucket
	ownHeartbeatBucket // replaces the bucket of Members for a peer that does not vote
	bucketsCount
)

// peerRecord is what the router remembers about a peer's behavior. It is protected by the mutex of Router.peers.
type peerRecord struct {
	lastSeen time.Time
	buckets  [bucketsCount]*rate.Limiter // created on first use
	faults   *faults                     // nil until the first offense; most peers never commit one

	// Counts since the last sample.
	good       float64 // accepted messages
	duplicates float64 // messages that another peer had sent before
	known      float64 // messages with a payload that was validated before
}

type faults struct {
	breaker  breaker
	recent   [offenses]float64 // since the last sample
	total    [offenses]float64 // decays with penaltyHalfLife
	decayed  time.Time         // when total was last decayed; zero before the first time
	rejected string            // reason for the last rejection
}

func (p *peerRecord) offend(o offense, count float64) *faults {
	if p.faults == nil {
		p.faults = &faults{breaker: newBreaker()}
	}
	p.faults.recent[o] += count
	return p.faults
}

func (p *peerRecord) muted(now time.Time) bool { return p.faults != nil && p.faults.breaker.muted(now) }

func (p *peerRecord) onProbation() bool {
	return p.faults != nil && p.faults.breaker.state == breakerHalfOpen
}

func (f *faults) decay(now time.Time) {
	if !f.decayed.IsZero() {
		factor := math.Exp2(-now.Sub(f.decayed).Seconds() / penaltyHalfLife.Seconds())
		for o := range f.total {
			f.total[o] *= factor
		}
	}
	f.decayed = now
}

// sample ends an interval in which the router received the given number of distinct messages. It reports whether the
// breaker's state changed. An honest peer sends a message once, and once more if asked; further duplicates are replays.
func (p *peerRecord) sample(
	now time.Time, distinct float64, counters *prometheus.CounterVec, breakerOff bool,
) (changed bool) {
	if over := p.duplicates - (2*distinct + offensesMin); over > 0 {
		p.offend(replay, over)
		p.duplicates -= over
	}
	if over := p.known - knownPerSecondMax*sampleInterval.Seconds(); over > 0 {
		p.offend(replay, over)
		p.known -= over
	}

	good := p.good + p.duplicates + p.known
	p.good = 0
	p.duplicates = 0
	p.known = 0
	f := p.faults
	if f == nil {
		return false
	}

	f.decay(now)
	bad := 0.0
	for o, n := range f.recent {
		if n == 0 {
			continue
		}
		counters.WithLabelValues(offense(o).String()).Add(n)
		f.total[o] += n
		bad += n * offense(o).weight()
	}

	f.recent = [offenses]float64{}

	if breakerOff {
		return false
	}
	return f.breaker.step(now, offenseShare(bad, good))
}

// score is the application's part of the peer's score (P5). It is never positive.
func (p *peerRecord) score(now time.Time) float64 {
	switch {
	case p.faults == nil:
		return 0
	case p.muted(now):
		return mutedScore
	}

	total := 0.0
	for o, n := range p.faults.total {
		total -= n * offense(o).penalty()
	}
	return max(total, mutedScore)
}

// why returns the reasons for a low score, worst first.
func (p *peerRecord) why(now time.Time) []string {
	history := p.faults
	if history == nil {
		return nil
	}

	var reasons []string
	switch b := &history.breaker; {
	case b.muted(now):
		reasons = append(reasons, fmt.Sprintf("muted until %s: %.0f%% of its recent messages were offenses",
			b.until.UTC().Format(time.RFC3339), 100*b.share))
	case b.state != breakerClosed:
		reasons = append(reasons, "on probation after being muted")
	}

	worst := make([]offense, 0, offenses)
	for o := range offenses {
		if history.total[o] >= 0.5 {
			worst = append(worst, o)
		}
	}

	slices.SortStableFunc(worst, func(a, b offense) int {
		return cmp.Compare(history.total[b]*(b.penalty()+b.weight()), history.total[a]*(a.penalty()+a.weight()))
	})
	for _, o := range worst {
		text := o.describe(history.total[o])
		if o == invalid && history.rejected != "" {
			text += "; most recent: " + history.rejected
		}
		reasons = append(reasons, text)
	}

	return reasons
}

// recordFor returns the peer's record, which it creates if necessary. It returns nil if there are too many. The caller
// holds the mutex of r.peers.
func (r *Router) recordFor(id peer.ID, now time.Time) *peerRecord {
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

// withRecord calls f with the peer's record, if there is one.
func (r *Router) withRecord(id peer.ID, f func(*peerRecord)) {
	r.peers.mu.Lock()
	defer r.peers.mu.Unlock()
	if p := r.peers.records[id]; p != nil {
		f(p)
	}
}

// offend records an invalid message.
func (r *Router) offend(id peer.ID, why string) {
	r.withRecord(id, func(p *peerRecord) { p.offend(invalid, 1).rejected = why[:min(len(why), reasonBytesMax)] })
}

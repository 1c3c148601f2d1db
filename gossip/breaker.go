package gossip

import (
	"time"

	"github.com/bizra/bizra/governance/ntu"
)

// The breaker's NTU (see package governance/ntu) gives steadiness less weight than a session's, and memory more. As a
// result, two consecutive bad intervals trip the breaker, and so does every second interval. A single bad interval, or
// every third, does not.
const (
	breakerAlpha      = 0.1
	breakerBeta       = 0.3
	breakerGamma      = 0.6
	breakerTripBelief = 0.55
	breakerWindow     = 5

	offensesMin     = 3    // fewer offenses in an interval count as none
	probationBadMin = 0.33 // share of offenses in one interval that fails a probation
	strikesMax      = 16
	strikeTTL       = time.Hour // after this time without a mute, one strike is removed
)

type breakerState uint8

const (
	breakerClosed   breakerState = iota
	breakerOpen                  // muted
	breakerHalfOpen              // on probation
)

// breaker is a circuit breaker that mutes a misbehaving peer, and later readmits it on probation. Its input is the
// share of the peer's actions in each interval that were offenses. An NTU smooths these shares into a belief that the
// peer is misbehaving.
type breaker struct {
	unit             ntu.Unit
	state            breakerState
	until            time.Time // end of the mute or probation
	strikes          int       // recent mutes; each doubles the next one
	strikesChangedAt time.Time
	tripShare        float64 // of offenses in the interval that tripped the breaker
}

// newBreaker returns a closed circuit breaker for one peer. Its NTU (see package ntu) is a filter that smooths the
// share of offenses in recent intervals into a belief that the peer is misbehaving.
func newBreaker() breaker {
	u, err := ntu.New(ntu.Config{Window: breakerWindow, Alpha: breakerAlpha, Beta: breakerBeta, Gamma: breakerGamma})
	if err != nil {
		panic(err) // the configuration is constant
	}
	b := breaker{unit: u}
	for range breakerWindow { // a new peer starts with a clean record
		b.observe(0)
	}
	return b
}

// observe feeds the share of a peer's actions in one interval that were offenses to the NTU, a smoothing filter. It
// returns the filter's belief, from 0 to 1, that the peer is misbehaving.
func (b *breaker) observe(share float64) (belief float64) {
	s, err := b.unit.Observe(share)
	if err != nil {
		return 1
	}
	return s.Belief
}

// offenseShare returns the share of a peer's actions in an interval that were offenses, or 0 if there were fewer than
// offensesMin.
func offenseShare(bad, good float64) float64 {
	if bad < offensesMin {
		return 0
	}
	return bad / (bad + good)
}

// endInterval advances a peer's circuit breaker by one interval with the given share of offenses, and reports whether
// its state has changed. It opens (mutes the peer) when the belief, a smoothed share of offenses, reaches
// breakerTripBelief, or after one bad interval on probation. When the mute ends, it becomes half-open, which is the
// probation, and after a clean probation it closes.
func (b *breaker) endInterval(now time.Time, share float64) (changed bool) {
	// Strikes count recent mutes. Each doubles the next mute, and they expire one at a time.
	if b.strikes > 0 && now.Sub(b.strikesChangedAt) >= strikeTTL {
		b.strikes--
		b.strikesChangedAt = now
	}
	if b.state == breakerOpen {
		if now.Before(b.until) {
			return false
		}

		// The probation begins with a clean record.
		b.unit = newBreaker().unit
		b.state = breakerHalfOpen
		b.until = now.Add(probationDuration)
		return true
	}

	belief := b.observe(share)
	failsProbation := b.state == breakerHalfOpen && share >= probationBadMin
	switch {
	case belief >= breakerTripBelief || failsProbation:
		b.state = breakerOpen
		b.until = now.Add(min(muteMin<<b.strikes, muteMax))
		b.tripShare = share
		b.strikes = min(b.strikes+1, strikesMax)
		b.strikesChangedAt = now
		return true
	case b.state == breakerHalfOpen && !now.Before(b.until):
		b.state = breakerClosed
		return true
	}

	return false
}

func (b *breaker) isMuted(now time.Time) bool { return b.state == breakerOpen && now.Before(b.until) }

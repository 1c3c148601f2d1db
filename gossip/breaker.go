package gossip

import (
	"time"

	"github.com/bizra/bizra/governance/ntu"
)

// The weights of the breaker's NTU give steadiness less and memory more weight than a session's NTU. With them, two bad
// intervals in a row trip the breaker, and so does every second interval; a single one or every third does not.
const (
	breakerAlpha      = 0.1
	breakerBeta       = 0.3
	breakerGamma      = 0.6
	breakerTripBelief = 0.55 // belief
	breakerWindow     = 5

	offensesMin     = 3    // fewer offenses in an interval count as none
	probationBadMin = 0.33 // share of offenses in an interval that ends a probation
	strikesMax      = 16
	strikeTTL       = time.Hour // after this time without a mute, one strike is removed
)

type breakerState uint8

const (
	breakerClosed   breakerState = iota
	breakerOpen                  // muted
	breakerHalfOpen              // on probation
)

// breaker mutes a peer whose behavior becomes abnormal and readmits it on probation. Its input is the share of offenses
// in everything that the peer did in an interval; an NTU decides when they add up.
type breaker struct {
	unit             ntu.Unit
	state            breakerState
	until            time.Time // end of the mute or probation
	strikes          int       // mutes that still count; each doubles the next one
	strikesChangedAt time.Time // when strikes last changed
	tripShare        float64   // of offenses in the interval that tripped the breaker
}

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

func (b *breaker) observe(share float64) (belief float64) {
	s, err := b.unit.Observe(share)
	if err != nil {
		return 1
	}
	return s.Belief
}

// offenseShare returns the share of offenses in everything that a peer did in an interval.
func offenseShare(bad, good float64) float64 {
	if bad < offensesMin {
		return 0
	}
	return bad / (bad + good)
}

// endInterval adds an interval and reports whether the breaker's state changed.
func (b *breaker) endInterval(now time.Time, share float64) (changed bool) {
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

package reputation_test

import (
	"math"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/governance/ntu"
	"github.com/bizra/bizra/governance/reputation"
)

const start = 1000 // a minute

var breaker = reputation.Breaker{OpenBelow: 0.5, CloseAt: 0.6}

// afterBurst returns the history after violations in one minute.
func afterBurst(violations int) *reputation.History {
	history := reputation.Clean()
	for range violations {
		history.Penalize(start, breaker)
	}
	return &history
}

func TestHistory_StartsAndRecoversToClean(t *testing.T) {
	clean := afterBurst(0).At(start, breaker)
	if math.Abs(clean.Reputation-0.83) > 0.005 || clean.Open {
		t.Errorf("a new agent has %+v, want 0.83 and a closed breaker", clean)
	}
	if got := afterBurst(1000).At(start+1+reputation.RestoreMinutes, breaker); got != clean {
		t.Errorf("after %d quiet minutes an attacker has %+v, want %+v", reputation.RestoreMinutes, got, clean)
	}
}

func TestBreaker_OpensAfterRepeatedViolations(t *testing.T) {
	const never = 1000

	// Spaced violations can need fewer than a burst, because a mixed window lowers the belief too.
	for minutesApart, want := range map[int64]int64{0: 29, 1: 29, 3: 23, 4: never, 10: never} {
		history := reputation.Clean()
		violations := int64(0)
		for ; !history.Open && violations < never; violations++ {
			history.Penalize(start+violations*minutesApart, breaker)
		}

		if violations != want {
			t.Errorf("violations %d minutes apart open the breaker after %d, want %d", minutesApart, violations, want)
		}
	}
}

func TestBreaker_ClosesAfterQuietMinutes(t *testing.T) {
	const closes = start + 18
	history := afterBurst(100)
	for minute := int64(start); minute < closes; minute++ {
		if got := history.At(minute, breaker); !got.Open || got.Closes != closes {
			t.Fatalf("at minute %d the status is %+v, want it open until %d", minute, got, closes)
		}
	}

	if got := history.At(closes, breaker); got.Open {
		t.Errorf("at minute %d the status is %+v, want it closed", closes, got)
	}
	if got := history.At(start, reputation.Breaker{CloseAt: 0.6}); got.Open {
		t.Errorf("a disabled breaker has the status %+v, want it closed", got)
	}
}

func TestHistory_SaturatesAtBurstMax(t *testing.T) {
	burst := afterBurst(reputation.BurstMax).At(start, breaker)
	flood := afterBurst(10_000).At(start, breaker)
	if !burst.Open || flood.Closes-burst.Closes > 2 {
		t.Errorf("a burst gives %+v and a flood %+v, want them to close within two minutes", burst, flood)
	}
}

// eagerHistory is a reference implementation that is updated every minute, instead of only at violations.
type eagerHistory struct {
	unit       ntu.Unit
	reputation float64
	open       bool
}

func (h *eagerHistory) observe(value float64) {
	state, _ := h.unit.Observe(value)
	h.reputation = 0.95*h.reputation + 0.05*state.Belief
	h.open = h.reputation < breaker.OpenBelow || (h.open && h.reputation < breaker.CloseAt)
}

func TestHistory_MatchesEagerUpdates(t *testing.T) {
	bursts := rapid.SliceOfN(rapid.SampledFrom([]int{0, 0, 0, 0, 0, 0, 1, 2, 30}), 60, 60)
	rapid.Check(t, func(t *rapid.T) {
		history := reputation.Clean()
		want := eagerHistory{unit: history.Unit, reputation: history.Reputation}

		for i, violations := range bursts.Draw(t, "violations per minute") {
			minute := start + int64(i)
			for range violations {
				history.Penalize(minute, breaker)
				want.observe(0)
			}

			got := history.At(minute, breaker)
			if math.Abs(got.Reputation-want.reputation) > 1e-9 || got.Open != want.open {
				t.Fatalf("minute %d: %+v, want %v and open: %t", i, got, want.reputation, want.open)
			}
			if violations == 0 {
				want.observe(1)
			}
		}
	})
}

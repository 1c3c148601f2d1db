package market_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/test/kit/check"
)

// holderCount is the number of holders in a market under attack.
const holderCount = 100_000

// marketWithHonestHolders returns a market whose holders have one CPU each, at prices of 5 to 15 credits.
func marketWithHonestHolders(t testing.TB, honest int) *market.Market {
	t.Helper()
	const seed = 7
	t.Logf("seed %d, %d honest holders", seed, honest)
	r := rand.New(rand.NewPCG(seed, 0))
	rules := abundantRules()
	for i := range market.ResourceCount {
		rules.Capacity[i] = 2 * holderCount
	}

	m := mustBootstrap(t, rules)
	for i := range honest {
		mustGrant(t, m, start, honestName(i), 100)
		mustApply(t, m, start, actorFor(honestName(i)), market.Issue{Quantity: 1, Price: 5*credit + r.Int64N(10*credit)})
	}
	return m
}

func honestName(i int) string { return fmt.Sprintf("honest %06d", i) }

func toCredits(micro int64) float64 { return float64(micro) / credit }

// TestAttack_Hoarding lets an owner with more credits than all others together take every free unit.
func TestAttack_Hoarding(t *testing.T) {
	check.E2E(t)

	m := marketWithHonestHolders(t, holderCount)
	mustGrant(t, m, start, "hoarder", 100_000_000)
	hoard := mustApply(t, m, start, actorFor("hoarder"), market.Issue{Quantity: holderCount, Price: 1_000_000 * credit})

	// It cannot buy a holder out, and each of them can recall its second unit.
	_, err := m.Apply(start, actorFor("hoarder"), outbid(0, 1))
	wantRejection(t, err, market.ReasonFloor)
	for i := range holderCount - 2 {
		mustApply(t, m, start, actorFor(honestName(i)), market.Buy{License: hoard.License, Quantity: 1, Limit: credit, Price: credit})
	}

	if got := mustSettleEpoch(t, m, start+hour).Gini; got > 100 {
		t.Errorf("the Gini coefficient is %v after all recalls, want about 0", got.Float64())
	}
}

// TestAttack_Sybil gives one owner many identities, each of which holds one unit at the minimum price.
func TestAttack_Sybil(t *testing.T) {
	check.E2E(t)

	const names = 20_000
	m := marketWithHonestHolders(t, holderCount-names)
	for i := range names {
		owner := fmt.Sprintf("split %d", i)
		mustGrant(t, m, start, owner, 10)
		mustApply(t, m, start, actorFor(owner), market.Issue{Quantity: 1, Price: credit})
	}

	had := balanceOf(t, m, "split 0")
	s := mustSettleEpoch(t, m, start+hour)
	tax := had + s.Each - balanceOf(t, m, "split 0")
	t.Logf("a name pays %.4f credits of tax an hour and receives %.4f", toCredits(tax), toCredits(s.Each))
	if s.Each <= tax {
		t.Errorf("the epoch settled %+v, want the gain that the documentation warns of", s)
	}
}

// BenchmarkReassess applies a step in a market with 100,000 holders.
func BenchmarkReassess(b *testing.B) {
	m := marketWithHonestHolders(b, holderCount)
	b.ReportAllocs()
	i := int64(0)
	for b.Loop() {
		owner := i * 7919 % holderCount
		price := 8*credit + i%(4*credit)
		if _, err := m.Apply(start, actorFor(honestName(int(owner))), market.Reassess{License: owner, Price: price}); err != nil {
			b.Fatal(err)
		}
		i++
	}
}

// BenchmarkEpoch settles an epoch with 100,000 holders.
func BenchmarkEpoch(b *testing.B) {
	m := marketWithHonestHolders(b, holderCount)
	now := int64(start)
	b.ReportAllocs()
	for b.Loop() {
		now += hour
		if _, err := m.SettleEpoch(now); err != nil {
			b.Fatal(err)
		}
		if m.Head().Holders == 0 {
			m = marketWithHonestHolders(b, holderCount)
			now = start
		}
	}
}

package market_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/test/kit/check"
)

// crowd is the number of holders in a market under attack.
const crowd = 100_000

// town returns a market with honest holders that have one cpu each, at prices of 5 to 15 credits.
func town(t testing.TB, honest int) *market.Market {
	t.Helper()
	const seed = 7
	t.Logf("seed %d, %d honest holders", seed, honest)
	r := rand.New(rand.NewPCG(seed, 0))
	rules := plenty()
	for i := range market.ResourceCount {
		rules.Capacity[i] = 2 * crowd
	}

	m := bootstrap(t, rules)
	for i := range honest {
		grant(t, m, start, honestName(i), 100)
		must(t, m, start, by(honestName(i)), market.Issue{Quantity: 1, Price: 5*credit + r.Int64N(10*credit)})
	}
	return m
}

func honestName(i int) string { return fmt.Sprintf("honest %06d", i) }

// tries applies an action that may be refused, and reports whether it was accepted.
func tries(t testing.TB, m *market.Market, now int64, actor market.Actor, action market.Action) bool {
	t.Helper()
	_, err := m.Apply(now, actor, action)
	var refusal *market.RefusedError
	if err != nil && !errors.As(err, &refusal) {
		t.Fatalf("Apply(%+v) returned %v, want success or a refusal", action, err)
	}
	return err == nil
}

func credits(micro int64) float64 { return float64(micro) / credit }

// TestAttackHoarder lets an owner with more credits than all others together take as many units as the gate allows.
func TestAttackHoarder(t *testing.T) {
	check.E2E(t)

	m := town(t, crowd)
	grant(t, m, start, "hoarder", 100_000_000)
	var hoard int64
	for units := int64(market.QuantityMax); units > 0; units /= 2 {
		if tries(t, m, start, by("hoarder"), market.Issue{Quantity: units, Price: credit}) {
			hoard += units
		}
	}

	got := m.Inequality(market.CPU)
	t.Logf("holds %d of %d units; Gini %.3f, of holdings %.3f", hoard, 2*crowd, got.Gate.Float64(), got.Holdings.Float64())
	if got.Gate.Exceeds(market.GiniLimitPercent) || got.Gate.Millionths() < 349_990 {
		t.Errorf("the hoarder stopped at a Gini of %v", got.Gate.Float64())
	}

	// Anybody can take a part of the hoard at its low price.
	must(t, m, start, by(honestName(0)), market.Buy{License: crowd, Quantity: 1000, Limit: credit, Price: credit})
	epoch(t, m, start+hour)
}

// TestAttackSplitter lets one owner with many names hold one unit at the lowest price with each of them.
func TestAttackSplitter(t *testing.T) {
	check.E2E(t)

	const names = 20_000
	m := town(t, crowd-names)
	for i := range names {
		owner := fmt.Sprintf("split %d", i)
		grant(t, m, start, owner, 10)
		must(t, m, start, by(owner), market.Issue{Quantity: 1, Price: credit})
	}

	had := balance(t, m, "split 0")
	s := epoch(t, m, start+hour)
	tax := had + s.Each - balance(t, m, "split 0")
	t.Logf("a name pays %.4f credits of tax an hour and receives %.4f", credits(tax), credits(s.Each))
	if s.Freed != 0 || s.Each <= tax {
		t.Errorf("the epoch settled %+v, want no unit freed, and the gain that the documentation warns of", s)
	}
}

// BenchmarkReassess applies a step in a market with 100,000 holders.
func BenchmarkReassess(b *testing.B) {
	m := town(b, crowd)
	b.ReportAllocs()
	i := int64(0)
	for b.Loop() {
		owner := i * 7919 % crowd
		price := 8*credit + i%(4*credit)
		if _, err := m.Apply(start, by(honestName(int(owner))), market.Reassess{License: owner, Price: price}); err != nil {
			b.Fatal(err)
		}
		i++
	}
}

// BenchmarkEpoch settles an epoch with 100,000 holders.
func BenchmarkEpoch(b *testing.B) {
	m := town(b, crowd)
	now := int64(start)
	b.ReportAllocs()
	for b.Loop() {
		now += hour
		if _, err := m.Epoch(now); err != nil {
			b.Fatal(err)
		}
		if m.Head().Holders == 0 {
			m = town(b, crowd)
			now = start
		}
	}
}

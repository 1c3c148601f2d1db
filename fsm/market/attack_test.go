package market_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/bizra/bizra/fsm/market"
	"github.com/bizra/bizra/test/kit/check"
)

// crowd is the number of holders in a market under attack.
const crowd = 100_000

// town returns a market with honest holders that have one license each, at prices of 5 to 15 credits.
func town(t testing.TB, honest int) *market.Market {
	t.Helper()
	const seed = 7
	t.Logf("seed %d, %d honest holders", seed, honest)
	r := rand.New(rand.NewPCG(seed, 0))
	rules := plenty()
	for i := range market.ResourceCount {
		rules.Capacity[i] = market.CapacityMax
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

func value(t testing.TB, m *market.Market, owner string) int64 {
	t.Helper()
	h, _, err := m.Holder(owner)
	if err != nil {
		t.Fatal(err)
	}
	return h.Value
}

func credits(micro int64) float64 { return float64(micro) / credit }

// TestAttackHoarder lets an owner with more credits than all others together buy and declare as much as the gate
// allows.
func TestAttackHoarder(t *testing.T) {
	check.E2E(t)

	m := town(t, crowd)
	grant(t, m, start, "hoarder", 100_000_000)
	bought := 0
	for i := int64(0); i < crowd && bought < market.LicensesMax; i++ {
		if tries(t, m, start, by("hoarder"), market.Buy{License: i, Limit: market.ValueMax, Price: 20 * credit}) {
			bought++
		}
	}

	h, _, err := m.Holder("hoarder")
	if err != nil {
		t.Fatal(err)
	}

	// Find the highest value that the gate allows for one license.
	low, high := int64(credit), int64(market.ValueMax)
	for low < high {
		if middle := low + (high-low+1)/2; tries(t, m, start, by("hoarder"), market.Reassess{License: h.Licenses[0], Price: middle}) {
			low = middle
		} else {
			high = middle - 1
		}
	}

	must(t, m, start, by("hoarder"), market.Reassess{License: h.Licenses[0], Price: low})
	g := m.Gini()
	before := value(t, m, "hoarder")
	had := balance(t, m, "hoarder")
	t.Logf("bought %d licenses; declares %.0f credits, %.1f %% of all, at a Gini of %v",
		bought, credits(before), 100*float64(before)/float64(g.Total()), g.Float64())
	if bought == 0 || g.Exceeds(market.GiniLimitPercent) || g.Millionths() < 349_990 {
		t.Errorf("the hoarder stopped at a Gini of %v", g.Float64())
	}

	s := epoch(t, m, start+hour)
	t.Logf("an hour of it costs %.0f credits of tax, of which each holder receives %.2f",
		credits(had-balance(t, m, "hoarder")+s.Each), credits(s.Each))

	// The owners that it bought out return as newcomers. They are admitted, and the next epoch corrects the
	// coefficient.
	for i := range bought * 10 {
		least, _ := m.Admission()
		owner := fmt.Sprintf("newcomer %d", i)
		grant(t, m, start+hour, owner, 100)
		must(t, m, start+hour, by(owner), market.Issue{Quantity: 1, Price: least})
	}

	if !m.Gini().Exceeds(market.GiniLimitPercent) {
		t.Errorf("newcomers left the Gini at %v", m.Gini().Float64())
	}

	s = epoch(t, m, start+2*hour)
	t.Logf("after %d newcomers the epoch lowers it to %.0f credits", bought*10, credits(value(t, m, "hoarder")))
	if s.Lowered != 1 || value(t, m, "hoarder") >= before {
		t.Errorf("the epoch settled %+v, want only the hoarder lowered, to below %d", s, before)
	}
}

// TestAttackSplitter lets one owner with many names declare the minimum with each of them, in order to force the others
// down.
func TestAttackSplitter(t *testing.T) {
	check.E2E(t)

	for _, names := range []int{5_000, 20_000, 40_000} {
		t.Run(fmt.Sprint(names), func(t *testing.T) {
			m := town(t, crowd-names)
			gini := m.Gini()
			for i := range names {
				owner := fmt.Sprintf("split %d", i)
				grant(t, m, start, owner, 10)
				least, _ := m.Admission()
				must(t, m, start, by(owner), market.Issue{Quantity: 1, Price: least})
			}

			drifted := m.Gini()
			s := epoch(t, m, start+hour)
			tax := 10*credit - credit - balance(t, m, "split 0") + s.Each
			t.Logf("%d names of %d raise the Gini from %.3f to %.3f; the epoch lowers %d holders to %.2f credits, where the mean was %.2f", names, crowd,
				gini.Float64(), drifted.Float64(), s.Lowered, credits(s.Cap), credits(gini.Mean()))
			t.Logf("a name pays %.4f credits of tax an hour and receives %.4f", credits(tax), credits(s.Each))
			if lowered := drifted.Exceeds(market.GiniLimitPercent); lowered != (s.Lowered > 0) || drifted.Compare(gini) <= 0 {
				t.Errorf("a Gini of %v and %+v", drifted.Float64(), s)
			}
			if s.Cap != 0 && s.Cap < gini.Mean() {
				t.Errorf("the honest are forced below their mean, to %d", s.Cap)
			}
		})
	}
}

// TestAttackReassess lets many owners raise their prices in small steps before each epoch, so that others fall below a
// quarter of the mean. After the epoch, they lower them again.
func TestAttackReassess(t *testing.T) {
	const gamers, honest = 1_200, 800
	m := town(t, honest)
	for i := range gamers {
		owner := gamerName(i)
		grant(t, m, start, owner, 100)
		must(t, m, start, by(owner), market.Issue{Quantity: 1, Price: 10 * credit})
	}

	declare := func(now, price int64) (admitted int) {
		for i := range gamers {
			if tries(t, m, now, by(gamerName(i)), market.Reassess{License: honest + int64(i), Price: price}) {
				admitted++
			}
		}
		return admitted
	}

	var lifted, paid, received int64
	for round := range int64(3) {
		before := start + (round+1)*hour - 1
		raised, had := 0, balance(t, m, honestName(0))
		for price := int64(12 * credit); price <= 70*credit; price += price / 5 {
			raised += declare(before, price)
		}

		high := m.Gini()
		s := epoch(t, m, before+1)
		paid += had + s.Each - balance(t, m, honestName(0))
		received += s.Each
		t.Logf("round %d: %d raises take the mean to %.1f and the Gini to %.3f; the epoch lifts %d holders to %.2f credits and lowers %d to %.2f", round, raised,
			credits(high.Mean()), high.Float64(), s.Lifted, credits(s.Floor), s.Lowered, credits(s.Cap))
		lifted += s.Lifted
		if fell := declare(before+1, 11*credit) + declare(before+1, 10*credit); raised == 0 || fell == 0 {
			t.Errorf("round %d: %d raised, %d fell", round, raised, fell)
		}
	}

	if lifted == 0 {
		t.Error("nobody was lifted: the game came to nothing")
	}

	t.Logf("in three hours an honest holder that sat still paid %.2f credits of tax and received %.2f",
		credits(paid), credits(received))
	if paid > received+received/2 {
		t.Errorf("an honest holder paid %d and received %d", paid, received)
	}

	// An owner may lower a value to which it was raised.
	must(t, m, start+3*hour, by(honestName(0)), market.Reassess{License: 0, Price: 8 * credit})
}

func gamerName(i int) string { return fmt.Sprintf("gamer %d", i) }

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
		if m.Gini().Holders() == 0 {
			m = town(b, crowd)
			now = start
		}
	}
}

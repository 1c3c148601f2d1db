package market_test

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/governance/market"
)

// testMarket is a market together with its store and a log time.
type testMarket struct {
	*market.Market
	store market.Store
	now   int64
}

func newTestMarket(t fataler, rules market.Rules) *testMarket {
	store := market.NewInMemory()
	m, err := market.Bootstrap(store, rules, start)
	if err != nil {
		t.Fatalf("bootstrap: %v", err)
	}
	return &testMarket{Market: m, store: store, now: start}
}

type fataler interface{ Fatalf(string, ...any) }

func (tm *testMarket) holders(t fataler) []market.Holder {
	var all []market.Holder
	if err := tm.store.Holders(func(h market.Holder) error { all = append(all, h); return nil }); err != nil {
		t.Fatalf("holders: %v", err)
	}
	return all
}

// dump returns all records as text.
func (tm *testMarket) dump(t fataler) string {
	out := fmt.Sprintf("%+v\n", tm.Head())
	for _, h := range tm.holders(t) {
		out += fmt.Sprintf("%+v\n", h)
		for _, n := range h.Licenses {
			l, _, err := tm.License(n)
			if err != nil {
				t.Fatalf("license: %v", err)
			}
			out += fmt.Sprintf("  %+v\n", l)
		}
	}

	return out
}

// clone opens a second market on a copy of tm's records.
func (tm *testMarket) clone(t fataler) *testMarket {
	store := market.NewInMemory()
	var failed error
	keep := func(err error) { failed = errors.Join(failed, err) }
	keep(store.PutHead(tm.Head()))
	for _, h := range tm.holders(t) {
		keep(store.PutHolder(h))
		for _, n := range h.Licenses {
			l, _, err := tm.License(n)
			keep(errors.Join(err, store.PutLicense(l)))
		}
	}

	m, err := market.Open(store, tm.Rules())
	keep(err)
	if failed != nil {
		t.Fatalf("copy: %v", failed)
	}
	return &testMarket{Market: m, store: store, now: tm.now}
}

func (tm *testMarket) mustAudit(t fataler) {
	if err := tm.Audit(); err != nil {
		t.Fatalf("audit the market: %v", err)
	}
}

// referenceGate is a naive second implementation of the Gini gate. Given each holder's units before and after a step,
// it returns the rejection reason, or "". An emptied seller has 0 units.
func referenceGate(capacity int64, before, after map[string]int64, acquirer string) market.Reason {
	differences := func(held map[string]int64) (sum, owners int64) {
		for _, x := range held {
			sum += x // from the newcomer
			for _, y := range held {
				sum += max(0, x-y)
			}
		}
		return sum, int64(len(held)) + 1
	}

	was, ownersBefore := differences(before)
	is, owners := differences(after)
	rises := is*ownersBefore > was*owners
	if rises && 100*is > 35*owners*capacity && after[acquirer]*owners > capacity && after[acquirer] > 1 {
		return market.ReasonGini
	}
	return ""
}

// unitsByOwner returns each holder's units of a resource.
func (tm *testMarket) unitsByOwner(t fataler, resource market.Resource) map[string]int64 {
	held := map[string]int64{}
	for _, h := range tm.holders(t) {
		if h.Units[resource] > 0 {
			held[h.Owner] = h.Units[resource]
		}
	}
	return held
}

// predictGate returns the verdict of [referenceGate] on an action. sure is false if settling the affected accounts
// could remove licenses first, or if the action is invalid anyway.
func (tm *testMarket) predictGate(t fataler, owner string, action market.Action) (reason market.Reason, sure bool) {
	var resource market.Resource
	var after map[string]int64
	touched := []string{owner}
	switch a := action.(type) {
	case market.Issue:
		resource = a.Resource
		after = tm.unitsByOwner(t, resource)
		after[owner] += a.Quantity
	case market.Buy:
		l, found, _ := tm.License(a.License)
		if !found || l.Owner == owner {
			return "", false
		}
		resource = l.Resource
		after = tm.unitsByOwner(t, resource)
		after[owner] += cmp.Or(a.Quantity, l.Quantity)
		after[l.Owner] -= cmp.Or(a.Quantity, l.Quantity)
		touched = append(touched, l.Owner)
	default:
		return "", true
	}

	for _, o := range touched {
		h, _, _ := tm.Holder(o)
		if h.Balance < h.Value/10 {
			return "", false
		}
		for _, n := range h.Licenses {
			if l, _, _ := tm.License(n); l.LapsesMillis() <= tm.now {
				return "", false
			}
		}
	}

	return referenceGate(tm.Rules().Capacity[resource], tm.unitsByOwner(t, resource), after, owner), true
}

// randomAction returns a random action for owner. If only a holder may take it, the license is usually the owner's.
func randomAction(r *rand.Rand, tm *testMarket, owner string) market.Action {
	price := pick(r, 2*credit, 8*credit, 2*credit, 8*credit, 24*credit, credit, credit-1, 200*credit, market.ValueMax, market.ValueMax+1, credit+r.Int64N(40*credit), credit+r.Int64N(9*credit))
	anyLicense := r.Int64N(tm.Head().Next + 1)
	ownLicense := anyLicense
	if h, _, _ := tm.Holder(owner); len(h.Licenses) > 0 && r.IntN(8) > 0 {
		ownLicense = h.Licenses[r.IntN(len(h.Licenses))]
	}

	resource := market.Resource(r.IntN(2))
	to, amount := randomOwner(r), r.Int64N(50*credit)
	return pick[market.Action](r,
		market.Issue{Resource: resource, Quantity: r.Int64N(20) + 1, Price: price}, market.Issue{Resource: market.GPU, Quantity: 1, Price: price},
		market.Reassess{License: ownLicense, Price: price}, market.Reassess{License: ownLicense, Price: price}, market.Reassess{License: ownLicense, Price: price},
		market.Buy{License: anyLicense, Limit: price, Price: price}, market.Buy{License: anyLicense, Quantity: r.Int64N(4), Limit: market.ValueMax, Price: price}, market.Release{License: ownLicense},
		market.Pay{To: to, Amount: amount}, market.Grant{To: to, Amount: amount},
	)
}

func pick[T any](r *rand.Rand, of ...T) T { return of[r.IntN(len(of))] }

func randomOwner(r *rand.Rand) string { return fmt.Sprintf("owner %d", r.IntN(12)) }

// eventCounts counts the events that a test exercised, so that a test that exercised nothing fails.
type eventCounts map[string]int

func (c eventCounts) requireSeen(t *testing.T, names ...string) {
	t.Helper()
	for _, n := range names {
		if c[n] == 0 {
			t.Errorf("it never came to %q: %v", n, c)
		}
	}
}

// After each random step, the records are consistent, credits are conserved, a rejected step has changed nothing, and
// the gate agrees with referenceGate. After each epoch, the coefficient is within its limit. A newcomer can always
// enter.
func TestMarket_KeepsInvariantsUnderRandomSteps(t *testing.T) {
	seen := eventCounts{}
	rapid.Check(t, func(t *rapid.T) {
		r := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
		rules := abundantRules()
		rules.Supply = pick[int64](r, 2_000, 20_000, 200_000) * credit
		rules.Capacity[market.CPU] = r.Int64N(40)
		tm := newTestMarket(t, rules)
		for i := range 12 {
			tm.applyAndCheck(t, seen, market.Actor{}, market.Grant{To: fmt.Sprintf("owner %d", i), Amount: rules.Supply / 24})
		}

		for range rapid.IntRange(1, 200).Draw(t, "steps") {
			tm.now += pick[int64](r, 0, 1, 1000, hour/7, hour/7, hour/7, hour/7, hour/7, hour/2, hour/2, hour, pick[int64](r, hour, 3*hour, 26*hour))
			if tm.IsEpochDue(tm.now) {
				tm.settleAndCheck(t, seen)
			}
			owner := randomOwner(r)
			tm.applyAndCheck(t, seen, actorFor(owner), randomAction(r, tm, owner))
			if r.IntN(10) == 0 {
				tm.clone(t).checkNewcomerCanEnter(t, seen)
			}
		}

		if again := tm.clone(t); again.HighestInequality() != tm.HighestInequality() || again.dump(t) != tm.dump(t) {
			t.Fatalf("opened again, the market is another")
		}
	})

	t.Log(seen)
	seen.requireSeen(t, "market.Issue", "market.Reassess", "market.Buy", "market.Release", "market.Pay", "market.Grant", "epoch", "lapsed", "revoked",
		"freed", "paid out", "newcomer issued", "newcomer bought", "predicted", string(market.ReasonGini))
}

// applyAndCheck applies an action and audits the market. It checks that a rejection changes nothing, and that the gate
// agrees with [referenceGate].
func (tm *testMarket) applyAndCheck(t fataler, seen eventCounts, actor market.Actor, action market.Action) {
	before := tm.dump(t)
	gini := tm.HighestInequality()
	predicted, sure := tm.predictGate(t, actor.Owner, action)
	o, err := tm.Apply(tm.now, actor, action)
	tm.mustAudit(t)
	var refusal *market.RefusedError
	switch {
	case err == nil:
		seen[fmt.Sprintf("%T", action)]++
		seen["lapsed"] += len(o.Lapsed)
		seen["revoked"] += len(o.Revoked)
		if sure && predicted != "" {
			t.Fatalf("%+v by %q was let in, by the rule it is %s", action, actor.Owner, predicted)
		}
	case !errors.As(err, &refusal):
		t.Fatalf("Apply(%+v) returned %v, want success or a refusal", action, err)
	case tm.dump(t) != before || tm.HighestInequality() != gini:
		t.Fatalf("%+v was refused (%v) and has changed something", action, err)
	case refusal.Reason == market.ReasonGini:
		seen[string(refusal.Reason)]++
		if sure {
			seen["predicted"]++
			if predicted != refusal.Reason {
				t.Fatalf("%+v by %q was refused for %s, by the rule it is %q",
					action, actor.Owner, refusal.Reason, predicted)
			}
		}
	}
}

// settleAndCheck settles an epoch, audits the market, and checks both Gini limits.
func (tm *testMarket) settleAndCheck(t fataler, seen eventCounts) {
	licensed := tm.Head().Issued
	s, err := tm.SettleEpoch(tm.now)
	if err != nil {
		t.Fatalf("epoch: %v", err)
	}

	tm.mustAudit(t)
	if g := tm.HighestInequality().Gate; g.Exceeds(market.GiniLimitPercent) {
		t.Fatalf("after an epoch the Gini is %v: %+v", g.Float64(), s)
	}

	for resource := range market.ResourceCount {
		g := tm.Inequality(resource).Holdings
		if s.Lapsed+s.Revoked > 0 {
			licensed[resource] = g.Total() // at least these were still licensed
		}
		if market.IsScarce(licensed[resource], tm.Rules().Capacity[resource]) && g.Exceeds(market.GiniLimitPercent) {
			t.Fatalf("after an epoch, %v is scarce and the Gini of holdings is %v", resource, g.Float64())
		}
	}

	seen["epoch"]++
	seen["lapsed"] += int(s.Lapsed)
	seen["revoked"] += int(s.Revoked)
	seen["freed"] += int(s.Freed)
	seen["paid out"] += int(min(s.PaidOut, 1))
}

// checkNewcomerCanEnter checks, on clones of the market, that a new owner can acquire a free unit, and buy one unit of
// each license.
func (tm *testMarket) checkNewcomerCanEnter(t fataler, seen eventCounts) {
	if tm.Head().Treasury < 1000*credit {
		return
	}

	enter := func(action market.Action) {
		other := tm.clone(t)
		_, granted := other.Apply(tm.now, market.Actor{}, market.Grant{To: "newcomer", Amount: 1000 * credit})
		_, entered := other.Apply(tm.now, actorFor("newcomer"), action)
		if err := errors.Join(granted, entered); err != nil {
			t.Fatalf("%+v by a newcomer: %v", action, err)
		}
		other.mustAudit(t)
	}

	if tm.Head().Issued[market.CPU] < tm.Rules().Capacity[market.CPU] {
		enter(market.Issue{Quantity: 1, Price: credit})
		seen["newcomer issued"]++
	}

	for _, h := range tm.holders(t) {
		if h.Balance < h.Value/10 {
			continue // it may be about to lose its licenses
		}

		for _, n := range h.Licenses {
			if l, _, _ := tm.License(n); l.LapsesMillis() > tm.now && l.Price <= 1000*credit {
				enter(market.Buy{License: n, Quantity: 1, Limit: l.Price, Price: credit})
				seen["newcomer bought"]++
			}
		}
	}
}

// FuzzSteps decodes each step from six bytes. It checks that nothing panics, and that the records and the limit hold.
func FuzzSteps(f *testing.F) {
	f.Add([]byte{5, 0, 1, 200, 0, 0, 0, 0, 0, 10, 0, 0})
	f.Add(slices.Repeat([]byte{5, 1, 1, 90, 0, 0, 0, 1, 0, 10, 0, 3, 2, 0, 0, 255, 255, 9}, 8))
	f.Fuzz(func(t *testing.T, steps []byte) {
		tm := newTestMarket(t, rulesWithGPUs(64))
		for ; len(steps) >= 6 && tm.Head().Next < 200; steps = steps[6:] {
			owner, other := fmt.Sprint(steps[1]%16), fmt.Sprint(steps[2]%16)
			amount := int64(steps[3])<<8 | int64(steps[4])
			if steps[4]&1 == 1 {
				amount *= credit / 16
			}

			license := int64(steps[2])
			tm.now += int64(steps[5]) * int64(steps[5]) * 2000
			if tm.IsEpochDue(tm.now) {
				tm.settleAndCheck(t, eventCounts{})
			}

			action := [...]market.Action{
				market.Issue{Resource: market.Resource(steps[2] % 8), Quantity: int64(steps[2]), Price: amount},
				market.Reassess{License: license, Price: amount},
				market.Buy{License: license, Quantity: int64(steps[1] / 16), Limit: market.ValueMax, Price: amount},
				market.Release{License: license},
				market.Pay{To: other, Amount: amount},
				market.Grant{To: other, Amount: amount * 16},
			}[steps[0]%6]

			var refusal *market.RefusedError
			if _, err := tm.Apply(tm.now, actorFor(owner), action); err != nil && !errors.As(err, &refusal) {
				t.Fatalf("Apply(%+v) returned %v, want success or a refusal", action, err)
			}
			tm.mustAudit(t)
		}
	})
}

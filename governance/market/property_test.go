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

// referenceFloor is a naive second implementation of the floor. Given each holder's units before a sale, it reports
// whether the sale is allowed, and whether it is a recall, apart from the daily limit.
func referenceFloor(capacity int64, held map[string]int64, seller, buyer string, units int64) (isAllowed, isRecall bool) {
	held[buyer] += units
	held[seller] -= units

	var licensed, floor int64
	for _, x := range held {
		licensed += x
	}
	total := max(capacity, licensed)
	holders := int64(len(held))
	for 100*floor*holders < 65*total {
		floor++
	}

	isClaim := held[buyer] <= floor && held[seller] >= total/holders
	return held[seller] >= floor || isClaim, isClaim && licensed >= capacity && held[seller] >= held[buyer]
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

// isPaidUp reports whether settling an owner's account now would certainly remove no license.
func (tm *testMarket) isPaidUp(owner string) bool {
	h, _, _ := tm.Holder(owner)
	return h.Balance >= h.Value/10 && !slices.ContainsFunc(h.Licenses, func(n int64) bool {
		l, _, _ := tm.License(n)
		return l.LapsesMillis() <= tm.now
	})
}

// predictFloor returns the result of [referenceFloor] for an action. isSure is false if the action is no valid sale, or
// if settling the two accounts could remove licenses first.
func (tm *testMarket) predictFloor(t fataler, owner string, action market.Action) (isAllowed, isRecall, isSure bool) {
	buy, isBuy := action.(market.Buy)
	l, found, _ := tm.License(buy.License)
	if !isBuy || !found || l.Owner == owner || !tm.isPaidUp(owner) || !tm.isPaidUp(l.Owner) {
		return false, false, false
	}

	held := tm.unitsByOwner(t, l.Resource)
	isAllowed, isRecall = referenceFloor(tm.Rules().Capacity[l.Resource], held, l.Owner, owner, cmp.Or(buy.Quantity, l.Quantity))
	return isAllowed, isRecall, true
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
// the floor agrees with referenceFloor. No epoch takes a paid unit. A newcomer can always enter, and the market accepts
// every planned purchase.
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
			if r.IntN(10) == 0 {
				tm.now += pick[int64](r, 0, 1, hour/7, hour)
				wanted := market.Issue{Quantity: 1 + r.Int64N(20), Price: 100 * credit}
				seen["planned"] += len(tm.follow(t, owner, wanted).Steps)
			}
		}

		if again := tm.clone(t); again.HighestGini() != tm.HighestGini() || again.dump(t) != tm.dump(t) {
			t.Fatalf("opened again, the market is another")
		}
	})

	t.Log(seen)
	seen.requireSeen(t, "market.Issue", "market.Reassess", "market.Buy", "market.Release", "market.Pay", "market.Grant", "epoch", "lapsed", "revoked",
		"paid out", "newcomer issued", "newcomer bought", "recall", "planned", string(market.ReasonFloor))
}

// applyAndCheck applies an action and audits the market. It checks that a rejection changes nothing, and that the floor
// agrees with [referenceFloor].
func (tm *testMarket) applyAndCheck(t fataler, seen eventCounts, actor market.Actor, action market.Action) {
	before := tm.dump(t)
	gini := tm.HighestGini()
	holder, _, _ := tm.Holder(actor.Owner)
	isAllowed, isRecall, isSure := tm.predictFloor(t, actor.Owner, action)

	result, err := tm.Apply(tm.now, actor, action)
	tm.mustAudit(t)
	after, _, _ := tm.Holder(actor.Owner)
	hasRecalled := after.RecalledAt(tm.now) != holder.RecalledAt(tm.now)

	var refusal *market.RefusedError
	switch {
	case err == nil:
		seen[fmt.Sprintf("%T", action)]++
		seen["lapsed"] += len(result.Lapsed)
		seen["revoked"] += len(result.Revoked)
		if hasRecalled {
			seen["recall"]++
		}
		if isSure && (!isAllowed || hasRecalled && !isRecall) {
			t.Fatalf("%+v by %q was accepted against the floor (as a recall: %v)", action, actor.Owner, hasRecalled)
		}
	case !errors.As(err, &refusal):
		t.Fatalf("Apply(%+v) returned %v, want success or a refusal", action, err)
	case tm.dump(t) != before || tm.HighestGini() != gini:
		t.Fatalf("%+v was refused (%v) and has changed something", action, err)
	case isSure && refusal.Reason == market.ReasonFloor:
		seen[string(refusal.Reason)]++
		if isAllowed {
			t.Fatalf("%+v by %q was refused, but leaves the seller its floor", action, actor.Owner)
		}
	}
}

// settleAndCheck settles an epoch and audits the market. It checks that owners who are paid up keep their units.
func (tm *testMarket) settleAndCheck(t fataler, seen eventCounts) {
	want := map[string][market.ResourceCount]int64{}
	for _, h := range tm.holders(t) {
		if tm.isPaidUp(h.Owner) && tm.now-h.TaxedMillis < 2*hour {
			want[h.Owner] = h.Units
		}
	}

	s, err := tm.SettleEpoch(tm.now)
	if err != nil {
		t.Fatalf("epoch: %v", err)
	}

	tm.mustAudit(t)
	for owner, units := range want {
		if h, _, _ := tm.Holder(owner); h.Units != units {
			t.Fatalf("after an epoch, %s has %v units, want %v", owner, h.Units, units)
		}
	}

	seen["epoch"]++
	seen["lapsed"] += int(s.Lapsed)
	seen["revoked"] += int(s.Revoked)
	seen["paid out"] += int(min(s.PaidOut, 1))
}

// checkNewcomerCanEnter checks that a new owner can get a CPU: a free one, or else one of the largest holder.
func (tm *testMarket) checkNewcomerCanEnter(t fataler, seen eventCounts) {
	if tm.Head().Treasury < 1000*credit || tm.Rules().Capacity[market.CPU] == 0 {
		return
	}

	var action market.Action = market.Issue{Quantity: 1, Price: credit}
	event := "newcomer issued"
	if tm.Head().Issued[market.CPU] >= tm.Rules().Capacity[market.CPU] {
		largest := slices.MaxFunc(tm.holders(t), func(a, b market.Holder) int {
			return cmp.Compare(a.Units[market.CPU], b.Units[market.CPU])
		})
		if !tm.isPaidUp(largest.Owner) || largest.Value > 1000*credit {
			return
		}

		at := slices.IndexFunc(largest.Licenses, func(n int64) bool {
			l, _, _ := tm.License(n)
			return l.Resource == market.CPU
		})
		action, event = outbid(largest.Licenses[at], 1), "newcomer bought"
	}

	_, granted := tm.Apply(tm.now, market.Actor{}, market.Grant{To: "newcomer", Amount: 1000 * credit})
	_, entered := tm.Apply(tm.now, actorFor("newcomer"), action)
	if err := errors.Join(granted, entered); err != nil {
		t.Fatalf("%+v by a newcomer: %v", action, err)
	}
	tm.mustAudit(t)
	seen[event]++
}

// FuzzSteps decodes each step from six bytes. It checks that nothing panics, and that the records stay consistent.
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

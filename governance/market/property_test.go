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

// world is a market with access to all its records.
type world struct {
	*market.Market
	store market.Store
	now   int64
}

func newWorld(t failer, rules market.Rules) *world {
	store := market.NewInMemory()
	m, err := market.Bootstrap(store, rules, start)
	if err != nil {
		t.Fatalf("found: %v", err)
	}
	return &world{Market: m, store: store, now: start}
}

type failer interface{ Fatalf(string, ...any) }

func (w *world) holders(t failer) []market.Holder {
	var all []market.Holder
	if err := w.store.Holders(func(h market.Holder) error { all = append(all, h); return nil }); err != nil {
		t.Fatalf("holders: %v", err)
	}
	return all
}

// dump returns all records as text.
func (w *world) dump(t failer) string {
	out := fmt.Sprintf("%+v\n", w.Head())
	for _, h := range w.holders(t) {
		out += fmt.Sprintf("%+v\n", h)
		for _, n := range h.Licenses {
			l, _, err := w.License(n)
			if err != nil {
				t.Fatalf("license: %v", err)
			}
			out += fmt.Sprintf("  %+v\n", l)
		}
	}

	return out
}

// copied returns the same market with a copy of its records.
func (w *world) copied(t failer) *world {
	store := market.NewInMemory()
	var failed error
	keep := func(err error) { failed = errors.Join(failed, err) }
	keep(store.PutHead(w.Head()))
	for _, h := range w.holders(t) {
		keep(store.PutHolder(h))
		for _, n := range h.Licenses {
			l, _, err := w.License(n)
			keep(errors.Join(err, store.PutLicense(l)))
		}
	}

	m, err := market.Open(store, w.Rules())
	keep(err)
	if failed != nil {
		t.Fatalf("copy: %v", failed)
	}
	return &world{Market: m, store: store, now: w.now}
}

func (w *world) check(t failer) {
	if err := w.Audit(); err != nil {
		t.Fatalf("audit the market: %v", err)
	}
}

// verdict is a second implementation of the gate. It returns the reason to refuse a step, given the units of each
// holder before and after it. An emptied seller has 0 units.
func verdict(capacity int64, before, after map[string]int64, gainer string) market.Reason {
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
	if rises && 100*is > 35*owners*capacity && after[gainer]*owners > capacity && after[gainer] > 1 {
		return market.ReasonGini
	}
	return ""
}

// units returns what each holder of a resource has.
func (w *world) units(t failer, resource market.Resource) map[string]int64 {
	held := map[string]int64{}
	for _, h := range w.holders(t) {
		if h.Units[resource] > 0 {
			held[h.Owner] = h.Units[resource]
		}
	}
	return held
}

// predict returns the verdict on an action. It is not sure if the affected accounts are about to lose licenses.
func (w *world) predict(t failer, owner string, action market.Action) (reason market.Reason, sure bool) {
	var resource market.Resource
	var after map[string]int64
	touched := []string{owner}
	switch a := action.(type) {
	case market.Issue:
		resource = a.Resource
		after = w.units(t, resource)
		after[owner] += a.Quantity
	case market.Buy:
		l, found, _ := w.License(a.License)
		if !found || l.Owner == owner {
			return "", false
		}
		resource = l.Resource
		after = w.units(t, resource)
		after[owner] += cmp.Or(a.Quantity, l.Quantity)
		after[l.Owner] -= cmp.Or(a.Quantity, l.Quantity)
		touched = append(touched, l.Owner)
	default:
		return "", true
	}

	for _, o := range touched {
		h, _, _ := w.Holder(o)
		if h.Balance < h.Value/10 {
			return "", false
		}
		for _, n := range h.Licenses {
			if l, _, _ := w.License(n); l.LapsesMillis() <= w.now {
				return "", false
			}
		}
	}

	return verdict(w.Rules().Capacity[resource], w.units(t, resource), after, owner), true
}

// someAction returns an action that the owner might take. If only a holder may take it, the license is usually the
// owner's.
func someAction(r *rand.Rand, w *world, owner string) market.Action {
	price := pick(r, 2*credit, 8*credit, 2*credit, 8*credit, 24*credit, credit, credit-1, 200*credit, market.ValueMax, market.ValueMax+1, credit+r.Int64N(40*credit), credit+r.Int64N(9*credit))
	some := r.Int64N(w.Head().Next + 1)
	own := some
	if h, _, _ := w.Holder(owner); len(h.Licenses) > 0 && r.IntN(8) > 0 {
		own = h.Licenses[r.IntN(len(h.Licenses))]
	}

	resource := market.Resource(r.IntN(2))
	to, amount := someOwner(r), r.Int64N(50*credit)
	return pick[market.Action](r,
		market.Issue{Resource: resource, Quantity: r.Int64N(20) + 1, Price: price}, market.Issue{Resource: market.GPU, Quantity: 1, Price: price},
		market.Reassess{License: own, Price: price}, market.Reassess{License: own, Price: price}, market.Reassess{License: own, Price: price},
		market.Buy{License: some, Limit: price, Price: price}, market.Buy{License: some, Quantity: r.Int64N(4), Limit: market.ValueMax, Price: price}, market.Release{License: own},
		market.Pay{To: to, Amount: amount}, market.Grant{To: to, Amount: amount},
	)
}

func pick[T any](r *rand.Rand, of ...T) T { return of[r.IntN(len(of))] }

func someOwner(r *rand.Rand) string { return fmt.Sprintf("owner %d", r.IntN(12)) }

// tally counts what a test did, so that a test that did nothing fails.
type tally map[string]int

func (y tally) want(t *testing.T, names ...string) {
	t.Helper()
	for _, n := range names {
		if y[n] == 0 {
			t.Errorf("it never came to %q: %v", n, y)
		}
	}
}

// TestAnySequence applies random steps to random markets. After each step, the records are consistent, credits are
// conserved, a refused step has changed nothing, and the gate agrees with verdict. After each epoch, the coefficient is
// within its limit. A newcomer can always enter.
func TestAnySequence(t *testing.T) {
	did := tally{}
	rapid.Check(t, func(t *rapid.T) {
		r := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
		rules := plenty()
		rules.Supply = pick[int64](r, 2_000, 20_000, 200_000) * credit
		rules.Capacity[market.CPU] = r.Int64N(40)
		w := newWorld(t, rules)
		for i := range 12 {
			w.step(t, did, market.Actor{}, market.Grant{To: fmt.Sprintf("owner %d", i), Amount: rules.Supply / 24})
		}

		for range rapid.IntRange(1, 200).Draw(t, "steps") {
			w.now += pick[int64](r, 0, 1, 1000, hour/7, hour/7, hour/7, hour/7, hour/7, hour/2, hour/2, hour, pick[int64](r, hour, 3*hour, 26*hour))
			if w.Due(w.now) {
				w.settle(t, did)
			}
			owner := someOwner(r)
			w.step(t, did, by(owner), someAction(r, w, owner))
			if r.IntN(10) == 0 {
				w.copied(t).admit(t, did)
			}
		}

		if again := w.copied(t); again.HighestInequality() != w.HighestInequality() || again.dump(t) != w.dump(t) {
			t.Fatalf("opened again, the market is another")
		}
	})

	t.Log(did)
	did.want(t, "market.Issue", "market.Reassess", "market.Buy", "market.Release", "market.Pay", "market.Grant", "epoch", "lapsed", "revoked",
		"freed", "paid out", "newcomer issued", "newcomer bought", "predicted", string(market.ReasonGini))
}

func (w *world) step(t failer, did tally, actor market.Actor, action market.Action) {
	before := w.dump(t)
	gini := w.HighestInequality()
	predicted, sure := w.predict(t, actor.Owner, action)
	o, err := w.Apply(w.now, actor, action)
	w.check(t)
	var refusal *market.RefusedError
	switch {
	case err == nil:
		did[fmt.Sprintf("%T", action)]++
		did["lapsed"] += len(o.Lapsed)
		did["revoked"] += len(o.Revoked)
		if sure && predicted != "" {
			t.Fatalf("%+v by %q was let in, by the rule it is %s", action, actor.Owner, predicted)
		}
	case !errors.As(err, &refusal):
		t.Fatalf("Apply(%+v) returned %v, want success or a refusal", action, err)
	case w.dump(t) != before || w.HighestInequality() != gini:
		t.Fatalf("%+v was refused (%v) and has changed something", action, err)
	case refusal.Reason == market.ReasonGini:
		did[string(refusal.Reason)]++
		if sure {
			did["predicted"]++
			if predicted != refusal.Reason {
				t.Fatalf("%+v by %q was refused for %s, by the rule it is %q",
					action, actor.Owner, refusal.Reason, predicted)
			}
		}
	}
}

func (w *world) settle(t failer, did tally) {
	licensed := w.Head().Issued
	s, err := w.Epoch(w.now)
	if err != nil {
		t.Fatalf("epoch: %v", err)
	}

	w.check(t)
	if g := w.HighestInequality().Gate; g.Exceeds(market.GiniLimitPercent) {
		t.Fatalf("after an epoch the Gini is %v: %+v", g.Float64(), s)
	}

	for resource := range market.ResourceCount {
		g := w.Inequality(resource).Holdings
		if s.Lapsed+s.Revoked > 0 {
			licensed[resource] = g.Total() // at least these were still licensed
		}
		if market.IsScarce(licensed[resource], w.Rules().Capacity[resource]) && g.Exceeds(market.GiniLimitPercent) {
			t.Fatalf("after an epoch, %v is scarce and the Gini of holdings is %v", resource, g.Float64())
		}
	}

	did["epoch"]++
	did["lapsed"] += int(s.Lapsed)
	did["revoked"] += int(s.Revoked)
	did["freed"] += int(s.Freed)
	did["paid out"] += int(min(s.PaidOut, 1))
}

// admit lets a newcomer get one unit in copies of the market: a free one, and one of each license.
func (w *world) admit(t failer, did tally) {
	if w.Head().Treasury < 1000*credit {
		return
	}

	enter := func(action market.Action) {
		other := w.copied(t)
		_, granted := other.Apply(w.now, market.Actor{}, market.Grant{To: "newcomer", Amount: 1000 * credit})
		_, entered := other.Apply(w.now, by("newcomer"), action)
		if err := errors.Join(granted, entered); err != nil {
			t.Fatalf("%+v by a newcomer: %v", action, err)
		}
		other.check(t)
	}

	if w.Head().Issued[market.CPU] < w.Rules().Capacity[market.CPU] {
		enter(market.Issue{Quantity: 1, Price: credit})
		did["newcomer issued"]++
	}

	for _, h := range w.holders(t) {
		if h.Balance < h.Value/10 {
			continue // it may be about to lose its licenses
		}

		for _, n := range h.Licenses {
			if l, _, _ := w.License(n); l.LapsesMillis() > w.now && l.Price <= 1000*credit {
				enter(market.Buy{License: n, Quantity: 1, Limit: l.Price, Price: credit})
				did["newcomer bought"]++
			}
		}
	}
}

// FuzzSteps decodes each step from six bytes. It checks that nothing panics, and that the records and the limit hold.
func FuzzSteps(f *testing.F) {
	f.Add([]byte{5, 0, 1, 200, 0, 0, 0, 0, 0, 10, 0, 0})
	f.Add(slices.Repeat([]byte{5, 1, 1, 90, 0, 0, 0, 1, 0, 10, 0, 3, 2, 0, 0, 255, 255, 9}, 8))
	f.Fuzz(func(t *testing.T, steps []byte) {
		w := newWorld(t, scarce(64))
		for ; len(steps) >= 6 && w.Head().Next < 200; steps = steps[6:] {
			owner, other := fmt.Sprint(steps[1]%16), fmt.Sprint(steps[2]%16)
			amount := int64(steps[3])<<8 | int64(steps[4])
			if steps[4]&1 == 1 {
				amount *= credit / 16
			}

			license := int64(steps[2])
			w.now += int64(steps[5]) * int64(steps[5]) * 2000
			if w.Due(w.now) {
				w.settle(t, tally{})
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
			if _, err := w.Apply(w.now, by(owner), action); err != nil && !errors.As(err, &refusal) {
				t.Fatalf("Apply(%+v) returned %v, want success or a refusal", action, err)
			}
			w.check(t)
		}
	})
}

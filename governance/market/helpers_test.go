package market_test

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/governance/market"
)

const (
	credit = market.Credit
	hour   = market.EpochMillis
	start  = 1_800_000_000_000 // any log time
)

// abundantRules returns rules with ample capacity of every resource, so that only credits are scarce.
func abundantRules() market.Rules {
	r := market.Rules{Supply: 1_000_000_000 * credit}
	for i := range market.ResourceCount {
		r.UnitPrice[i] = credit
		r.Capacity[i] = 1_000_000
	}
	return r
}

// rulesWithGPUs returns [abundantRules] with the given number of GPUs.
func rulesWithGPUs(capacity int64) market.Rules {
	rules := abundantRules()
	rules.Capacity[market.GPU] = capacity
	return rules
}

func mustBootstrap(t testing.TB, rules market.Rules) *market.Market {
	t.Helper()
	m, err := market.Bootstrap(market.NewInMemory(), rules, start)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// marketWithGPUHolders returns a market in which the owners "a", "b", … hold the given units as licenses 0, 1, …, at
// one credit per GPU. The owner "new" has credits but no license.
func marketWithGPUHolders(t *testing.T, capacity int64, units ...int64) *market.Market {
	t.Helper()
	m := mustBootstrap(t, rulesWithGPUs(capacity))
	mustGrant(t, m, start, "new", 1000)
	for i, n := range units {
		owner := string(rune('a' + i))
		mustGrant(t, m, start, owner, 1000)
		mustApply(t, m, start, actorFor(owner), issueGPUs(n))
	}
	return m
}

func actorFor(owner string) market.Actor { return market.Actor{Owner: owner} }

// issueGPUs returns an action that acquires GPUs at a declared price of one credit each.
func issueGPUs(units int64) market.Issue {
	return market.Issue{Resource: market.GPU, Quantity: units, Price: units * credit}
}

// mustApply applies an action, and fails the test if the market rejects it.
func mustApply(t testing.TB, m *market.Market, now int64, actor market.Actor, action market.Action) market.StepResult {
	t.Helper()
	outcome, err := m.Apply(now, actor, action)
	if err != nil {
		t.Fatalf("%+v by %+v: %v", action, actor, err)
	}
	return outcome
}

// mustGrant pays an owner whole credits from the treasury.
func mustGrant(t testing.TB, m *market.Market, now int64, owner string, credits int64) {
	t.Helper()
	mustApply(t, m, now, market.Actor{}, market.Grant{To: owner, Amount: credits * credit})
}

// mustSettleEpoch settles an epoch, and audits the records.
func mustSettleEpoch(t testing.TB, m *market.Market, now int64) market.Settlement {
	t.Helper()
	s, err := m.SettleEpoch(now)
	if err != nil {
		t.Fatal(err)
	}
	if err := m.Audit(); err != nil {
		t.Fatal(err)
	}
	return s
}

func balanceOf(t testing.TB, m *market.Market, owner string) int64 {
	t.Helper()
	h, _, err := m.Holder(owner)
	if err != nil {
		t.Fatal(err)
	}
	return h.Balance
}

func wantRejection(t testing.TB, err error, want market.Reason) {
	t.Helper()
	var refusal *market.RefusedError
	if !errors.As(err, &refusal) || refusal.Reason != want {
		t.Errorf("got %v, want a refusal for %s", err, want)
	}
}

func wantLicense(t *testing.T, m *market.Market, number, units, price int64) market.License {
	t.Helper()
	license, _, err := m.License(number)
	if err != nil || license.Quantity != units || license.Price != price {
		t.Errorf("license %d is %+v (%v), want %d units at %d", number, license, err, units, price)
	}
	return license
}

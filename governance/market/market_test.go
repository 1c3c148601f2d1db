package market_test

import (
	"errors"
	"math"
	"testing"

	"github.com/bizra/bizra/governance/market"
)

func TestMarket_EnforcesEpochAndTimeOrder(t *testing.T) {
	m := mustBootstrap(t, abundantRules())
	mustGrant(t, m, start, "ann", 10)
	if _, err := m.SettleEpoch(start + hour - 1); !errors.Is(err, market.ErrEpoch) {
		t.Errorf("an epoch that is not due: %v", err)
	}
	if _, err := m.Apply(start+hour, actorFor("ann"), market.Pay{To: "ben", Amount: credit}); !errors.Is(err, market.ErrEpoch) {
		t.Errorf("a step while an epoch is due: %v", err)
	}
	if _, err := m.Apply(start-1, actorFor("ann"), market.Pay{To: "ben", Amount: credit}); !errors.Is(err, market.ErrTime) {
		t.Errorf("a step in the past: %v", err)
	}

	mustSettleEpoch(t, m, start+hour)
	mustApply(t, m, start+hour, actorFor("ann"), market.Pay{To: "ben", Amount: credit})
	if _, err := m.SettleEpoch(start + hour); !errors.Is(err, market.ErrEpoch) {
		t.Errorf("the same epoch again: %v", err)
	}
}

func TestMarket_Adopt(t *testing.T) {
	m := mustBootstrap(t, abundantRules())
	mustGrant(t, m, start, "ann", 999_999_000)
	rules := abundantRules()
	rules.Supply += 5 * credit
	rules.Capacity[market.CPU] = 0
	if err := m.Adopt(start, rules); err != nil || m.Head().Treasury != 1005*credit {
		t.Errorf("treasury %d, %v", m.Head().Treasury, err)
	}

	_, err := m.Apply(start, actorFor("ann"), market.Issue{Quantity: 1, Price: credit})
	wantRejection(t, err, market.ReasonSoldOut)
	rules.Supply = 999_999_000*credit - 1
	if err := m.Adopt(start, rules); !errors.Is(err, market.ErrRules) {
		t.Errorf("less supply than is granted: %v", err)
	}

	rules.Supply = -1
	if err := m.Adopt(start, rules); !errors.Is(err, market.ErrRules) {
		t.Errorf("a negative supply: %v", err)
	}
	if err := m.Audit(); err != nil {
		t.Error(err)
	}
}

func TestMarket_RejectsInvalidStore(t *testing.T) {
	store := market.NewInMemory()
	if _, err := market.Open(store, abundantRules()); !errors.Is(err, market.ErrNotBootstrapped) {
		t.Errorf("no market: %v", err)
	}
	if _, err := market.Bootstrap(store, abundantRules(), -1); !errors.Is(err, market.ErrTime) {
		t.Errorf("a time before all times: %v", err)
	}
	if _, err := market.Bootstrap(store, abundantRules(), start); err != nil {
		t.Fatal(err)
	}
	if _, err := market.Bootstrap(store, abundantRules(), start); !errors.Is(err, market.ErrBootstrapped) {
		t.Errorf("bootstrapped twice: %v", err)
	}

	put := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}

	put(store.PutHolder(market.Holder{Owner: "ann", Value: credit - 1, Licenses: []int64{0}}))
	if _, err := market.Open(store, abundantRules()); !errors.Is(err, market.ErrRecords) {
		t.Errorf("a holder below one credit: %v", err)
	}

	put(store.PutHolder(market.Holder{Owner: "ann", Value: credit, Licenses: []int64{0}}))
	m, err := market.Open(store, abundantRules())
	if err != nil {
		t.Fatal(err)
	}
	if err := m.Audit(); !errors.Is(err, market.ErrRecords) {
		t.Errorf("a license that is not there: %v", err)
	}
	if _, err := m.Apply(start, actorFor("ann"), market.Pay{To: "ben", Amount: credit}); !errors.Is(err, market.ErrRecords) {
		t.Errorf("a license that is not there, in a step: %v", err)
	}

	put(store.PutHead(market.Head{}))
	if _, err := market.Open(store, abundantRules()); !errors.Is(err, market.ErrRecords) {
		t.Errorf("a head without resources: %v", err)
	}
}

// Audit, and every step that reads an out-of-range record, must return an error.
func TestMarket_RejectsCorruptRecords(t *testing.T) {
	holder := market.Holder{
		Owner:       "ann",
		Balance:     100 * credit,
		Value:       5 * credit,
		Units:       [market.ResourceCount]int64{1},
		TaxedMillis: start,
		Licenses:    []int64{0},
	}

	license := market.License{Owner: "ann", Quantity: 1, Price: 5 * credit, IssuedMillis: start, DeclaredMillis: start}
	for name, damage := range map[string]func(*market.Holder, *market.License){
		"no resource":         func(_ *market.Holder, l *market.License) { l.Resource = market.ResourceCount },
		"no units":            func(_ *market.Holder, l *market.License) { l.Quantity = 0 },
		"too many units":      func(_ *market.Holder, l *market.License) { l.Quantity = math.MaxInt64 },
		"a price below all":   func(_ *market.Holder, l *market.License) { l.Price = math.MinInt64 },
		"a price above all":   func(_ *market.Holder, l *market.License) { l.Price = math.MaxInt64 },
		"declared in no time": func(_ *market.Holder, l *market.License) { l.DeclaredMillis = math.MaxInt64 },
		"taxed in no time":    func(h *market.Holder, _ *market.License) { h.TaxedMillis = math.MinInt64 },
		"a raise above all":   func(_ *market.Holder, l *market.License) { l.Raise = math.MaxInt64 },
		"debts":               func(h *market.Holder, _ *market.License) { h.Balance = math.MinInt64 },
	} {
		store := market.NewInMemory()
		h := holder
		l := license
		damage(&h, &l)
		head := market.Head{
			Supply:      100 * credit,
			StartMillis: start,
			TimeMillis:  start,
			Next:        1,
			Licenses:    1,
			Holders:     1,
			Declared:    5 * credit,
			Issued:      []int64{1, 0, 0, 0, 0, 0, 0},
		}
		if err := errors.Join(store.PutHead(head), store.PutHolder(h), store.PutLicense(l)); err != nil {
			t.Fatal(err)
		}

		open := func() *market.Market {
			m, err := market.Open(store, abundantRules())
			if err != nil {
				t.Fatal(err)
			}
			return m
		}

		_, stepped := open().Apply(start+1, actorFor("ann"), market.Release{})
		_, settled := open().SettleEpoch(start + hour)
		_, used := open().Units(start+1, "ann")
		for what, err := range map[string]error{"step": stepped, "epoch": settled, "units": used} {
			if !errors.Is(err, market.ErrRecords) {
				t.Errorf("%s: %s returned %v, want ErrRecords", name, what, err)
			}
		}

		if err := open().Audit(); !errors.Is(err, market.ErrRecords) {
			t.Errorf("%s: audit: %v", name, err)
		}
	}
}

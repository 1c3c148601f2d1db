package market_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
)

const (
	credit = market.Credit
	hour   = market.EpochMillis
	start  = 1_800_000_000_000 // any log time
)

// plenty returns rules with which only credits are scarce.
func plenty() market.Rules {
	r := market.Rules{Supply: 1_000_000_000 * credit}
	for i := range market.ResourceCount {
		r.UnitPrice[i] = credit
		r.Capacity[i] = 1_000_000
	}
	return r
}

func bootstrap(t testing.TB, rules market.Rules) *market.Market {
	t.Helper()
	m, err := market.Bootstrap(market.NewInMemory(), rules, start)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func by(owner string) market.Actor { return market.Actor{Owner: owner} }

// must applies an action that the market has to accept.
func must(t testing.TB, m *market.Market, now int64, actor market.Actor, action market.Action) market.StepResult {
	t.Helper()
	outcome, err := m.Apply(now, actor, action)
	if err != nil {
		t.Fatalf("%+v by %+v: %v", action, actor, err)
	}
	return outcome
}

func grant(t testing.TB, m *market.Market, now int64, owner string, credits int64) {
	t.Helper()
	must(t, m, now, market.Actor{}, market.Grant{To: owner, Amount: credits * credit})
}

func epoch(t testing.TB, m *market.Market, now int64) market.Settlement {
	t.Helper()
	s, err := m.Epoch(now)
	if err != nil {
		t.Fatal(err)
	}
	if s.After.Gate.Exceeds(market.GiniLimitPercent) {
		t.Fatalf("after an epoch the Gini is %v", s.After.Gate.Float64())
	}
	if err := m.Audit(); err != nil {
		t.Fatal(err)
	}
	return s
}

func balance(t testing.TB, m *market.Market, owner string) int64 {
	t.Helper()
	h, _, err := m.Holder(owner)
	if err != nil {
		t.Fatal(err)
	}
	return h.Balance
}

func wantRefused(t testing.TB, err error, want market.Reason) {
	t.Helper()
	var refusal *market.RefusedError
	if !errors.As(err, &refusal) || refusal.Reason != want {
		t.Errorf("got %v, want a refusal for %s", err, want)
	}
}

func TestLifeOfALicense(t *testing.T) {
	m := bootstrap(t, plenty())
	grant(t, m, start, "ann", 100)
	grant(t, m, start, "ben", 100)
	o := must(t, m, start, by("ann"), market.Issue{Resource: market.GPU, Quantity: 3, Price: 20 * credit})
	if o.Paid != 3*credit || balance(t, m, "ann") != 97*credit {
		t.Errorf("paid %d, left %d", o.Paid, balance(t, m, "ann"))
	}

	// Half an hour of tax: 5 % of 20 credits an hour.
	o = must(t, m, start+hour/2, by("ann"), market.Reassess{License: o.License, Price: 10 * credit})
	if o.Tax != credit/2 || m.Head().Pot != credit/2 {
		t.Errorf("tax %d, pot %d", o.Tax, m.Head().Pot)
	}
	if units, err := m.Units(start+hour/2, "ann"); err != nil || units[market.GPU] != 3 {
		t.Errorf("ann may use %d units (%v)", units, err)
	}

	o = must(t, m, start+hour/2+hour/10, by("ben"), market.Buy{
		License: o.License,
		Limit:   10 * credit,
		Price:   12 * credit,
	})
	if o.Tax != credit/20 || o.Paid != 10*credit {
		t.Errorf("tax %d, paid %d", o.Tax, o.Paid)
	}
	if a, b := balance(t, m, "ann"), balance(t, m, "ben"); a != 107*credit-credit/2-credit/20 || b != 90*credit {
		t.Errorf("ann has %d, ben %d", a, b)
	}
	if l, ok, err := m.License(o.License); err != nil || !ok || l.Owner != "ben" || l.Price != 12*credit || l.IssuedMillis != start || l.LapsesMillis() != start+hour/2+hour/10+market.LapseMillis {
		t.Errorf("the bought license is %+v, %v, %v; want ben's, newly declared at 12 credits", l, ok, err)
	}

	// Ben is the only holder at the end of the hour, so he gets all the tax.
	s := epoch(t, m, start+hour)
	if tax := 12 * int64(credit) * 5 / 100 * 4 / 10; s.Tax != tax || s.PaidOut != tax+credit/2+credit/20 || s.Each != s.PaidOut || m.Head().Pot != 0 {
		t.Errorf("the epoch settled %+v, want a tax of %d and the whole pot paid to ben", s, tax)
	}

	must(t, m, start+hour, by("ben"), market.Release{License: o.License})
	if h := m.Head(); h.Issued[market.GPU] != 0 || m.Head().Holders != 0 {
		t.Errorf("after the release: %+v", h)
	}

	must(t, m, start+hour, by("ben"), market.Pay{To: "ann", Amount: balance(t, m, "ben")})
	if _, found, err := m.Holder("ben"); found || err != nil {
		t.Errorf("an empty account is kept (%v)", err)
	}
	if err := m.Audit(); err != nil {
		t.Error(err)
	}
}

func TestLapseAndRevocation(t *testing.T) {
	m := bootstrap(t, plenty())
	for _, owner := range []string{"idle", "poor", "careful"} {
		grant(t, m, start, owner, 100)
		must(t, m, start, by(owner), market.Issue{Resource: market.CPU, Quantity: 1, Price: 10 * credit})
	}

	// The poor owner keeps three credits. With its share of the tax, that is enough for each single hour, but not for a
	// whole day.
	must(t, m, start, by("poor"), market.Pay{To: "careful", Amount: 96 * credit})
	must(t, m, start+hour-1, by("careful"), market.Reassess{License: 2, Price: 10 * credit})
	lapses := int64(start + market.LapseMillis)
	for _, c := range []struct{ now, idle, poor int64 }{{lapses - 1, 1, 0}, {lapses, 0, 0}} {
		if units, err := m.Units(c.now, "idle"); err != nil || units[market.CPU] != c.idle {
			t.Errorf("the idle one may use %d units (%v), want %d", units, err, c.idle)
		}
		if units, err := m.Units(c.now, "poor"); err != nil || units[market.CPU] != c.poor {
			t.Errorf("the poor one may use %d units (%v), want %d", units, err, c.poor)
		}
	}

	// All 24 missed epochs are settled together.
	s := epoch(t, m, lapses)
	if s.Epochs != 24 || s.Lapsed != 1 || s.Revoked != 1 || m.Head().Holders != 1 || m.Head().Issued[market.CPU] != 1 {
		t.Errorf("%+v, %d holders", s, m.Head().Holders)
	}
	if got := balance(t, m, "poor"); got != 0 {
		t.Errorf("the poor one owed more than it had, and has %d", got)
	}

	_, err := m.Apply(lapses, by("idle"), market.Reassess{License: 0, Price: credit})
	wantRefused(t, err, market.ReasonLicenseUnknown)
}

// TestRefusals uses a market in which ann has license 0 and ben has license 1, each at 10 credits. It checks that every
// reason occurs with its code, and that a refused step changes nothing.
func TestRefusals(t *testing.T) {
	long := strings.Repeat("x", market.OwnerBytesMax+1)
	issue := market.Issue{Resource: market.CPU, Quantity: 1, Price: 10 * credit}
	for _, c := range []struct {
		reason market.Reason
		code   pci.Code
		actor  market.Actor
		action market.Action
	}{
		{market.ReasonQuantity, pci.RejectADLInvalidTx, by("ann"), market.Buy{License: 1, Quantity: -1, Price: credit}},
		{market.ReasonOwner, pci.RejectADLInvalidTx, by(""), issue},
		{market.ReasonOwner, pci.RejectADLInvalidTx, by(long), issue},
		{market.ReasonOwner, pci.RejectADLInvalidTx, market.Actor{}, market.Grant{To: long, Amount: credit}},
		{market.ReasonOwner, pci.RejectADLInvalidTx, by("ann"), market.Pay{Amount: credit}},
		{
			market.ReasonResource, pci.RejectADLInvalidTx, by("ann"),
			market.Issue{Resource: market.ResourceCount, Quantity: 1, Price: credit},
		},
		{market.ReasonQuantity, pci.RejectADLInvalidTx, by("ann"), market.Issue{Quantity: 0, Price: 10 * credit}},
		{
			market.ReasonQuantity, pci.RejectADLInvalidTx, by("ann"),
			market.Issue{Quantity: market.QuantityMax + 1, Price: 10 * credit},
		},
		{market.ReasonPriceDust, pci.RejectADLDustAmount, by("ann"), market.Reassess{License: 0, Price: credit - 1}},
		{
			market.ReasonPrice, pci.RejectADLInvalidTx, by("ann"),
			market.Reassess{License: 0, Price: market.ValueMax + 1},
		},
		{
			market.ReasonSoldOut, pci.RejectADLInvalidTx, by("ann"),
			market.Issue{Quantity: 1_000_000, Price: 10 * credit},
		},
		{
			market.ReasonBalance, pci.RejectADLNegativeHolding, by("ann"),
			market.Issue{Quantity: 1000, Price: 10 * credit},
		},
		{
			market.ReasonBalance, pci.RejectADLNegativeHolding, by("cid"),
			market.Buy{License: 0, Limit: market.ValueMax, Price: 10 * credit},
		},
		{market.ReasonBalance, pci.RejectADLNegativeHolding, by("ann"), market.Pay{To: "cid", Amount: 100 * credit}},
		{
			market.ReasonTreasury, pci.RejectADLNegativeHolding,
			market.Actor{},
			market.Grant{To: "cid", Amount: 1_000_000_000 * credit},
		},
		{
			market.ReasonLicenseUnknown, pci.RejectADLInvalidTx, by("ann"),
			market.Reassess{License: 7, Price: 10 * credit},
		},
		{
			market.ReasonLicenseUnknown, pci.RejectADLInvalidTx, by("ann"),
			market.Buy{License: -1, Limit: 10 * credit, Price: 10 * credit},
		},
		{market.ReasonNotHolder, pci.RejectADLInvalidTx, by("ann"), market.Reassess{License: 1, Price: 10 * credit}},
		{market.ReasonNotHolder, pci.RejectADLInvalidTx, by("ann"), market.Release{License: 1}},
		{
			market.ReasonOwnLicense, pci.RejectADLInvalidTx, by("ann"),
			market.Buy{License: 0, Limit: 10 * credit, Price: 10 * credit},
		},
		{
			market.ReasonPriceRose, pci.RejectADLInvalidTx, by("ann"),
			market.Buy{License: 1, Limit: 10*credit - 1, Price: 10 * credit},
		},
		{market.ReasonValueMax, pci.RejectADLInvalidTx, by("ann"), market.Issue{Quantity: 1, Price: market.ValueMax}},
		{market.ReasonOwnAccount, pci.RejectADLInvalidTx, by("ann"), market.Pay{To: "ann", Amount: credit}},
		{market.ReasonPaymentDust, pci.RejectADLDustAmount, by("ann"), market.Pay{To: "cid", Amount: credit - 1}},
		{market.ReasonPaymentDust, pci.RejectADLDustAmount, by("ann"), market.Pay{To: "cid", Amount: -credit}},
		{market.ReasonPaymentDust, pci.RejectADLDustAmount, market.Actor{}, market.Grant{To: "cid", Amount: 0}},
		{market.ReasonLicenseSmaller, pci.RejectADLInvalidTx, by("ann"), market.Buy{License: 1, Quantity: 2, Price: credit}},
		{market.ReasonGini, pci.RejectADLGiniExceeded, by("ann"), gpus(45)},
	} {
		t.Run(fmt.Sprintf("%s %+v", c.reason, c.action), func(t *testing.T) {
			m := bootstrap(t, scarce(64))
			for _, owner := range []string{"ann", "ben"} {
				grant(t, m, start, owner, 60)
				must(t, m, start, by(owner), issue)
			}

			head := m.Head()
			gini := m.HighestInequality()
			ann := balance(t, m, "ann")
			_, err := m.Apply(start+hour-1, c.actor, c.action)
			wantRefused(t, err, c.reason)
			if c.reason.Code() != c.code || c.reason.Explain() == "" {
				t.Errorf("code %v, sentence %q", c.reason.Code(), c.reason.Explain())
			}
			if m.Head().TimeMillis != head.TimeMillis || m.Head().Pot != head.Pot || m.HighestInequality() != gini || balance(t, m, "ann") != ann {
				t.Error("a refused step has changed something")
			}
			if err := m.Audit(); err != nil {
				t.Error(err)
			}
		})
	}

	if r := market.Reason("no such"); r.Code() != pci.RejectInternalError || r.Explain() != "" {
		t.Errorf("an unknown reason has %v and %q, want an internal error and no sentence", r.Code(), r.Explain())
	}
}

// TestEdges tests values exactly at each limit. TestRefusals tests values beyond it.
func TestEdges(t *testing.T) {
	m := bootstrap(t, plenty())
	name := strings.Repeat("x", market.OwnerBytesMax)
	grant(t, m, start, name, 1_000_000)
	must(t, m, start, by(name), market.Issue{Quantity: 1, Price: credit})
	for i := 1; i < market.LicensesMax; i++ {
		must(t, m, start, by(name), market.Issue{Quantity: 1, Price: credit})
	}

	_, err := m.Apply(start, by(name), market.Issue{Quantity: 1, Price: credit})
	wantRefused(t, err, market.ReasonLicensesMax)
	for i := range int64(market.LicensesMax - 1) {
		must(t, m, start, by(name), market.Release{License: i})
	}

	must(t, m, start, by(name), market.Reassess{License: market.LicensesMax - 1, Price: market.ValueMax})
	grant(t, m, start, "ann", 1)
	must(t, m, start, by(name), market.Pay{To: "ann", Amount: credit})
	if err := m.Audit(); err != nil {
		t.Error(err)
	}
}

func TestOrderOfEpochsAndTime(t *testing.T) {
	m := bootstrap(t, plenty())
	grant(t, m, start, "ann", 10)
	if _, err := m.Epoch(start + hour - 1); !errors.Is(err, market.ErrEpoch) {
		t.Errorf("an epoch that is not due: %v", err)
	}
	if _, err := m.Apply(start+hour, by("ann"), market.Pay{To: "ben", Amount: credit}); !errors.Is(err, market.ErrEpoch) {
		t.Errorf("a step while an epoch is due: %v", err)
	}
	if _, err := m.Apply(start-1, by("ann"), market.Pay{To: "ben", Amount: credit}); !errors.Is(err, market.ErrTime) {
		t.Errorf("a step in the past: %v", err)
	}

	epoch(t, m, start+hour)
	must(t, m, start+hour, by("ann"), market.Pay{To: "ben", Amount: credit})
	if _, err := m.Epoch(start + hour); !errors.Is(err, market.ErrEpoch) {
		t.Errorf("the same epoch again: %v", err)
	}
}

func TestAdopt(t *testing.T) {
	m := bootstrap(t, plenty())
	grant(t, m, start, "ann", 999_999_000)
	rules := plenty()
	rules.Supply += 5 * credit
	rules.Capacity[market.CPU] = 0
	if err := m.Adopt(start, rules); err != nil || m.Head().Treasury != 1005*credit {
		t.Errorf("treasury %d, %v", m.Head().Treasury, err)
	}

	_, err := m.Apply(start, by("ann"), market.Issue{Quantity: 1, Price: credit})
	wantRefused(t, err, market.ReasonSoldOut)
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

func TestRulesAreChecked(t *testing.T) {
	for name, change := range map[string]func(*market.Rules){
		"Supply":    func(r *market.Rules) { r.Supply = market.SupplyMax + 1 },
		"UnitPrice": func(r *market.Rules) { r.UnitPrice[market.GPU] = market.ValueMax + 1 },
		"Capacity":  func(r *market.Rules) { r.Capacity[market.Consensus] = market.CapacityMax + 1 },
	} {
		rules := plenty()
		change(&rules)
		if _, err := market.Bootstrap(market.NewInMemory(), rules, start); !errors.Is(err, market.ErrRules) || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", name, err)
		}
	}

	rules := plenty()
	rules.Supply, rules.UnitPrice[market.GPU], rules.Capacity[market.GPU] = market.SupplyMax, market.ValueMax, market.CapacityMax
	m := bootstrap(t, rules)

	// The most expensive possible issue must not overflow.
	_, err := m.Apply(start, by("ann"), market.Issue{Resource: market.GPU, Quantity: market.QuantityMax, Price: credit})
	wantRefused(t, err, market.ReasonBalance)
}

func TestResourceNames(t *testing.T) {
	for r := range market.ResourceCount {
		text, err := r.MarshalText()
		var back market.Resource
		if err != nil || back.UnmarshalText(text) != nil || back != r {
			t.Errorf("%v becomes %q and %v (%v)", r, text, back, err)
		}
	}

	var r market.Resource
	if r.UnmarshalText([]byte("water")) != nil || r.String() != "resource(255)" || market.ResourceCount.String() != "resource(7)" {
		t.Errorf("a resource of a newer program is read as %v", r)
	}
}

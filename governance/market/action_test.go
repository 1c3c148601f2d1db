package market_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
)

func TestLicense_Lifecycle(t *testing.T) {
	m := mustBootstrap(t, rulesWithGPUs(1)) // only then can a holder be bought out
	mustGrant(t, m, start, "ann", 98)
	mustGrant(t, m, start, "ben", 100)
	o := mustApply(t, m, start, actorFor("ann"), market.Issue{Resource: market.GPU, Quantity: 1, Price: 20 * credit})
	if o.Paid != credit || balanceOf(t, m, "ann") != 97*credit {
		t.Errorf("paid %d, left %d", o.Paid, balanceOf(t, m, "ann"))
	}

	// Half an hour of tax: 5 % of 20 credits an hour.
	o = mustApply(t, m, start+hour/2, actorFor("ann"), market.Reassess{License: o.License, Price: 10 * credit})
	if o.Tax != credit/2 || m.Head().Pot != credit/2 {
		t.Errorf("tax %d, pot %d", o.Tax, m.Head().Pot)
	}
	if units, err := m.Units(start+hour/2, "ann"); err != nil || units[market.GPU] != 1 {
		t.Errorf("ann may use %d units (%v)", units, err)
	}

	o = mustApply(t, m, start+hour/2+hour/10, actorFor("ben"), market.Buy{
		License: o.License,
		Limit:   10 * credit,
		Price:   12 * credit,
	})
	if o.Tax != credit/20 || o.Paid != 10*credit {
		t.Errorf("tax %d, paid %d", o.Tax, o.Paid)
	}
	if a, b := balanceOf(t, m, "ann"), balanceOf(t, m, "ben"); a != 107*credit-credit/2-credit/20 || b != 90*credit {
		t.Errorf("ann has %d, ben %d", a, b)
	}
	if l, ok, err := m.License(o.License); err != nil || !ok || l.Owner != "ben" || l.Price != 12*credit || l.IssuedMillis != start || l.LapsesMillis() != start+hour/2+hour/10+market.LapseMillis {
		t.Errorf("the bought license is %+v, %v, %v; want ben's, newly declared at 12 credits", l, ok, err)
	}

	// Ben is the only holder at the end of the hour, so he gets all the tax.
	s := mustSettleEpoch(t, m, start+hour)
	if tax := 12 * int64(credit) * 5 / 100 * 4 / 10; s.Tax != tax || s.PaidOut != tax+credit/2+credit/20 || s.Each != s.PaidOut || m.Head().Pot != 0 {
		t.Errorf("the epoch settled %+v, want a tax of %d and the whole pot paid to ben", s, tax)
	}

	mustApply(t, m, start+hour, actorFor("ben"), market.Release{License: o.License})
	if h := m.Head(); h.Issued[market.GPU] != 0 || m.Head().Holders != 0 {
		t.Errorf("after the release: %+v", h)
	}

	mustApply(t, m, start+hour, actorFor("ben"), market.Pay{To: "ann", Amount: balanceOf(t, m, "ben")})
	if _, found, err := m.Holder("ben"); found || err != nil {
		t.Errorf("an empty account is kept (%v)", err)
	}
	if err := m.Audit(); err != nil {
		t.Error(err)
	}
}

func TestLicense_LapsesOrIsRevoked(t *testing.T) {
	m := mustBootstrap(t, abundantRules())
	for _, owner := range []string{"idle", "poor", "careful"} {
		mustGrant(t, m, start, owner, 100)
		mustApply(t, m, start, actorFor(owner), market.Issue{Resource: market.CPU, Quantity: 1, Price: 10 * credit})
	}

	// The poor owner keeps three credits. With its share of the tax, that is enough for each single hour, but not for a
	// whole day.
	mustApply(t, m, start, actorFor("poor"), market.Pay{To: "careful", Amount: 96 * credit})
	mustApply(t, m, start+hour-1, actorFor("careful"), market.Reassess{License: 2, Price: 10 * credit})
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
	s := mustSettleEpoch(t, m, lapses)
	if s.Epochs != 24 || s.Lapsed != 1 || s.Revoked != 1 || m.Head().Holders != 1 || m.Head().Issued[market.CPU] != 1 {
		t.Errorf("%+v, %d holders", s, m.Head().Holders)
	}
	if got := balanceOf(t, m, "poor"); got != 0 {
		t.Errorf("the poor one owed more than it had, and has %d", got)
	}

	_, err := m.Apply(lapses, actorFor("idle"), market.Reassess{License: 0, Price: credit})
	wantRejection(t, err, market.ReasonLicenseUnknown)
}

// In this market, ann holds license 0 and ben holds license 1, each for one CPU at 10 credits. Ben also holds license 2
// for 50 GPUs. Each rejection must have the expected reason and code, and change nothing.
func TestApply_RejectsWithoutChanges(t *testing.T) {
	long := strings.Repeat("x", market.OwnerBytesMax+1)
	issue := market.Issue{Resource: market.CPU, Quantity: 1, Price: 10 * credit}
	for _, c := range []struct {
		reason market.Reason
		code   pci.Code
		actor  market.Actor
		action market.Action
	}{
		{market.ReasonQuantity, pci.RejectADLInvalidTx, actorFor("ann"), market.Buy{License: 1, Quantity: -1, Price: credit}},
		{market.ReasonOwner, pci.RejectADLInvalidTx, actorFor(""), issue},
		{market.ReasonOwner, pci.RejectADLInvalidTx, actorFor(long), issue},
		{market.ReasonOwner, pci.RejectADLInvalidTx, market.Actor{}, market.Grant{To: long, Amount: credit}},
		{market.ReasonOwner, pci.RejectADLInvalidTx, actorFor("ann"), market.Pay{Amount: credit}},
		{
			market.ReasonResource, pci.RejectADLInvalidTx, actorFor("ann"),
			market.Issue{Resource: market.ResourceCount, Quantity: 1, Price: credit},
		},
		{market.ReasonQuantity, pci.RejectADLInvalidTx, actorFor("ann"), market.Issue{Quantity: 0, Price: 10 * credit}},
		{
			market.ReasonQuantity, pci.RejectADLInvalidTx, actorFor("ann"),
			market.Issue{Quantity: market.QuantityMax + 1, Price: 10 * credit},
		},
		{market.ReasonPriceDust, pci.RejectADLDustAmount, actorFor("ann"), market.Reassess{License: 0, Price: credit - 1}},
		{
			market.ReasonPrice, pci.RejectADLInvalidTx, actorFor("ann"),
			market.Reassess{License: 0, Price: market.ValueMax + 1},
		},
		{
			market.ReasonSoldOut, pci.RejectADLInvalidTx, actorFor("ann"),
			market.Issue{Quantity: 1_000_000, Price: 10 * credit},
		},
		{
			market.ReasonBalance, pci.RejectADLNegativeHolding, actorFor("ann"),
			market.Issue{Quantity: 1000, Price: 10 * credit},
		},
		{
			market.ReasonBalance, pci.RejectADLNegativeHolding, actorFor("cid"),
			market.Buy{License: 2, Quantity: 1, Limit: market.ValueMax, Price: 10 * credit},
		},
		{market.ReasonBalance, pci.RejectADLNegativeHolding, actorFor("ann"), market.Pay{To: "cid", Amount: 100 * credit}},
		{
			market.ReasonTreasury, pci.RejectADLNegativeHolding,
			market.Actor{},
			market.Grant{To: "cid", Amount: 1_000_000_000 * credit},
		},
		{
			market.ReasonLicenseUnknown, pci.RejectADLInvalidTx, actorFor("ann"),
			market.Reassess{License: 7, Price: 10 * credit},
		},
		{
			market.ReasonLicenseUnknown, pci.RejectADLInvalidTx, actorFor("ann"),
			market.Buy{License: -1, Limit: 10 * credit, Price: 10 * credit},
		},
		{market.ReasonNotHolder, pci.RejectADLInvalidTx, actorFor("ann"), market.Reassess{License: 1, Price: 10 * credit}},
		{market.ReasonNotHolder, pci.RejectADLInvalidTx, actorFor("ann"), market.Release{License: 1}},
		{
			market.ReasonOwnLicense, pci.RejectADLInvalidTx, actorFor("ann"),
			market.Buy{License: 0, Limit: 10 * credit, Price: 10 * credit},
		},
		{
			market.ReasonPriceRose, pci.RejectADLInvalidTx, actorFor("ann"),
			market.Buy{License: 2, Quantity: 5, Limit: credit - 1, Price: 10 * credit},
		},
		{market.ReasonValueMax, pci.RejectADLInvalidTx, actorFor("ann"), market.Issue{Quantity: 1, Price: market.ValueMax}},
		{market.ReasonOwnAccount, pci.RejectADLInvalidTx, actorFor("ann"), market.Pay{To: "ann", Amount: credit}},
		{market.ReasonPaymentDust, pci.RejectADLDustAmount, actorFor("ann"), market.Pay{To: "cid", Amount: credit - 1}},
		{market.ReasonPaymentDust, pci.RejectADLDustAmount, actorFor("ann"), market.Pay{To: "cid", Amount: -credit}},
		{market.ReasonPaymentDust, pci.RejectADLDustAmount, market.Actor{}, market.Grant{To: "cid", Amount: 0}},
		{market.ReasonLicenseSmaller, pci.RejectADLInvalidTx, actorFor("ann"), market.Buy{License: 1, Quantity: 2, Price: credit}},
		{market.ReasonFloor, pci.RejectADLGiniExceeded, actorFor("ann"), outbid(1, 1)},
	} {
		t.Run(fmt.Sprintf("%s %+v", c.reason, c.action), func(t *testing.T) {
			m := mustBootstrap(t, rulesWithGPUs(64))
			for _, owner := range []string{"ann", "ben"} {
				mustGrant(t, m, start, owner, 60)
				mustApply(t, m, start, actorFor(owner), issue)
			}
			mustApply(t, m, start, actorFor("ben"), market.Issue{Resource: market.GPU, Quantity: 50, Price: 10 * credit})

			head := m.Head()
			gini := m.HighestGini()
			ann := balanceOf(t, m, "ann")
			_, err := m.Apply(start+hour-1, c.actor, c.action)
			wantRejection(t, err, c.reason)
			if c.reason.Code() != c.code || c.reason.Explain() == "" {
				t.Errorf("code %v, sentence %q", c.reason.Code(), c.reason.Explain())
			}
			if m.Head().TimeMillis != head.TimeMillis || m.Head().Pot != head.Pot || m.HighestGini() != gini || balanceOf(t, m, "ann") != ann {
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

// This test uses values exactly at each limit. TestApply_RejectsWithoutChanges uses values beyond them.
func TestApply_AcceptsValuesAtLimits(t *testing.T) {
	m := mustBootstrap(t, abundantRules())
	name := strings.Repeat("x", market.OwnerBytesMax)
	mustGrant(t, m, start, name, 1_000_000)
	mustApply(t, m, start, actorFor(name), market.Issue{Quantity: 1, Price: credit})
	for i := 1; i < market.LicensesMax; i++ {
		mustApply(t, m, start, actorFor(name), market.Issue{Quantity: 1, Price: credit})
	}

	_, err := m.Apply(start, actorFor(name), market.Issue{Quantity: 1, Price: credit})
	wantRejection(t, err, market.ReasonLicensesMax)
	for i := range int64(market.LicensesMax - 1) {
		mustApply(t, m, start, actorFor(name), market.Release{License: i})
	}

	mustApply(t, m, start, actorFor(name), market.Reassess{License: market.LicensesMax - 1, Price: market.ValueMax})
	mustGrant(t, m, start, "ann", 1)
	mustApply(t, m, start, actorFor(name), market.Pay{To: "ann", Amount: credit})
	if err := m.Audit(); err != nil {
		t.Error(err)
	}
}

func TestBuy_SplitsLicense(t *testing.T) {
	m := marketWithGPUHolders(t, 4, 3)
	mustApply(t, m, start, actorFor("a"), market.Reassess{Price: 10 * credit})

	got := mustApply(t, m, start+hour/2, actorFor("new"), market.Buy{Quantity: 1, Limit: 4 * credit, Price: 7 * credit})
	if got.Paid != 3_333_334 {
		t.Errorf("a third of 10 credits cost %d, want it rounded up", got.Paid)
	}

	wantLicense(t, m, got.License, 1, 7*credit)
	if rest := wantLicense(t, m, 0, 2, 6_666_666); rest.DeclaredMillis != start || rest.Owner != "a" {
		t.Errorf("the rest is %+v, want it the seller's and not renewed", rest)
	}
}

func TestBuy_PriceIncreaseIsDelayed(t *testing.T) {
	m := marketWithGPUHolders(t, 64, 40)
	mustApply(t, m, start, actorFor("a"), market.Reassess{Price: 200 * credit})
	mustApply(t, m, start, actorFor("a"), market.Reassess{Price: 400 * credit})

	for _, want := range []struct{ after, paid int64 }{
		{0, credit}, {market.RaiseMillis - 1, credit}, {market.RaiseMillis, 10 * credit},
	} {
		got := mustApply(t, m, start+want.after, actorFor("new"), market.Buy{Quantity: 1, Limit: 10 * credit, Price: credit})
		if got.Paid != want.paid {
			t.Errorf("%d ms after the raise a unit cost %d, want %d", want.after, got.Paid, want.paid)
		}
	}
}

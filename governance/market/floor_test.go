package market_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/test/kit/check"
)

// dear is what owners declare for a GPU, for which the region charges one credit.
const dear = 100 * credit

// newDearMarket returns a market in which the owner "i" holds license i with held[i] GPUs, at a high declared price. An
// owner with 0 units has only credits.
func newDearMarket(t *testing.T, capacity int64, held ...int64) *testMarket {
	t.Helper()
	tm := newTestMarket(t, rulesWithGPUs(capacity))
	for i, units := range held {
		mustGrant(t, tm.Market, start, fmt.Sprint(i), 100_000)
		if units > 0 {
			tm.must(t, i, market.Issue{Resource: market.GPU, Quantity: units, Price: units * dear})
		}
	}
	return tm
}

func (tm *testMarket) try(owner int, action market.Action) (market.StepResult, error) {
	return tm.Apply(tm.now, actorFor(fmt.Sprint(owner)), action)
}

func (tm *testMarket) must(t *testing.T, owner int, action market.Action) market.StepResult {
	t.Helper()
	return mustApply(t, tm.Market, tm.now, actorFor(fmt.Sprint(owner)), action)
}

func (tm *testMarket) record(owner int) market.Holder {
	h, _, _ := tm.Holder(fmt.Sprint(owner))
	return h
}

// payAway leaves an owner without credits for its tax.
func (tm *testMarket) payAway(t *testing.T, owner int) {
	t.Helper()
	tm.must(t, owner, market.Pay{To: "partner", Amount: tm.record(owner).Balance})
}

// recall offers the region's price for units of a license.
func recall(license, units int64) market.Buy {
	return market.Buy{License: license, Quantity: units, Limit: units * credit, Price: units * dear}
}

// outbid offers any price for units of a license.
func outbid(license, units int64) market.Buy {
	return market.Buy{License: license, Quantity: units, Limit: market.ValueMax, Price: units * dear}
}

// In each case, the last owner buys from the first. With 64 GPUs, two holders have a floor of 21, and three of 14.
func TestBuy_AppliesFloor(t *testing.T) {
	tooDear := func(units int64) *market.RefusedError {
		return &market.RefusedError{Reason: market.ReasonPriceRose, Value: units * dear, Limit: units * credit}
	}
	belowFloor := func(units, limit int64) *market.RefusedError {
		return &market.RefusedError{Reason: market.ReasonFloor, Value: units, Limit: limit}
	}

	for _, c := range []struct {
		name     string
		capacity int64
		held     []int64
		buy      market.Buy
		paid     int64
		refusal  *market.RefusedError
	}{
		{"a newcomer recalls the floor", 64, []int64{64, 0}, recall(0, 21), 21 * credit, nil},
		{"but no more", 64, []int64{64, 0}, recall(0, 22), 0, tooDear(22)},
		{"a holder recalls the rest of the floor", 64, []int64{60, 4}, recall(0, 17), 17 * credit, nil},
		{"but no more than the rest", 64, []int64{60, 4}, recall(0, 18), 0, tooDear(18)},
		{"a high limit does not raise the price of a recall", 64, []int64{64, 0}, outbid(0, 21), 21 * credit, nil},
		{"no recall while a unit is free", 64, []int64{63, 0}, recall(0, 1), 0, tooDear(1)},
		{"a recall leaves an equal share", 64, []int64{30, 34, 0}, recall(0, 9), 9 * credit, nil},
		{"and no less", 64, []int64{30, 34, 0}, recall(0, 10), 0, tooDear(10)},
		{"a sale leaves the floor", 64, []int64{64, 0}, outbid(0, 43), 43 * dear, nil},
		{"and no less than the floor", 64, []int64{64, 0}, outbid(0, 44), 0, belowFloor(44, 43)},
		{"a holder at the floor sells nothing", 64, []int64{14, 50, 0}, outbid(0, 1), 0, belowFloor(1, 0)},
		{"nor does a small one while units are free", 64, []int64{2, 2}, outbid(0, 1), 0, belowFloor(1, 0)},
		{"with too few units, a newcomer pays the declared price", 2, []int64{1, 1, 0}, outbid(0, 1), dear, nil},
		{"and cannot recall", 2, []int64{1, 1, 0}, recall(0, 1), 0, tooDear(1)},
		{"and a holder gets no second unit", 2, []int64{1, 1}, outbid(0, 1), 0, belowFloor(1, 0)},
	} {
		t.Run(c.name, func(t *testing.T) {
			tm := newDearMarket(t, c.capacity, c.held...)
			sellerHad := tm.record(0).Balance
			result, err := tm.try(len(c.held)-1, c.buy)

			refusal, _ := errors.AsType[*market.RefusedError](err)
			check.Equal(t, refusal, c.refusal)
			check.Equal(t, result.Paid, c.paid)
			check.Equal(t, tm.record(0).Balance-sellerHad, c.paid)
			tm.mustAudit(t)
		})
	}
}

func TestBuy_RecallsOneFloorPerDay(t *testing.T) {
	tm := newDearMarket(t, 64, 63, 1, 0)
	recalled := tm.must(t, 2, recall(0, 12)).License

	// Owner 2 passes the units to owner 1, and empties its account in the hope of being forgotten.
	tm.must(t, 2, market.Release{License: recalled})
	passed := tm.must(t, 1, issueGPUs(12)).License
	tm.payAway(t, 2)
	mustGrant(t, tm.Market, tm.now, "2", 100_000)

	// The last millisecond of the day.
	tm.now = (start/market.RecallMillis+1)*market.RecallMillis - 1
	mustSettleEpoch(t, tm.Market, tm.now)
	_, err := tm.try(2, recall(0, 3))
	refusal, _ := errors.AsType[*market.RefusedError](err)
	check.Equal(t, refusal, &market.RefusedError{Reason: market.ReasonRecallsUsed, Value: 3, Limit: 2})

	// The declared price still gets the units, and uses no recall.
	bought := tm.must(t, 2, outbid(0, 3))
	check.Equal(t, bought.Paid, 3*dear)
	check.Equal(t, tm.record(2).Recalled[market.GPU], 12)
	wantLicense(t, tm.Market, passed, 12, 12*credit)

	tm.now++
	mustSettleEpoch(t, tm.Market, tm.now)
	check.Equal(t, tm.must(t, 2, recall(0, 11)).Paid, 11*credit)
}

func TestBuy_UsesNoRecallForCheapUnits(t *testing.T) {
	m := marketWithGPUHolders(t, 64, 64)
	mustApply(t, m, start, actorFor("new"), recall(0, 21))

	h, _, err := m.Holder("new")
	check.NoError(t, err)
	check.Equal(t, h.Recalled[market.GPU], 0)
}

func TestBuy_ReissuesUnpaidLicense(t *testing.T) {
	for _, capacity := range []int64{64, 32} {
		t.Run(fmt.Sprint("capacity ", capacity), func(t *testing.T) {
			tm := newDearMarket(t, 64, 32, 32, 0)
			check.NoError(t, tm.Adopt(tm.now, rulesWithGPUs(capacity)))
			tm.payAway(t, 0)
			tm.now++

			_, err := tm.try(2, market.Buy{Limit: 32*credit - 1, Price: credit})
			wantRejection(t, err, market.ReasonPriceRose)
			_, err = tm.try(2, outbid(0, 33))
			wantRejection(t, err, market.ReasonSoldOut)

			result := tm.must(t, 2, outbid(0, 30))
			check.Equal(t, result.Paid, 30*credit)
			check.Equal(t, result.Revoked, []int64{0})
			check.Equal(t, tm.Head().Issued[market.GPU], 62)
			tm.mustAudit(t)
		})
	}
}

// Starting from every way to hold up to 20 units, and from hoarders beside holders of one unit, a newcomer joins, and
// everybody claims the floor.
func TestFloor_BoundsGini(t *testing.T) {
	claimAll := func(capacity int64, held []int64) {
		owners := int64(len(held)) + 1
		floor := (65*capacity + 100*owners - 1) / (100 * owners)
		tm := newDearMarket(t, capacity, append(slices.Clip(held), 0)...)
		for owner := len(held); owner >= 0; owner-- {
			if missing := floor - tm.record(owner).Units[market.GPU]; missing > 0 {
				tm.planAndBuy(t, owner, missing)
			}
		}

		for owner := range len(held) + 1 {
			if got := tm.record(owner).Units[market.GPU]; got < min(floor, capacity/owners) {
				t.Fatalf("%v of %d units: owner %d got %d, but the floor is %d", held, capacity, owner, got, floor)
			}
		}
		if got := tm.Gini(market.GPU); got > 350_000 {
			t.Fatalf("%v of %d units: the Gini coefficient is %v, want at most 0.35", held, capacity, got.Float64())
		}
	}

	var extend func(held []int64, free, most, capacity int64)
	extend = func(held []int64, free, most, capacity int64) {
		claimAll(capacity, held)
		for units := range min(free, most) {
			extend(append(held, units+1), free-units-1, units+1, capacity)
		}
	}
	for capacity := range int64(check.ByTier(13, 21)) {
		extend(nil, capacity, capacity, capacity)
	}

	for _, capacity := range []int64{64, 100} {
		for others := range int(capacity) {
			claimAll(capacity, append([]int64{capacity - int64(others)}, slices.Repeat([]int64{1}, others)...))
		}
	}
}

func TestBuy_CountsLicensedUnitsAboveCapacity(t *testing.T) {
	tm := newDearMarket(t, 64, 64, 0)
	check.NoError(t, tm.Adopt(tm.now, rulesWithGPUs(10)))
	check.Equal(t, tm.must(t, 1, recall(0, 21)).Paid, 21*credit)
}

// The sale's own settlement removes the newer license of the seller, or the only one of the buyer.
func TestBuy_AppliesFloorAfterRevocations(t *testing.T) {
	tm := newDearMarket(t, 64, 22, 0)
	tm.must(t, 0, market.Issue{Resource: market.GPU, Quantity: 40, Price: 100_000 * credit})
	tm.must(t, 0, market.Pay{To: "partner", Amount: tm.record(0).Balance - 100*credit})
	tm.now += hour / 2
	_, err := tm.try(1, outbid(0, 2))
	refusal, _ := errors.AsType[*market.RefusedError](err)
	check.Equal(t, refusal, &market.RefusedError{Reason: market.ReasonFloor, Value: 2, Limit: 1})

	// The buyer still counts as one of two holders. As a third, it could take the seller down to 14.
	tm = newDearMarket(t, 64, 22, 1)
	tm.payAway(t, 1)
	tm.now++
	_, err = tm.try(1, outbid(0, 2))
	refusal, _ = errors.AsType[*market.RefusedError](err)
	check.Equal(t, refusal, &market.RefusedError{Reason: market.ReasonFloor, Value: 2, Limit: 1})
}

// After owner 1 has recalled a floor of 21, a third holder lowers the floor to 14.
func TestBuy_ExplainsDeniedRecallAfterFloorFalls(t *testing.T) {
	tm := newDearMarket(t, 64, 64, 0, 0)
	tm.must(t, 1, market.Release{License: tm.must(t, 1, recall(0, 21)).License})
	tm.must(t, 2, issueGPUs(21))

	_, err := tm.try(1, recall(0, 1))
	refusal, _ := errors.AsType[*market.RefusedError](err)
	check.Equal(t, refusal, &market.RefusedError{Reason: market.ReasonRecallsUsed, Value: 1, Limit: 0})

	// This limit would not suffice for a recall either.
	_, err = tm.try(1, market.Buy{Quantity: 1, Limit: credit - 1, Price: credit})
	wantRejection(t, err, market.ReasonPriceRose)
}

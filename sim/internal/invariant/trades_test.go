package invariant

import (
	"testing"

	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sim/internal/world"
)

// newRecallEvent returns an event in which "small", which has 1 of 64 GPUs, recalls 20 from "large" for 40 credits.
// Their floor is 21.
func newRecallEvent() *marketEvent {
	records := func(large, paid int64) *marketRecords {
		r := &marketRecords{holders: map[string]market.Holder{}, licenses: map[int64]market.License{}}
		r.rules.Capacity[market.GPU] = 64
		r.rules.UnitPrice[market.GPU] = 2 * market.Credit
		add := func(number int64, owner string, units, balance int64) {
			holder := market.Holder{Owner: owner, Balance: balance * market.Credit, Licenses: []int64{number}}
			holder.Units[market.GPU] = units
			r.holders[owner] = holder
			r.licenses[number] = market.License{
				Number: number, Owner: owner, Resource: market.GPU, Quantity: units, Price: 10 * units * market.Credit,
			}
		}
		add(0, "large", large, 100+paid)
		add(1, "small", 64-large, 100-paid)
		return r
	}

	accepted := &entry.Entry{}
	accepted.Outcome.Market = &outcome.Trade{Paid: 40 * market.Credit}
	return &marketEvent{
		region: "a",
		entry:  accepted,
		actor:  "small",
		trade:  market.Buy{Quantity: 20, Limit: 40 * market.Credit, Price: market.Credit},
		before: records(63, 0),
		after:  records(43, 40),
	}
}

func (e *marketEvent) deny() *marketEvent {
	e.entry.Outcome.Code = pci.RejectADLInvalidTx
	e.after = e.before
	return e
}

func (r *marketRecords) change(owner string, change func(*market.Holder)) {
	holder := r.holders[owner]
	change(&holder)
	r.holders[owner] = holder
}

func TestMarketEvent_Checks(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*marketEvent)
		want   string // the violated invariant
	}{
		{"a valid recall", func(*marketEvent) {}, ""},
		{"denied", func(e *marketEvent) { e.deny() }, Recalls},
		{"too expensive", func(e *marketEvent) { e.entry.Outcome.Market.Paid++ }, Recalls},
		{"denied above the floor", func(e *marketEvent) {
			e.deny().trade = market.Buy{Quantity: 21, Limit: 42 * market.Credit, Price: market.Credit}
		}, ""},
		{"denied while a unit is free", func(e *marketEvent) { e.deny().before.rules.Capacity[market.GPU]++ }, ""},
		{"denied after earlier recalls", func(e *marketEvent) {
			e.deny().before.change("small", func(h *market.Holder) { h.Recalled[market.GPU] = 2 })
		}, ""},
		{"denied without credits", func(e *marketEvent) {
			e.deny().before.change("small", func(h *market.Holder) { h.Balance = 39 * market.Credit })
		}, ""},
		{"underpaid", func(e *marketEvent) {
			e.after.change("large", func(h *market.Holder) { h.Balance -= market.Credit })
		}, Property},
		{"the region's price after earlier recalls", func(e *marketEvent) {
			e.before.change("small", func(h *market.Holder) { h.Recalled[market.GPU] = 2 })
		}, Property},
		{"bought below the floor", func(e *marketEvent) {
			e.trade = market.Buy{}
			delete(e.after.licenses, 0)
			e.after.change("large", func(h *market.Holder) { h.Balance = 1000 * market.Credit })
		}, Property},
		{"taken by an epoch", func(e *marketEvent) { e.trade = nil }, Property},
		{"released by another owner", func(e *marketEvent) { e.trade = market.Release{} }, Property},
		{"released by its holder", func(e *marketEvent) { e.actor, e.trade = "large", market.Release{} }, ""},
		{"revoked for unpaid tax", func(e *marketEvent) { e.entry.TimeMillis, e.trade = 4*market.EpochMillis, nil }, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			auditor := NewAuditor(&world.World{})
			event := newRecallEvent()
			c.change(event)
			auditor.recalls.check(event)
			auditor.property.check(event)

			var got string
			for _, violation := range auditor.Violations() {
				got += violation.Invariant
			}
			if got != c.want {
				t.Errorf("violated %q, want %q", got, c.want)
			}
		})
	}
}

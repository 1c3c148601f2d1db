package invariant

import (
	"cmp"
	"math"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/computemarket"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
)

// These checks follow docs/reference/market.md, and share no arithmetic with package market.

// marketEvent is an entry that can change a market, with the records before and after it.
type marketEvent struct {
	region        string
	entry         *entry.Entry
	actor         string        // the sender's owner, or ""
	trade         market.Action // nil for an epoch
	before, after *marketRecords
}

// isMarketEvent reports whether an entry is an epoch, or a trade in licenses that the market has accepted or denied.
func isMarketEvent(e *entry.Entry) bool {
	if e.Kind != entry.KindProof {
		return e.Kind == entry.KindEpoch
	}

	name := e.Envelope.Payload.Action
	reachedMarket := e.Outcome.Code == pci.Success || market.Reason(e.Outcome.Reason).Explain() != ""
	return reachedMarket && action.MarketFamily.Has(name) && name != action.MarketPay
}

// readTrade sets the event's trade, and the owner for whom it was sent, unless it is an epoch.
func (e *marketEvent) readTrade(v *fsm.View) error {
	envelope := e.entry.Envelope
	if envelope == nil {
		return nil
	}

	agent, err := v.Registry().Agent(envelope.Sender.AgentID)
	if err != nil {
		return err
	}

	e.actor = agent.Owner
	e.trade = computemarket.Read(envelope.Payload.Action, pci.ReadObject(envelope.Payload.Data))
	return nil
}

// computeTax returns an upper bound on the tax that an owner owed at the event, in micro-credits.
func (e *marketEvent) computeTax(owner string) (tax int64) {
	holder := e.before.holders[owner]
	hours := float64(e.entry.TimeMillis-holder.TaxedMillis) / market.EpochMillis
	for _, number := range holder.Licenses {
		tax += int64(math.Ceil(float64(e.before.licenses[number].Price)*0.05*hours)) + 1
	}
	return tax
}

// isPaidUp reports whether an owner could pay its tax at the event, and none of its licenses had lapsed.
func (e *marketEvent) isPaidUp(owner string) bool {
	holder := e.before.holders[owner]
	for _, number := range holder.Licenses {
		if e.entry.TimeMillis-e.before.licenses[number].DeclaredMillis >= market.LapseMillis {
			return false
		}
	}
	return e.computeTax(owner) <= holder.Balance
}

// property checks that an owner who is paid up loses units only by releasing them, or by a sale that pays it.
type property struct{ Tally }

func (p *property) check(e *marketEvent) {
	for number, license := range e.before.licenses {
		lost := license.Quantity
		if kept := e.after.licenses[number]; kept.Owner == license.Owner {
			lost -= kept.Quantity
		}

		isReleased := e.actor == license.Owner && e.trade == market.Release{License: number}
		if lost <= 0 || isReleased || !e.isPaidUp(license.Owner) {
			continue
		}

		// The seller gets the declared price, without a recent increase, or the region's price in a recall.
		p.Checked()
		declared := (license.Price - license.Raise) * lost / license.Quantity
		owed := min(declared, e.before.rules.UnitPrice[license.Resource]*lost)

		gain := e.after.holders[license.Owner].Balance - e.before.holders[license.Owner].Balance
		sale, isSale := e.trade.(market.Buy)
		if !isSale || sale.License != number || gain+e.computeTax(license.Owner) < owed {
			p.Violatedf("entry %d of %s takes %d units of license %d from %s without payment",
				e.entry.Index, e.region, lost, number, license.Owner)
		}
	}
}

// recalls checks that the market accepts every valid recall, at no more than the region's price.
type recalls struct{ Tally }

func (r *recalls) check(e *marketEvent) {
	buy, isBuy := e.trade.(market.Buy)
	license, exists := e.before.licenses[buy.License]
	if !isBuy || !exists {
		return
	}

	units := cmp.Or(buy.Quantity, license.Quantity)
	cost := e.before.rules.UnitPrice[license.Resource] * units
	if !e.isWithinFloor(&license, units) || !e.canAfford(buy, cost) {
		return
	}

	r.Checked()
	switch result := &e.entry.Outcome; {
	case result.Code != pci.Success:
		r.Violatedf("entry %d of %s denies a valid recall by %s: %s", e.entry.Index, e.region, e.actor, result.Reason)
	case result.Market.Paid > cost:
		r.Violatedf("entry %d of %s charges %d micro-credits for a recall, want at most %d",
			e.entry.Index, e.region, result.Market.Paid, cost)
	}
}

// isWithinFloor reports whether the floor entitles the event's actor to recall units of a license.
func (e *marketEvent) isWithinFloor(license *market.License, units int64) bool {
	if units > license.Quantity || license.Owner == e.actor || !e.isPaidUp(license.Owner) {
		return false
	}

	resource := license.Resource
	var licensed int64
	holders := int64(1) // the buyer
	for owner, holder := range e.before.holders {
		licensed += holder.Units[resource]
		if owner != e.actor && holder.Units[resource] > 0 {
			holders++
		}
	}

	buyer := e.before.holders[e.actor]
	recalled := units
	if buyer.TaxedMillis/market.RecallMillis == e.entry.TimeMillis/market.RecallMillis {
		recalled += buyer.Recalled[resource]
	}

	// The floor is rounded up, so a number is within it if one less is below 65% of an equal share.
	owned := buyer.Units[resource] + units
	isWithin := 100*holders*(max(owned, recalled)-1) < 65*licensed
	left := e.before.holders[license.Owner].Units[resource] - units
	return licensed >= e.before.rules.Capacity[resource] && isWithin && left >= max(licensed/holders, owned)
}

// canAfford reports whether the event's actor offers and has the cost of a purchase, and room for another license.
func (e *marketEvent) canAfford(buy market.Buy, cost int64) bool {
	buyer := e.before.holders[e.actor]
	hasCredits := e.isPaidUp(e.actor) && buyer.Balance-e.computeTax(e.actor) >= cost
	hasRoom := len(buyer.Licenses) < market.LicensesMax && buyer.Value+buy.Price <= market.ValueMax
	return buy.Limit >= cost && buy.Price >= market.Credit && hasCredits && hasRoom
}

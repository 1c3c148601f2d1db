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

// property checks that an owner who is paid up loses units only by releasing them, or by a sale that pays it and leaves
// it the floor.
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

		p.Checked()
		if fault := e.describeImproperSale(&license, lost); fault != "" {
			p.Violatedf("entry %d of %s takes %d units of license %d from %s %s",
				e.entry.Index, e.region, lost, number, license.Owner, fault)
		}
	}
}

// describeImproperSale returns why the event must not take units from a license, or "" if it is a proper sale.
func (e *marketEvent) describeImproperSale(license *market.License, units int64) string {
	if sale, isSale := e.trade.(market.Buy); !isSale || sale.License != license.Number {
		return "without payment"
	}

	// The sale may first remove licenses of a buyer who is not paid up, which the records before it don't show.
	isAllowed, isRecall := e.applyFloor(license, units)
	if !e.isPaidUp(e.actor) {
		isAllowed, isRecall = true, true
	}

	// The seller gets the declared price, without a recent increase, or the region's price in a recall.
	owed := (license.Price - license.Raise) * units / license.Quantity
	if isRecall {
		owed = min(owed, e.before.rules.UnitPrice[license.Resource]*units)
	}

	gain := e.after.holders[license.Owner].Balance - e.before.holders[license.Owner].Balance
	switch {
	case !isAllowed:
		return "below its floor"
	case gain+e.computeTax(license.Owner) < owed:
		return "without full payment"
	default:
		return ""
	}
}

// recalls checks that the market accepts every valid recall, at no more than the region's price.
type recalls struct{ Tally }

func (r *recalls) check(e *marketEvent) {
	buy, isBuy := e.trade.(market.Buy)
	license, exists := e.before.licenses[buy.License]
	if !isBuy || !exists || license.Owner == e.actor || !e.isPaidUp(license.Owner) {
		return
	}

	units := cmp.Or(buy.Quantity, license.Quantity)
	cost := e.before.rules.UnitPrice[license.Resource] * units
	if _, isRecall := e.applyFloor(&license, units); !isRecall || units > license.Quantity || !e.canAfford(buy, cost) {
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

// applyFloor reports whether the floor lets the event's actor buy units of a license, and whether it can recall them.
func (e *marketEvent) applyFloor(license *market.License, units int64) (isAllowed, isRecall bool) {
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

	total := max(licensed, e.before.rules.Capacity[resource])
	floor := int64(math.Ceil(float64(65*total) / float64(100*holders)))
	owned := buyer.Units[resource] + units
	left := e.before.holders[license.Owner].Units[resource] - units

	isClaim := owned <= floor && left >= total/holders
	isAllowed = left >= floor || isClaim
	isRecall = isClaim && licensed == total && recalled <= floor && left >= owned
	return isAllowed, isRecall
}

// canAfford reports whether the event's actor offers and has the cost of a purchase, and room for another license.
func (e *marketEvent) canAfford(buy market.Buy, cost int64) bool {
	buyer := e.before.holders[e.actor]
	hasCredits := e.isPaidUp(e.actor) && buyer.Balance-e.computeTax(e.actor) >= cost
	hasRoom := len(buyer.Licenses) < market.LicensesMax && buyer.Value+buy.Price <= market.ValueMax
	return buy.Limit >= cost && buy.Price >= market.Credit && hasCredits && hasRoom
}

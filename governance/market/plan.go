package market

import (
	"cmp"
	"errors"
	"slices"
)

// Listing is what a client can read of a market. Its parts may be from different states.
type Listing struct {
	Rules           Rules
	Pot             int64 // micro-credits
	NextEpochMillis int64
	Holders         []Holder  // without Value, Units and Licenses, which follow from the licenses
	Licenses        []License // ascending by number
}

// Plan is a way to get units at no more than the region's price.
type Plan struct {
	Steps []Purchase
	Units int64 // of all steps

	// Obstacle is the last reason why a step could get no more units, such as [ReasonRecallsUsed], or nil.
	Obstacle *RefusedError
}

// Purchase is a step of a [Plan]. It yields one license.
type Purchase struct {
	From     *License // the license to buy from, or nil for free units
	Quantity int64    // units
	Limit    int64    // the region's price for them, micro-credits
	Price    int64    // declared, micro-credits
}

// Action returns the market action that performs the purchase of a resource.
func (p *Purchase) Action(resource Resource) Action {
	if p.From == nil {
		return Issue{Resource: resource, Quantity: p.Quantity, Price: p.Price}
	}
	return Buy{License: p.From.Number, Quantity: p.Quantity, Limit: p.Limit, Price: p.Price}
}

// PlanPurchase returns the steps by which an owner gets as many of the wanted units as it can at the region's price:
// free units first, then those of lapsed or unpaid licenses, and then recalls from the largest holders. The steps share
// the declared price in proportion to their units, with at least one credit each.
//
// It tries the steps on a copy of the market, so the market accepts them unless it changes in the meantime. It can
// return [ErrRules], [ErrTime] or [ErrRecords].
func (l *Listing) PlanPurchase(nowMillis int64, owner string, wanted Issue) (*Plan, error) {
	m, err := l.openCopy(nowMillis)
	if err != nil {
		return nil, err
	}

	p := &planner{market: m, now: nowMillis, owner: owner, wanted: wanted}
	if err := p.tryStep(nil, wanted.Quantity); err != nil {
		return nil, err
	}

	offers := l.listOffers(owner, wanted.Resource)
	for _, count := range []func(*step, *License) (int64, error){p.countForfeited, p.countRecallable} {
		if err := p.tryOffers(offers, count); err != nil {
			return nil, err
		}
	}
	return &p.Plan, nil
}

// openCopy returns a market in memory with the listed records, and settles its epoch if that is due.
func (l *Listing) openCopy(nowMillis int64) (*Market, error) {
	m, err := Bootstrap(NewInMemory(), l.Rules, l.NextEpochMillis-EpochMillis)
	if err != nil {
		return nil, err
	}
	st, err := m.beginStep(nowMillis)
	if err != nil {
		return nil, err
	}

	accounts := map[string]*account{}
	for _, h := range l.Holders {
		accounts[h.Owner] = &account{holder: h}
		st.accounts = append(st.accounts, accounts[h.Owner])
	}

	st.head.Pot = l.Pot
	for _, license := range l.Licenses {
		// The owner is missing if it opened its account after the holders were listed.
		if a := accounts[license.Owner]; a != nil && license.isInRange() {
			st.putLicense(a, license)
			st.head.Issued[license.Resource] += license.Quantity
			st.head.Licenses++
		}
		st.head.Next = license.Number + 1
	}

	if err := st.commit(); err != nil || !m.IsEpochDue(nowMillis) {
		return m, err
	}
	_, err = m.SettleEpoch(nowMillis)
	return m, err
}

// listOffers returns the numbers of the other owners' licenses for a resource, those of the largest holders first. Of
// one holder's licenses, the largest come first, because each step uses up one of the buyer's [LicensesMax].
func (l *Listing) listOffers(buyer string, resource Resource) (numbers []int64) {
	var offers []License
	held := map[string]int64{}
	for _, license := range l.Licenses {
		if license.Resource == resource && license.Owner != buyer {
			offers = append(offers, license)
			held[license.Owner] += license.Quantity
		}
	}

	slices.SortStableFunc(offers, func(a, b License) int {
		return cmp.Or(cmp.Compare(held[b.Owner], held[a.Owner]), cmp.Compare(b.Quantity, a.Quantity))
	})
	for _, license := range offers {
		numbers = append(numbers, license.Number)
	}
	return numbers
}

// planner builds a [Plan] by applying its steps to a copy of the market.
type planner struct {
	Plan

	market *Market
	now    int64
	owner  string
	wanted Issue
}

// tryOffers tries to buy from each license in turn. count returns how many units to ask for; its step is discarded.
func (p *planner) tryOffers(numbers []int64, count func(*step, *License) (int64, error)) error {
	for _, number := range numbers {
		if p.Units == p.wanted.Quantity {
			break
		}

		license, found, err := p.market.License(number)
		if err != nil {
			return err
		}
		if !found {
			continue // the epoch or an earlier step has removed it
		}

		scratch, err := p.market.beginStep(p.now)
		if err != nil {
			return err
		}
		units, err := count(scratch, &license)
		if err != nil {
			return err
		}

		if err := p.tryStep(&license, units); err != nil {
			return err
		}
	}
	return nil
}

// countForfeited returns the wanted units if a license has lapsed or its tax is unpaid, and otherwise 0. Buying it
// frees all such licenses of its holder.
func (p *planner) countForfeited(st *step, license *License) (int64, error) {
	seller, err := st.loadAndSettle(license.Owner)
	if err != nil || seller.licenseIndex(license.Number) >= 0 {
		return 0, err
	}
	return p.wanted.Quantity, nil
}

// countRecallable returns how many units of a license the owner could recall, regardless of its earlier recalls.
func (p *planner) countRecallable(st *step, license *License) (int64, error) {
	buyer, err1 := st.loadAndSettle(p.owner)
	seller, err2 := st.loadAndSettle(license.Owner)
	if err := errors.Join(err1, err2); err != nil {
		return 0, err
	}
	return min(license.Quantity, st.computeSaleLimits(license.Resource, seller, buyer).recallable), nil
}

// tryStep adds a step that gets up to the given units from a license, or from the free units if that is nil, provided
// that the market accepts it.
func (p *planner) tryStep(from *License, units int64) error {
	units = min(units, p.wanted.Quantity-p.Units)
	if units == 0 {
		return nil
	}

	next := Purchase{
		From:     from,
		Quantity: units,
		Limit:    p.market.rules.UnitPrice[p.wanted.Resource] * units,
		Price:    max(Credit, p.wanted.Price*units/p.wanted.Quantity),
	}

	_, err := p.market.Apply(p.now, Actor{Owner: p.owner}, next.Action(p.wanted.Resource))
	refusal, isRefused := errors.AsType[*RefusedError](err)
	if !isRefused {
		p.Steps = append(p.Steps, next)
		p.Units += units
		return err
	}

	// Running out of free units is the usual reason to go on, and so explains nothing.
	if refusal.Reason != ReasonSoldOut {
		p.Obstacle = refusal
	}

	// These refusals say how many units would pass.
	if refusal.Reason == ReasonSoldOut || refusal.Reason == ReasonRecallsUsed {
		return p.tryStep(from, refusal.Limit)
	}
	return nil
}

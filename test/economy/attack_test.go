package economy

import (
	"fmt"

	"github.com/bizra/bizra/governance/market"
)

// How attackers behave.
const (
	timersOf       = 5 // Time: of this many honest owners
	timers         = 3 // this many attack
	raised         = 4 // factor by which they raise their prices
	dodgersOf      = 20
	splitUnits     = 1
	hoardTries     = 64
	searchSteps    = 12 // of the binary search for the highest price that the market accepts
	attackerFormat = "attacker-%06d"
)

// addAttackers creates attackers, or makes some honest owners attack.
func (w *world) addAttackers() {
	add := func(n int, purse bool, act func(*world, *owner) error) {
		for i := range n {
			o := &owner{name: fmt.Sprintf(attackerFormat, i), attacks: true, purse: purse, act: act}
			w.owners, w.attackers = append(w.owners, o), append(w.attackers, o)
		}
	}

	names := max(1, int(w.cfg.Names*float64(w.cfg.Owners)))
	switch w.cfg.Attack {
	case Hoard:
		add(1, true, hoard)
	case Split:
		add(names, true, split)
	case Collude:
		add(names, true, collude)
	case Time:
		w.convert(func(i int) bool { return i%timersOf < timers })
	case Dodge, Foresee:
		w.convert(func(i int) bool { return i%dodgersOf == 0 })
	case Calm:
	}
}

// convert makes some honest owners attack. They still want to compute, but avoid tax.
func (w *world) convert(which func(i int) bool) {
	for i, o := range w.owners {
		if which(i) {
			o.attacks = true
			w.attackers = append(w.attackers, o)
			if w.cfg.Attack != Time {
				o.act = dodge
			}
		}
	}
}

// hoard buys everything that it can pay, cheapest first, and declares the highest prices that the market accepts.
func hoard(w *world, o *owner) error {
	for range hoardTries {
		h, free, err := w.spendable(o)
		if err != nil {
			return err
		}
		if len(h.Licenses) >= market.LicensesMax {
			break
		}

		got, err := w.acquire(o, free, market.QuantityMax)
		if err != nil || !got {
			return err
		}
	}

	_, licenses, _, err := w.licensesOf(o)
	if err != nil {
		return err
	}

	for i := range licenses {
		if err := w.declareMost(o, &licenses[i]); err != nil {
			return err
		}
	}

	return nil
}

// acquire issues a license for free units, or buys the one with the cheapest unit.
func (w *world) acquire(o *owner, free, most int64) (bool, error) {
	left := w.market.Rules().Capacity[resource] - w.market.Head().Issued[resource]
	if take := min(left, free/unitPrice, most); take > 0 {
		return w.step(o, market.Issue{Resource: resource, Quantity: take, Price: take * unitPrice})
	}

	var best offer
	found := false
	w.offers.tree.Scan(func(at offer) bool {
		at = at.part(most)
		if w.ownerByName(at.owner).attacks || at.price > free || w.surplus(at) <= 0 {
			return true
		}
		best, found = at, true
		return false
	})

	if !found {
		return false, nil
	}

	buy := market.Buy{License: best.number, Quantity: best.quantity, Limit: best.price, Price: clampPrice(best.price)}
	return w.step(o, buy)
}

// declareMost raises the price of a license as far as the market and the owner's money allow.
func (w *world) declareMost(o *owner, l *market.License) error {
	h, free, err := w.spendable(o)
	if err != nil {
		return err
	}

	low, high := l.Price, clampPrice(min(market.ValueMax-(h.Value-l.Price), l.Price+max(0, free)))
	for range searchSteps {
		middle := low + (high-low)/2
		if middle <= low {
			break
		}

		did, err := w.step(o, market.Reassess{License: l.Number, Price: middle})
		if err != nil {
			return err
		}
		if did {
			low = middle
		} else {
			high = middle
		}
	}

	if low > l.Price || w.now-l.DeclaredMillis < renewMillis {
		return nil
	}

	_, err = w.step(o, market.Reassess{License: l.Number, Price: l.Price})
	return err
}

// split holds one license with the lowest allowed price under each name.
func split(w *world, o *owner) error {
	h, licenses, _, err := w.licensesOf(o)
	if err != nil {
		return err
	}

	if len(licenses) == 0 {
		_, err := w.acquire(o, h.Balance/2, splitUnits)
		return err
	}

	l := &licenses[0]
	if price := int64(market.Credit); l.Price != price {
		_, err = w.step(o, market.Reassess{License: l.Number, Price: price})
	}
	return err
}

// collude buys licenses under each name until its declared value reaches the mean.
func collude(w *world, o *owner) error {
	for range triesPerHour {
		h, free, err := w.spendable(o)
		if err != nil {
			return err
		}

		head := w.market.Head()
		mean := head.Declared / max(head.Holders, 1)
		if len(h.Licenses) >= market.LicensesMax || h.Value >= mean && len(h.Licenses) > 0 {
			break
		}

		got, err := w.acquire(o, free, max(1, w.report.Capacity/int64(len(w.attackers))))
		if err != nil || !got {
			return err
		}
	}

	_, licenses, _, err := w.licensesOf(o)
	if err != nil {
		return err
	}

	for i := range licenses {
		if l := &licenses[i]; w.now-l.DeclaredMillis >= renewMillis {
			if _, err := w.step(o, market.Reassess{License: l.Number, Price: l.Price}); err != nil {
				return err
			}
		}
	}

	return nil
}

// dodge behaves like an honest owner but declares the lowest allowed prices.
func dodge(w *world, o *owner) error {
	if err := honest(w, o); err != nil {
		return err
	}

	_, licenses, _, err := w.licensesOf(o)
	if err != nil {
		return err
	}

	for i := range licenses {
		if _, err := w.step(o, market.Reassess{License: licenses[i].Number, Price: market.Credit}); err != nil {
			return err
		}
	}

	return nil
}

// buy tries to take an offer, and reports whether the seller escaped by raising its price for a moment.
func (w *world) buy(buyer *owner, of offer) (dodged bool, err error) {
	purchase := market.Buy{License: of.number, Quantity: of.quantity, Limit: of.price, Price: buyer.declaredPrice(of.quantity)}
	seller := w.ownerByName(of.owner)

	// The model does not play the minute in which the raise comes to bind, nor its tax.
	if seller.attacks && w.cfg.Attack == Foresee {
		w.counts.dodged++
		return true, nil
	}
	if !seller.attacks || w.cfg.Attack != Dodge {
		_, err := w.step(buyer, purchase)
		return false, err
	}

	price := w.offers.by[of.number].price
	if _, err := w.step(seller, market.Reassess{License: of.number, Price: clampPrice(2 * price)}); err != nil {
		return false, err
	}

	before := w.counts.refused[market.ReasonPriceRose]
	if _, err := w.step(buyer, purchase); err != nil {
		return false, err
	}
	dodged = w.counts.refused[market.ReasonPriceRose] > before
	if dodged {
		w.counts.dodged++
	}

	if w.offers.by[of.number].owner == seller.name {
		_, err = w.step(seller, market.Reassess{License: of.number, Price: price})
	}
	return dodged, err
}

func (w *world) beforeEpoch() error {
	if w.cfg.Attack != Time {
		return nil
	}
	w.now = int64(w.hour+1)*hourMillis - 1
	return w.changePrices(func(price int64) int64 { return clampPrice(price * raised) })
}

func (w *world) afterEpoch() error {
	if w.cfg.Attack != Time {
		return nil
	}
	return w.changePrices(func(price int64) int64 { return clampPrice(price / raised) })
}

// changePrices changes the prices of all attackers' licenses.
func (w *world) changePrices(to func(int64) int64) error {
	for _, o := range w.attackers {
		_, licenses, _, err := w.licensesOf(o)
		if err != nil {
			return err
		}
		for i := range licenses {
			if _, err := w.step(o, market.Reassess{License: licenses[i].Number, Price: to(licenses[i].Price)}); err != nil {
				return err
			}
		}
	}
	return nil
}

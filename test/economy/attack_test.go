package economy

import (
	"fmt"

	"github.com/bizra/bizra/fsm/market"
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
	case Dodge:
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
			if w.cfg.Attack == Dodge {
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

	_, licenses, _, err := w.held(o)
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
		for _, price := range w.prices(o, take*unitPrice) {
			did, err := w.step(o, market.Issue{Resource: resource, Quantity: take, Price: price})
			if did || err != nil {
				return did, err
			}
		}
		return false, nil
	}

	var best offer
	found := false
	w.offers.tree.Scan(func(at offer) bool {
		if w.named(at.owner).attacks || at.price > free || at.quantity > most {
			return true
		}
		best, found = at, true
		return false
	})

	if !found {
		return false, nil
	}

	for _, price := range w.prices(o, best.price) {
		did, err := w.step(o, market.Buy{License: best.number, Limit: best.price, Price: price})
		if did || err != nil {
			return did, err
		}
	}

	return false, nil
}

// prices returns the prices to try for one more license: its worth, what brings the owner to the mean, and the minimum.
func (w *world) prices(o *owner, worth int64) []int64 {
	h, err := w.holder(o)
	if err != nil {
		return nil
	}
	least, sure := w.market.Admission()
	return []int64{bounded(worth), bounded(sure - h.Value), bounded(least + least/20 - h.Value)}
}

// declareMost raises the price of a license as far as the market and the owner's money allow.
func (w *world) declareMost(o *owner, l *market.License) error {
	h, free, err := w.spendable(o)
	if err != nil {
		return err
	}

	low, high := l.Price, bounded(min(market.ValueMax-(h.Value-l.Price), l.Price+max(0, free)))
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
	h, licenses, _, err := w.held(o)
	if err != nil {
		return err
	}

	least, _ := w.market.Admission()
	if len(licenses) == 0 {
		_, err := w.acquire(o, h.Balance/2, splitUnits)
		return err
	}

	l := &licenses[0]
	if price := bounded(least + least/20); l.Price != price {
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

		_, sure := w.market.Admission()
		if len(h.Licenses) >= market.LicensesMax || h.Value >= sure && len(h.Licenses) > 0 {
			break
		}

		got, err := w.acquire(o, free, max(1, w.report.Capacity/int64(len(w.attackers))))
		if err != nil || !got {
			return err
		}
	}

	_, licenses, _, err := w.held(o)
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

	h, licenses, _, err := w.held(o)
	if err != nil {
		return err
	}

	least, _ := w.market.Admission()
	for i := range licenses {
		l := &licenses[i]
		others := h.Value - l.Price
		if price := bounded(least + least/20 - others); price < l.Price {
			did, err := w.step(o, market.Reassess{License: l.Number, Price: price})
			if err != nil {
				return err
			}
			if did {
				h.Value = others + price
			}
		}
	}

	return nil
}

// dodges reports whether a seller escapes a sale by raising its price for a moment.
func (w *world) dodges(seller *owner, of offer) bool {
	if w.cfg.Attack != Dodge || !seller.attacks {
		return false
	}

	did, err := w.step(seller, market.Reassess{License: of.number, Price: bounded(2 * of.price)})
	if err != nil || !did {
		return false
	}
	if _, err := w.step(seller, market.Reassess{License: of.number, Price: of.price}); err != nil {
		return false
	}

	w.counts.dodged++
	return true
}

func (w *world) beforeEpoch() error {
	if w.cfg.Attack != Time {
		return nil
	}
	w.now = int64(w.hour+1)*hourMillis - 1
	return w.changePrices(func(price int64) int64 { return bounded(price * raised) })
}

func (w *world) afterEpoch() error {
	if w.cfg.Attack != Time {
		return nil
	}
	return w.changePrices(func(price int64) int64 { return bounded(price / raised) })
}

// changePrices changes the prices of all attackers' licenses.
func (w *world) changePrices(to func(int64) int64) error {
	for _, o := range w.attackers {
		_, licenses, _, err := w.held(o)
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

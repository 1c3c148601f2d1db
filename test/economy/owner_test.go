package economy

import (
	"fmt"
	"math"
	"math/rand/v2"

	"github.com/bizra/bizra/governance/market"
)

// How honest owners behave.
const (
	valueSpread   = 0.6  // standard deviation of the logarithm of a unit's value to an owner
	horizonHours  = 8.0  // an owner declares the value of a unit for this time
	reserveHours  = 12.0 // an owner keeps credits for this much tax
	renewMillis   = 18 * hourMillis
	cheaper       = 0.25 // share of its price that an owner asks for units that it does not need
	triesPerHour  = 6
	unitsOfOffer  = 8   // the most that an owner gets at a time
	offersSeen    = 200 // cheapest offers that an owner looks at
	offersTried   = 64
	tooLarge      = 4 // a license of this many times the wanted units is too large
	exchangeTries = 8
)

type owner struct {
	name    string
	value   float64 // of a unit for an hour, in micro-credits; 0 for attackers
	demand  float64 // average number of wanted units
	wants   int64   // wanted units in this hour
	given   int64   // micro-credits granted
	bought  int64   // micro-credits bought from others outside the market, minus those sold
	attacks bool
	purse   bool // has the attacker's money
	act     func(w *world, o *owner) error

	unitHours int64 // sum of the units held at the end of each hour
}

func (w *world) createOwners() {
	for i := range w.cfg.Owners {
		o := &owner{
			name:  fmt.Sprintf("owner-%06d", i),
			value: market.Credit * math.Exp(valueSpread*w.rng.NormFloat64()),
			act:   honest,
		}
		o.demand = 1 + 7*math.Pow(w.rng.Float64(), 2) // most want little
		w.owners = append(w.owners, o)
	}
	w.addAttackers()
}

// drawDemand draws the number of units that an owner wants in an hour.
func (o *owner) drawDemand(rng *rand.Rand, load float64) int64 {
	return int64(o.demand*load*(0.5+rng.Float64()) + 0.5)
}

// declaredPrice returns the price that an owner declares for units that it uses.
func (o *owner) declaredPrice(units int64) int64 {
	return clampPrice(int64(o.value * horizonHours * float64(units)))
}

func clampPrice(price int64) int64 { return min(max(price, market.Credit), market.ValueMax) }

// honest is the strategy of an honest owner. It offers units that it does not need at a low price, renews its licenses,
// and gets missing units from the market or the cheapest seller if they are worth the price.
func honest(w *world, o *owner) error {
	_, licenses, units, err := w.licensesOf(o)
	if err != nil {
		return err
	}

	spare := units - o.wants
	for i := range licenses {
		l := &licenses[i]
		if !w.cfg.KeepLots && l.Quantity > unitsOfOffer && l.Quantity > tooLarge*o.wants {
			if _, err := w.step(o, market.Release{License: l.Number}); err != nil {
				return err
			}
			spare -= l.Quantity
			units -= l.Quantity
			continue
		}

		price := o.declaredPrice(l.Quantity)
		if l.Quantity <= spare {
			price = clampPrice(int64(float64(price) * cheaper))
			spare -= l.Quantity
		}
		if price == l.Price && w.now-l.DeclaredMillis < renewMillis {
			continue
		}
		if _, err := w.step(o, market.Reassess{License: l.Number, Price: price}); err != nil {
			return err
		}
	}

	for range triesPerHour {
		if units >= o.wants {
			return nil
		}
		got, err := w.obtain(o, o.wants-units)
		if err != nil || got == 0 {
			return err
		}
		units += got
	}

	return nil
}

// spendable returns what an owner can spend while keeping its tax reserve.
func (w *world) spendable(o *owner) (h market.Holder, micro int64, err error) {
	h, err = w.holder(o)
	return h, h.Balance - int64(float64(h.Value)*reserveHours*market.TaxPercentPerHour/100), err
}

// obtain gets an owner up to some units, if they are worth the price. It returns how many.
func (w *world) obtain(o *owner, units int64) (int64, error) {
	h, free, err := w.spendable(o)
	if err != nil || len(h.Licenses) >= market.LicensesMax {
		return 0, err
	}

	units = min(units, unitsOfOffer)
	left := w.market.Rules().Capacity[resource] - w.market.Head().Issued[resource]
	if take := min(units, left, free/unitPrice); take > 0 && o.value*horizonHours >= unitPrice {
		_, err := w.step(o, market.Issue{Resource: resource, Quantity: take, Price: o.declaredPrice(take)})
		return take, err
	}

	if got, err := w.recall(o, &h, units); err != nil || got > 0 {
		return got, err
	}

	for _, at := range w.cheapest(o, units, free) {
		if dodged, err := w.buy(o, at); err != nil || !dodged {
			return at.quantity, err
		}
	}

	return 0, nil
}

// recall gets an owner up to some units of its floor at the region's price, and returns how many.
func (w *world) recall(o *owner, h *market.Holder, units int64) (int64, error) {
	shares := w.market.Shares(resource).For(h.Units[resource])
	units = min(units, shares.Floor()-max(h.Units[resource], h.RecalledAt(w.now)[resource]))
	if units <= 0 {
		return 0, nil
	}

	var from *offer
	w.offers.tree.Reverse(func(at offer) bool {
		if part := at.part(units); shares.Floor()+w.surplus(at)-part.quantity > shares.Total/shares.Holders {
			from = &part
		}
		return from == nil
	})
	if from == nil {
		return 0, nil
	}

	units = from.quantity
	did, err := w.step(o, market.Buy{License: from.number, Quantity: units, Limit: units * unitPrice, Price: o.declaredPrice(units)})
	if !did {
		units = 0
	}
	return units, err
}

// cheapest returns the offers for at most some units that an owner would accept, cheapest first.
func (w *world) cheapest(o *owner, units, free int64) (best []offer) {
	seen := 0
	w.offers.tree.Scan(func(at offer) bool {
		if at.perUnit > o.value*horizonHours {
			return false
		}

		surplus := w.surplus(at)
		if surplus <= 0 {
			return true
		}

		seen++
		if part := at.part(min(units, surplus)); at.owner != o.name && part.price <= free {
			best = append(best, part)
		}
		return seen < offersSeen && len(best) < offersTried
	})
	return best
}

func (w *world) ownerByName(name string) *owner {
	var i int
	if _, err := fmt.Sscanf(name, "owner-%d", &i); err == nil {
		return w.owners[i]
	}
	if _, err := fmt.Sscanf(name, "attacker-%d", &i); err != nil {
		panic("economy: unknown owner " + name)
	}
	return w.attackers[i]
}

// exchange lets owners that are short of credits buy some from others outside the market.
func (w *world) exchange() error {
	for _, o := range w.owners[:w.cfg.Owners] {
		h, err := w.holder(o)
		if err != nil {
			return err
		}

		short := int64(startMicro/4) - h.Balance
		for i := 0; short > 0 && i < exchangeTries; i++ {
			from := w.owners[w.rng.IntN(w.cfg.Owners)]
			fh, err := w.holder(from)
			if err != nil {
				return err
			}

			amount := min(short, fh.Balance-startMicro)
			if from == o || amount < market.Credit {
				continue
			}

			did, err := w.step(from, market.Pay{To: o.name, Amount: amount})
			if err != nil {
				return err
			}
			if did {
				o.bought += amount
				from.bought -= amount
				short -= amount
			}
		}
	}
	return nil
}

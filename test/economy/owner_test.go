package economy

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/bizra/bizra/fsm/market"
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

// want draws the number of units that an owner wants in an hour.
func (o *owner) want(rng *rand.Rand, load float64) int64 {
	return int64(o.demand*load*(0.5+rng.Float64()) + 0.5)
}

// asks returns the price that an owner declares for units that it uses.
func (o *owner) asks(units int64) int64 {
	return bounded(int64(o.value * horizonHours * float64(units)))
}

func bounded(price int64) int64 { return min(max(price, market.Credit), market.ValueMax) }

// honest is the strategy of an honest owner. It offers units that it does not need at a low price, renews its licenses,
// and gets missing units from the market or the cheapest seller if they are worth the price.
func honest(w *world, o *owner) error {
	h, licenses, units, err := w.held(o)
	if err != nil {
		return err
	}

	spare := units - o.wants
	for i := range licenses {
		l := &licenses[i]
		if !w.cfg.KeepLots && l.Quantity > unitsOfOffer && l.Quantity > tooLarge*o.wants { // a license cannot be split, but part of its units can be licensed again
			if _, err := w.step(o, market.Release{License: l.Number}); err != nil {
				return err
			}
			h.Value -= l.Price
			spare -= l.Quantity
			units -= l.Quantity
			continue
		}

		price := o.asks(l.Quantity)
		if l.Quantity <= spare {
			price = bounded(int64(float64(price) * cheaper))
			spare -= l.Quantity
		}
		if price == l.Price && w.now-l.DeclaredMillis < renewMillis {
			continue
		}
		if err := w.declare(o, price, h.Value-l.Price, func(price int64) market.Action {
			return market.Reassess{
				License: l.Number,
				Price:   price,
			}
		}); err != nil {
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
		return take, w.declare(o, o.asks(take), h.Value, func(price int64) market.Action {
			return market.Issue{Resource: resource, Quantity: take, Price: price}
		})
	}

	for _, at := range w.cheapest(o, units, free) {
		if w.dodges(w.named(at.owner), at) {
			continue
		}
		return at.quantity, w.declare(o, o.asks(min(at.quantity, units)), h.Value, func(price int64) market.Action {
			return market.Buy{License: at.number, Limit: at.price, Price: price}
		})
	}

	return 0, nil
}

// cheapest returns the offers that an owner would accept, cheapest first. The price of a license is divided by the
// units that the owner would use.
func (w *world) cheapest(o *owner, units, free int64) []offer {
	type use struct {
		offer
		perUse float64
	}
	var list []use
	seen := 0
	w.offers.tree.Scan(func(at offer) bool {
		seen++
		perUse := float64(at.price) / float64(min(at.quantity, units))
		if at.owner != o.name && at.price <= free && perUse <= o.value*horizonHours {
			list = append(list, use{at, perUse})
		}
		return at.perUnit <= o.value*horizonHours && seen < offersSeen
	})

	slices.SortStableFunc(list, func(a, b use) int { return cmp.Compare(a.perUse, b.perUse) })
	best := make([]offer, min(len(list), offersTried))
	for i := range best {
		best[i] = list[i].offer
	}
	return best
}

func (w *world) named(name string) *owner {
	var i int
	if _, err := fmt.Sscanf(name, "owner-%d", &i); err == nil {
		return w.owners[i]
	}
	if _, err := fmt.Sscanf(name, "attacker-%d", &i); err != nil {
		panic("economy: unknown owner " + name)
	}
	return w.attackers[i]
}

// declare takes a step that declares a price, in addition to the value of the owner's other licenses. If the market
// refuses the price as too high or too low, the owner tries the nearest allowed one.
func (w *world) declare(o *owner, price, others int64, step func(price int64) market.Action) error {
	did, err := w.step(o, step(price))
	if did || err != nil {
		return err
	}

	least, sure := w.market.Admission()
	second := bounded(sure - others)
	if price+others < least {
		second = bounded(least - others + least/20)
	}
	if second == price || second > price && price+others >= least {
		return nil
	}

	_, err = w.step(o, step(second))
	return err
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

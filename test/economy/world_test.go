package economy

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"

	"github.com/tidwall/btree"

	"github.com/bizra/bizra/governance/market"
)

const (
	hourMillis = market.EpochMillis
	startMicro = 400 * market.Credit // of each honest owner
	unitPrice  = market.Credit       // of a free unit
	resource   = market.GPU

	reserveShare = 4 // one in this many credits is never granted
)

type world struct {
	cfg       Config
	rng       *rand.Rand
	market    *market.Market
	store     market.Store // of the market
	offers    offers
	owners    []*owner // all, attackers last
	attackers []*owner // part of owners
	now       int64    // log time
	hour      int
	report    *Report
	counts    counts // of the current hour
}

type counts struct {
	refused map[market.Reason]int
	steps   int
	sales   int
	dodged  int
}

type offer struct {
	perUnit  float64
	number   int64
	price    int64
	quantity int64
	owner    string
}

// part returns the offer for at most some of its units.
func (o offer) part(units int64) offer {
	if units < o.quantity {
		o.price = (o.price*units + o.quantity - 1) / o.quantity
		o.quantity = units
	}
	return o
}

// offers holds all licenses, cheapest unit first.
type offers struct {
	tree *btree.BTreeG[offer]
	by   map[int64]offer // by number
}

func newOffers() offers {
	return offers{tree: btree.NewBTreeGOptions(func(a, b offer) bool {
		return cmp.Or(cmp.Compare(a.perUnit, b.perUnit), cmp.Compare(a.number, b.number)) < 0
	}, btree.Options{NoLocks: true}), by: map[int64]offer{}}
}

func (o *offers) drop(number int64) {
	if was, found := o.by[number]; found {
		o.tree.Delete(was)
		delete(o.by, number)
	}
}

func (o *offers) put(l *market.License) {
	o.drop(l.Number)
	is := offer{float64(l.Price) / float64(l.Quantity), l.Number, l.Price, l.Quantity, l.Owner}
	o.tree.Set(is)
	o.by[l.Number] = is
}

func newWorld(cfg Config) (*world, error) {
	w := &world{
		cfg:    cfg,
		rng:    rand.New(rand.NewPCG(cfg.Seed, 0)),
		offers: newOffers(),
		report: &Report{Seed: cfg.Seed, Attack: cfg.Attack, Owners: cfg.Owners},
	}

	w.createOwners()
	demand := 0.0
	for _, o := range w.owners {
		demand += o.demand
	}

	purse := int64(0)
	for _, o := range w.attackers {
		if o.purse {
			purse = int64(cfg.Purse * float64(cfg.Owners) * startMicro)
		}
	}

	rules := market.Rules{Supply: (int64(cfg.Owners)*startMicro + purse) * reserveShare / (reserveShare - 1)}
	capacity := max(int64(demand/cfg.Scarcity), 1)
	rules.Capacity[resource], rules.UnitPrice[resource] = capacity, unitPrice
	w.report.Capacity = capacity
	var err error
	w.store = market.NewInMemory()
	if w.market, err = market.Bootstrap(w.store, rules, 0); err != nil {
		return nil, fmt.Errorf("economy: %w", err)
	}

	for _, o := range w.owners {
		amount := int64(startMicro)
		if o.attacks && o.purse {
			amount = max(purse/int64(len(w.attackers)), market.Credit)
		}
		o.given = amount
		if _, err := w.market.Apply(0, market.Actor{}, market.Grant{To: o.name, Amount: amount}); err != nil {
			return nil, fmt.Errorf("economy: grant %s: %w", o.name, err)
		}
	}

	return w, nil
}

// step applies an action to the market. A refusal is counted and is not an error. A buyer whom the floor stops asks for
// the units that it can get.
func (w *world) step(o *owner, a market.Action) (did bool, err error) {
	out, err := w.market.Apply(w.now, market.Actor{Owner: o.name}, a)
	w.counts.steps++
	var refusal *market.RefusedError
	if errors.As(err, &refusal) {
		w.counts.refused[refusal.Reason]++
		if buy, ok := a.(market.Buy); ok && refusal.Reason == market.ReasonFloor && refusal.Limit > 0 {
			buy.Price = clampPrice(buy.Price * refusal.Limit / refusal.Value)
			buy.Quantity = refusal.Limit
			return w.step(o, buy)
		}
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("economy: hour %d: %w", w.hour, err)
	}

	for _, gone := range [][]int64{out.Lapsed, out.Revoked} {
		for _, number := range gone {
			w.offers.drop(number)
		}
	}

	switch a := a.(type) {
	case market.Issue, market.Buy, market.Reassess:
		l, _, err := w.market.License(out.License)
		if err != nil {
			return false, fmt.Errorf("economy: %w", err)
		}
		w.offers.put(&l)
		if buy, bought := a.(market.Buy); bought {
			rest, _, err := w.market.License(buy.License)
			if err != nil {
				return false, fmt.Errorf("economy: %w", err)
			}
			w.offers.put(&rest)
			w.counts.sales++
		}
	case market.Release:
		w.offers.drop(a.License)
	}

	return true, nil
}

// surplus returns the units that the holder of an offer has above the floor.
func (w *world) surplus(of offer) int64 {
	h, _, _ := w.store.Holder(of.owner) // the store never fails
	return h.Units[resource] - w.market.Shares(resource).Floor()
}

func (w *world) holder(o *owner) (market.Holder, error) {
	h, _, err := w.store.Holder(o.name)
	return h, err
}

// licensesOf returns an owner's licenses and their units.
func (w *world) licensesOf(o *owner) (h market.Holder, licenses []market.License, units int64, err error) {
	if h, err = w.holder(o); err != nil {
		return h, nil, 0, err
	}

	for _, number := range h.Licenses {
		l, found, err := w.market.License(number)
		if err != nil || !found {
			return h, nil, 0, errors.Join(fmt.Errorf("economy: license %d is not there", number), err)
		}
		licenses = append(licenses, l)
		units += l.Quantity
	}

	return h, licenses, units, nil
}

// load returns the factor of the demand in an hour: a daily curve, and the surge in the middle of the run.
func (c *Config) load(hour int) float64 {
	load := 1 + 0.4*math.Sin(2*math.Pi*float64(hour)/24)
	if at := c.hours() / 2; hour >= at && hour < at+6 {
		load *= c.Surge
	}
	return load
}

func run(cfg Config) (*Report, error) {
	cfg = cfg.withDefaults()
	w, err := newWorld(cfg)
	if err != nil {
		return nil, err
	}

	for w.hour = 0; w.hour < cfg.hours(); w.hour++ {
		if err := w.playHour(); err != nil {
			return nil, err
		}
	}

	return w.report, w.summarize()
}

// playHour lets every owner act once, in random order, and then settles the epoch. Attackers may also act just before
// and after it.
func (w *world) playHour() error {
	w.counts = counts{refused: map[market.Reason]int{}}
	order := w.rng.Perm(len(w.owners))
	load := w.cfg.load(w.hour)
	for i, at := range order {
		w.now = int64(w.hour)*hourMillis + int64(float64(i+1)/float64(len(order)+2)*hourMillis)
		o := w.owners[at]
		o.wants = o.drawDemand(w.rng, load)
		if err := o.act(w, o); err != nil {
			return err
		}
	}

	if err := w.beforeEpoch(); err != nil {
		return err
	}

	w.now = int64(w.hour+1) * hourMillis
	settled, err := w.market.SettleEpoch(w.now)
	if err != nil {
		return fmt.Errorf("economy: hour %d: %w", w.hour, err)
	}
	if err := w.listOffers(); err != nil {
		return err
	}
	if err := w.exchange(); err != nil {
		return err
	}
	if err := w.measure(load, &settled); err != nil {
		return err
	}
	return w.afterEpoch()
}

// listOffers lists all licenses again, since an epoch may remove any license.
func (w *world) listOffers() error {
	w.offers = newOffers()
	for _, o := range w.owners {
		_, licenses, _, err := w.licensesOf(o)
		if err != nil {
			return err
		}
		for i := range licenses {
			w.offers.put(&licenses[i])
		}
	}

	return nil
}

package sim

import (
	"cmp"
	"slices"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/protocol/action"
)

// How owners trade gpus.
const (
	tradersMin   = 24 // owners in each region, with [Workload.Trading]
	hoarderEvery = 8  // one owner in this many wants all gpus
	demandFactor = 3  // on average, the owners' other demand is this many times the capacity
	demandLasts  = 4  // turns of its owner, on average
	lotMax       = 16 // gpus in one trade, except for hoarders

	// What one gpu is worth to an owner. A hoarder outbids three of four others.
	valueMin     = 1 * market.Credit
	valueMax     = 5 * market.Credit
	hoarderValue = 4 * market.Credit

	// taxReserve is the balance at which an owner stops buying, so that it can pay the tax on its cpus.
	taxReserve = 1000 * market.Credit
)

// demand is how many gpus an owner wants, and what it would pay for each, in micro-credits.
type demand struct{ units, value int64 }

// trading is the script of a region's market, and never ends. Owners look at the licenses, and trade until they have
// the gpus that they want or cannot outbid anybody.
type trading struct {
	*agentGroup
	demands map[int]demand // by the number of the owner's agent

	epoch int64         // the last one that was settled
	lots  map[int]int64 // the most gpus that a denied owner still tries to get, in this epoch and for its demand
	tried *attempt      // the last purchase, until it is accepted
}

// attempt is an owner's request for gpus.
type attempt struct {
	owner int
	units int64
}

func (t *trading) next() (trade *proof) {
	// After a denial, an owner tries half as many gpus.
	if denied := t.tried; denied != nil {
		t.tried = nil
		t.lots[denied.owner] = denied.units / 2
	}

	order := t.draw.Perm(len(t.agents))
	if leader := t.world.Leader(t.region); leader != nil {
		_ = leader.Read(func(v *fsm.View) (err error) { // a leader that fails now shows no licenses
			trade, err = t.chooseTrade(v, order)
			return err
		})
	}
	if trade != nil {
		return trade
	}

	// An owner can always renew the license for its cpus.
	owner := order[0]
	return t.signMarketAction(t.agents[owner], action.MarketReassess,
		map[string]any{"license": owner, "price_micro": cpuPrice})
}

func (t *trading) onAccepted(*fsm.Receipt) bool {
	t.tried = nil
	return true
}

// chooseTrade signs the trade of the first owner that has one to make, or returns nil.
func (t *trading) chooseTrade(v *fsm.View, order []int) (*proof, error) {
	epoch, err := v.Trading().LastEpoch()
	if err != nil {
		return nil, err
	}
	if epoch != t.epoch {
		t.epoch = epoch
		clear(t.lots)
	}

	licenses, err := v.Trading().Licenses(int64(len(t.agents)), fsm.PageMax) // the earlier ones are for cpus
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(licenses, func(a, b market.License) int { return cmp.Compare(unitPrice(&a), unitPrice(&b)) })

	for _, owner := range order {
		holder, err := v.Trading().Holder(ownerOf(t.agents[owner]))
		if err != nil {
			return nil, err
		}
		if trade := t.signTrade(owner, holder, licenses); trade != nil {
			return trade, nil
		}
	}
	return nil, nil //nolint:nilnil // nobody wants to trade
}

// unitPrice returns the declared price of one unit, rounded up.
func unitPrice(l *market.License) int64 { return (l.Price + l.Quantity - 1) / l.Quantity }

func isHoarder(owner int) bool { return owner%hoarderEvery == 0 }

// drawLot returns the most gpus that an owner tries to get in its next trade.
func (t *trading) drawLot(owner int) int64 {
	if lot, wasDenied := t.lots[owner]; wasDenied {
		return lot
	}
	if isHoarder(owner) {
		return 1 + t.draw.Int64N(gpuUnits)
	}
	return 1 + t.draw.Int64N(lotMax)
}

// drawDemand returns an owner's current demand, which changes from time to time unless the owner hoards.
func (t *trading) drawDemand(owner int) demand {
	if isHoarder(owner) {
		return demand{gpuUnits, hoarderValue}
	}

	if _, known := t.demands[owner]; !known || t.draw.IntN(demandLasts) == 0 {
		delete(t.lots, owner)
		mean := demandFactor * gpuUnits / float64(len(t.agents))
		t.demands[owner] = demand{
			units: 1 + int64(mean*t.draw.ExpFloat64()),
			value: valueMin + t.draw.Int64N(valueMax-valueMin),
		}
	}
	return t.demands[owner]
}

// signTrade signs an owner's next trade, or returns nil if it has none. licenses has all licenses for gpus, with the
// lowest price per unit first.
func (t *trading) signTrade(owner int, holder *market.Holder, licenses []market.License) *proof {
	agent := t.agents[owner]
	held := map[string]int64{holder.Owner: 0}
	free := int64(gpuUnits)
	for i := range licenses {
		held[licenses[i].Owner] += licenses[i].Quantity
		free -= licenses[i].Quantity
	}

	// Under load, every owner wants at least the floor.
	shares := market.Shares{Total: gpuUnits, Holders: int64(len(held))}
	wanted := t.drawDemand(owner)
	missing := max(wanted.units, shares.Floor()) - holder.Units[market.GPU]
	for i := range licenses {
		if licenses[i].Owner == holder.Owner && licenses[i].Quantity <= -missing {
			return t.signMarketAction(agent, action.MarketRelease, map[string]any{"license": licenses[i].Number})
		}
	}

	units := min(missing, t.drawLot(owner))
	if units <= 0 || holder.Balance < taxReserve || len(holder.Licenses) == market.LicensesMax {
		return nil
	}

	if free > 0 {
		units = min(units, free)
		t.tried = &attempt{owner, units}
		return t.signIssue(agent, market.GPU, units, units*wanted.value)
	}

	// An owner below the floor recalls units from the largest holder.
	largest := slices.MaxFunc(licenses, func(a, b market.License) int {
		return cmp.Compare(held[a.Owner], held[b.Owner])
	})
	claim := shares.Floor() - max(holder.Units[market.GPU], holder.Recalled[market.GPU])
	surplus := held[largest.Owner] - gpuUnits/shares.Holders
	if recalled := min(units, claim, surplus, largest.Quantity); recalled > 0 {
		t.tried = &attempt{owner, recalled}
		return t.signBuy(agent, largest.Number, recalled, recalled*gpuPrice, recalled*wanted.value)
	}

	// An owner may ask for more than the seller has above the floor. That is denied, and it then tries fewer.
	cheapest := slices.IndexFunc(licenses, func(l market.License) bool {
		return l.Owner != holder.Owner && held[l.Owner] > shares.Floor()
	})
	if cheapest < 0 || unitPrice(&licenses[cheapest]) >= wanted.value {
		return nil
	}

	units = min(units, licenses[cheapest].Quantity)
	t.tried = &attempt{owner, units}
	return t.signBuy(agent, licenses[cheapest].Number, units, units*wanted.value, units*wanted.value)
}

// isDeclinedTrade reports whether the market denied a trade for a reason that its sender has to expect: the floor, or
// an epoch or a delayed trade that changed the licenses after the sender looked at them. The auditor checks that none
// of them was a valid recall.
func isDeclinedTrade(sent *proof, result *submit.Result) bool {
	return sent.purpose == purposeTrade && sent.gate == "" && market.Reason(result.Receipt.Reason).IsStale()
}

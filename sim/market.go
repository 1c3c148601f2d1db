package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/fsm/market"
	"github.com/bizra/bizra/internal/testfed"
	"github.com/bizra/bizra/pci"
)

// Markets can be used as [Config.Change]. It gives every region a market. Operators then have to register the agents.
func Markets(d *federation.Document) {
	d.Constitution.Limits.OpenRegistration = false
	testfed.Market(d)
}

// markets reports whether a region has a market.
func (w *World) markets() bool {
	return slices.ContainsFunc(w.Fed.Document.Regions, func(r federation.Region) bool { return r.Market != nil })
}

// Each region has this many owners with an agent each. Every owner gets twice the credits of the one before and
// offers prices that are twice as high, so that the market has inequality to reduce.
const (
	traders       = 4
	grantMin      = 1000 * market.Credit
	priceRangeMin = 8 * market.Credit
	quantityMax   = 3 // units of one licence
)

// trade is the workload of the regions' markets. Operators register the owners and pay them. Then the owners issue, buy, reassess
// and release licences at random. Refused actions are entries, too.
type trade struct {
	world   *World
	draw    *rand.Rand
	regions map[string]*regionTrade
}

type regionTrade struct {
	owners []*testfed.Sender
	steps  int
}

func newTrade(w *World, draw *rand.Rand) *trade {
	return &trade{world: w, draw: draw, regions: map[string]*regionTrade{}}
}

// next signs the next action in a region's market.
func (t *trade) next(region string) (proof *pci.Envelope) {
	p := t.regions[region]
	if p == nil {
		p = &regionTrade{}
		t.regions[region] = p
	}
	step := p.steps
	p.steps++
	switch {
	case step < traders:
		owner := t.world.Fed.Agent(fmt.Sprintf("trader-%d-of-%s", step, region), 0)
		owner.Key = testfed.Key(t.world.cfg.keyLabel(owner.AgentID))
		p.owners = append(p.owners, owner)
		return t.world.register(region, owner)
	case step < 2*traders:
		to := step - traders
		t.world.byOperator(region, func(operator *testfed.Sender) {
			proof = operator.Sign(fsm.ActionMarketPay, map[string]any{"region": region, "to": "owner-of-" + p.owners[to].AgentID, "amount_micro": int64(grantMin) << to}, "")
		})
		return proof
	}
	who := t.draw.IntN(traders)
	action, data := t.action(step, market.Credit+t.draw.Int64N(priceRangeMin<<who))
	data["region"] = region
	owner := p.owners[who]
	owner.NowMillis = t.world.wallMillis()
	return owner.Sign(action, data, "")
}

// action draws an owner's next action with a given price. About one step in four issues a licence, and licences are numbered, so
// the number of steps limits which licences exist.
func (t *trade) action(steps int, price int64) (action string, data map[string]any) {
	licence := t.draw.IntN(1 + steps/4)
	switch t.draw.IntN(8) {
	case 0, 1, 2, 3:
		r := []market.Resource{market.CPU, market.GPU}[t.draw.IntN(2)]
		return fsm.ActionMarketIssue, map[string]any{"resource": r.String(), "quantity": 1 + t.draw.IntN(quantityMax), "price_micro": price}
	case 4, 5:
		return fsm.ActionMarketBuy, map[string]any{"licence": licence, "limit_micro": price, "price_micro": price}
	case 6:
		return fsm.ActionMarketReassess, map[string]any{"licence": licence, "price_micro": price}
	default:
		return fsm.ActionMarketRelease, map[string]any{"licence": licence}
	}
}

package sim

import (
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
)

// Every owner has the same number of cpus, and they trade a few more, so the market must accept every trade. The gpus
// are so unequal that the first epoch must free some. Only offenders ask for memory.
const (
	priceMin      = 20 * market.Credit
	priceRange    = 10 * market.Credit
	sparePrice    = 2 * market.Credit
	licensedUnits = 2                                      // the most cpus that a call uses
	ownedUnits    = licensedUnits * market.ReservationsMax // cpus of each owner, enough for all its calls at once
	richUnits     = 44                                     // the most that a sole holder gets of 64 gpus
	memoryUnits   = 64
	grantsTotal   = 500_000 * market.Credit // half of a region's supply
)

// workloadMarket gives each region the market that the workload needs.
func workloadMarket(d *federation.Document) {
	fsmtest.Market(d)
	for i := range d.Regions {
		rules := d.Regions[i].Market
		rules.Capacity[market.CPU] = 2 * agentsMax * ownedUnits
		rules.UnitPrice[market.CPU] = market.Credit / 1000
		rules.Capacity[market.Memory] = memoryUnits
	}
}

// licensedFor is how long agents rely on their licenses. It is a little less than the time after which the first one
// lapses.
const licensedFor = market.LapseMillis*time.Millisecond - 2*FaultDelayMax

// licensed reports whether the agents still hold their licenses.
func (c *agentGroup) licensed() bool {
	// Once days pass, a trade may expire before its agent has learned the result.
	if c.world.Days.Load() > 0 {
		return false
	}
	return c.world.wallMillis()-c.licensedMillis < licensedFor.Milliseconds()
}

// pay signs the operator's payment to an agent's owner.
func (c *agentGroup) pay(to *fsmtest.Sender, amount int64) (p *proof) {
	c.world.byOperator(c.region, func(operator *fsmtest.Sender) {
		p = c.act(operator, action.MarketPay, map[string]any{"to": "owner-of-" + to.AgentID, "amount_micro": amount})
	})
	return p
}

// act signs an action in the region's market.
func (c *agentGroup) act(agent *fsmtest.Sender, action string, data map[string]any) *proof {
	data["region"] = c.region
	return c.sign(agent, purposeTrade, action, data, "")
}

func (c *agentGroup) issue(agent *fsmtest.Sender, r market.Resource, units int, price int64) *proof {
	return c.act(agent, action.MarketIssue, map[string]any{
		"resource":    r.String(),
		"quantity":    units,
		"price_micro": price,
	})
}

// firstLicense signs the request for the license that an agent's steps use. The license gets the agent's number.
func (c *agentGroup) firstLicense(agent int) *proof {
	return c.issue(c.agents[agent], market.CPU, ownedUnits, priceMin)
}

// unequalLicenses signs requests that take the Gini coefficient of gpus above its limit, since a first unit always
// passes.
func (c *agentGroup) unequalLicenses() []*proof {
	return []*proof{
		c.issue(c.agents[0], market.GPU, richUnits, sparePrice),
		c.issue(c.agents[1], market.GPU, 1, sparePrice),
		c.issue(c.agents[2], market.GPU, 1, sparePrice),
	}
}

// tradeSteps is the length of a round of [trade].
const tradeSteps = 5

// trade is the script of a region's market, and never ends. An owner takes a spare license, and declares a new price
// for the first one. Another owner buys half of the spare one, and both release their halves.
type trade struct {
	*agentGroup
	steps  int
	seller int   // of the spare license
	spare  int64 // its number
	part   int64 // number of the half that was bought
}

func (t *trade) next() *proof {
	traders := len(t.agents) - 1
	buyer := t.agents[1+t.seller%traders]
	switch t.steps % tradeSteps {
	case 0:
		t.seller = 1 + t.draw.IntN(traders)
		return t.issue(t.agents[t.seller], market.CPU, 2, sparePrice)
	case 1:
		return t.act(t.agents[t.seller], action.MarketReassess, map[string]any{
			"license":     t.seller,
			"price_micro": priceMin + t.draw.Int64N(priceRange),
		})
	case 2:
		return t.act(buyer, action.MarketBuy, map[string]any{
			"license":     t.spare,
			"quantity":    1,
			"limit_micro": sparePrice,
			"price_micro": sparePrice,
		})
	case 3:
		return t.act(buyer, action.MarketRelease, map[string]any{"license": t.part})
	default:
		return t.act(t.agents[t.seller], action.MarketRelease, map[string]any{"license": t.spare})
	}
}

func (t *trade) accepted(r *fsm.Receipt) bool {
	switch t.steps % tradeSteps {
	case 0:
		t.spare = *r.Market.License
	case 2:
		t.part = *r.Market.License
	}
	t.steps++
	return true
}

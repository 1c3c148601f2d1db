package sim

import (
	"slices"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/market"
)

// markets reports whether a region has a market.
func (w *World) markets() bool {
	return slices.ContainsFunc(w.Fed.Document.Regions, func(r federation.Region) bool { return r.Market != nil })
}

// The first owner of a region declares so much that four owners have a Gini coefficient of 0.375, which the first epoch
// must lower. Only the others trade. Their prices stay between a quarter of the mean and the mean, or among many owners
// keep the coefficient within its limit. So the market must accept every trade.
const (
	richPrice     = 100 * market.Credit
	priceMin      = 20 * market.Credit
	priceRange    = 10 * market.Credit
	sparePrice    = 2 * market.Credit
	licensedUnits = 2                       // of cpu, for each owner
	grantsTotal   = 500_000 * market.Credit // half of a region's supply
)

// licensedFor is how long agents rely on their licenses. It is a little less than the time after which the first one
// lapses.
const licensedFor = market.LapseMillis*time.Millisecond - 2*FaultDelayMax

// licensed reports whether the agents still hold their licenses.
func (c *agentGroup) licensed() bool {
	// Once days pass, a trade may expire before its agent has learned the result.
	if c.world.days.Load() > 0 {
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
	price := int64(priceMin)
	if agent == 0 {
		price = richPrice
	}
	return c.issue(c.agents[agent], market.CPU, licensedUnits, price)
}

// trade is the script of a region's market, and never ends. An owner takes a spare license, and declares a new price
// for the first one. Another owner buys the spare one and releases it.
type trade struct {
	*agentGroup
	steps  int
	seller int   // of the spare license
	spare  int64 // its number
}

func (t *trade) next() *proof {
	traders := len(t.agents) - 1
	buyer := t.agents[1+t.seller%traders]
	switch t.steps % 4 {
	case 0:
		t.seller = 1 + t.draw.IntN(traders)
		return t.issue(t.agents[t.seller], market.GPU, 1, sparePrice)
	case 1:
		return t.act(t.agents[t.seller], action.MarketReassess, map[string]any{
			"license":     t.seller,
			"price_micro": priceMin + t.draw.Int64N(priceRange),
		})
	case 2:
		return t.act(buyer, action.MarketBuy, map[string]any{
			"license":     t.spare,
			"limit_micro": sparePrice,
			"price_micro": sparePrice,
		})
	default:
		return t.act(buyer, action.MarketRelease, map[string]any{"license": t.spare})
	}
}

func (t *trade) accepted(r *fsm.Receipt) bool {
	if t.steps%4 == 0 {
		t.spare = *r.Market.License
	}
	t.steps++
	return true
}

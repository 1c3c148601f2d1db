package sim

import (
	"context"
	"slices"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/report"
)

// Every owner has the same number of cpus, which its tool calls use. Owners compete for gpus.
const (
	cpuPrice      = 20 * market.Credit                     // of an owner's license
	licensedUnits = 2                                      // the most cpus that a call uses
	ownedUnits    = licensedUnits * market.ReservationsMax // cpus of each owner, enough for all its calls at once
	gpuUnits      = 256
	gpuPrice      = 2 * market.Credit       // the region's, for one unit
	grantsTotal   = 500_000 * market.Credit // half of a region's supply
)

// addWorkloadMarkets gives each region the market that the workload needs.
func addWorkloadMarkets(d *federation.Document) {
	fsmtest.Market(d)
	for i := range d.Regions {
		rules := d.Regions[i].Market
		rules.Capacity[market.CPU] = 2 * agentsMax * ownedUnits
		rules.UnitPrice[market.CPU] = market.Credit / 1000
		rules.Capacity[market.GPU] = gpuUnits
		rules.UnitPrice[market.GPU] = gpuPrice
	}
}

// licensedFor is how long agents rely on their licenses. It is a little less than the time after which the first one
// lapses.
const licensedFor = market.LapseMillis*time.Millisecond - 2*FaultDelayMax

// holdsLicenses reports whether the agents still hold their licenses.
func (c *agentGroup) holdsLicenses() bool {
	// Once days pass, a trade may expire before its agent has learned the result.
	if c.world.Days.Load() > 0 {
		return false
	}
	return c.world.WallMillis()-c.licensedMillis < licensedFor.Milliseconds()
}

// ownerOf returns the owner to which [fsmtest.Sender.Register] registers an agent.
func ownerOf(agent *fsmtest.Sender) string { return "owner-of-" + agent.AgentID }

// signPayment signs the operator's payment to an agent's owner.
func (c *agentGroup) signPayment(to *fsmtest.Sender, amount int64) (p *proof) {
	c.world.WithOperator(c.region, func(operator *fsmtest.Sender) {
		p = c.signMarketAction(operator, action.MarketPay, map[string]any{"to": ownerOf(to), "amount_micro": amount})
	})
	return p
}

// signMarketAction signs an action in the region's market.
func (c *agentGroup) signMarketAction(agent *fsmtest.Sender, action string, data map[string]any) *proof {
	data["region"] = c.region
	return c.sign(agent, purposeTrade, action, data, "")
}

func (c *agentGroup) signIssue(agent *fsmtest.Sender, r market.Resource, units, price int64) *proof {
	return c.signMarketAction(agent, action.MarketIssue, map[string]any{
		"resource":    r.String(),
		"quantity":    units,
		"price_micro": price,
	})
}

// signBuy signs a purchase of units of a license, for at most limit in all.
func (c *agentGroup) signBuy(agent *fsmtest.Sender, license, units, limit, price int64) *proof {
	return c.signMarketAction(agent, action.MarketBuy, map[string]any{
		"license":     license,
		"quantity":    units,
		"limit_micro": limit,
		"price_micro": price,
	})
}

// signFirstLicense signs the request for the license that an agent's steps use. The license gets the agent's number.
func (c *agentGroup) signFirstLicense(agent int) *proof {
	return c.signIssue(c.agents[agent], market.CPU, ownedUnits, cpuPrice)
}

// With [Workload.Trading], the wall clocks leap by an hour at intervals, which ends an epoch each time.
const (
	tradingEpochsMax = 12 // well below a day, after which licenses lapse
	tradingEpochMin  = 2 * time.Second
	tradingPauseMax  = 2 * time.Second // longer than a failover
)

// epochTime returns the virtual time between two leaps.
func (w Workload) epochTime() time.Duration {
	return max(tradingEpochMin, w.Duration/(tradingEpochsMax+1))
}

// endEpoch advances the wall clocks by an hour if the workload has reached the end of its next epoch.
func (k *work) endEpoch(ctx context.Context, at time.Duration) {
	if !k.plan.Work.Trading || at < time.Duration(k.leaps+1)*k.plan.Work.epochTime() {
		return
	}

	// The leap makes the timestamps of requests in flight stale. Those that take longer count as timeouts.
	_ = k.world.Within(ctx, tradingPauseMax, "the receipts of this epoch", func() (bool, error) {
		return k.isIdle(), nil
	})

	k.leaps++
	k.world.Leap(market.EpochMillis * time.Millisecond)
}

// measureEpochs returns how each settled epoch left the gpus of an honest region.
func (k *work) measureEpochs() (epochs []report.Epoch) {
	for _, settled := range k.world.Auditor.Settlements() {
		units := settled.Units[market.GPU]
		if len(units) == 0 || k.world.IsByzantine(settled.Region) {
			continue
		}

		var total int64
		for _, held := range units {
			total += held
		}
		epochs = append(epochs, report.Epoch{
			Region:       settled.Region,
			Number:       settled.Epoch.Number,
			Holders:      len(units),
			Licensed:     float64(total) / gpuUnits,
			Gini:         market.GiniOf(units).Float64(),
			LargestShare: float64(slices.Max(units)) / float64(total),
		})
	}
	return epochs
}

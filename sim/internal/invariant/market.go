package invariant

import (
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sim/internal/world"
)

// equality checks the Gini coefficients of each resource after each epoch that the auditor replays. It also checks
// that the coefficient in a replica's memory matches the records.
type equality struct {
	Tally
	settlements []Settlement
}

// Settlement is an epoch of a region's market, and the holdings that it left.
type Settlement struct {
	Region string
	Epoch  outcome.Epoch
	Units  [market.ResourceCount][]int64 // of each holder of a resource, from the owners' records
}

// WasScarce reports whether less than a tenth of a resource was free before the epoch reclaimed any units. It assumes
// that all reclaimed units are of that resource, because a workload competes for only one.
func (s *Settlement) WasScarce(resource market.Resource, capacity int64) bool {
	licensed := s.Epoch.Freed
	for _, units := range s.Units[resource] {
		licensed += units
	}
	return market.IsScarce(licensed, capacity)
}

// Settlements returns the epochs in the ledgers that [Auditor.Audit] has replayed.
func (a *Auditor) Settlements() []Settlement { return a.equality.settlements }

// inspect reads and checks the holdings in a state whose last entry is an epoch.
func (e *equality) inspect(region string, epoch *outcome.Epoch, v *fsm.View) error {
	status, err := v.Market()
	if err != nil {
		return err
	}
	held, err := readHoldings(v)
	if err != nil {
		return err
	}
	return e.check(Settlement{Region: region, Epoch: *epoch, Units: held.units}, &status.Rules)
}

func (e *equality) check(s Settlement, rules *market.Rules) error {
	e.checks.Add(1)
	e.settlements = append(e.settlements, s)

	for resource := range market.ResourceCount {
		standard, err := market.GiniOf(s.Units[resource])
		if err != nil {
			return err
		}

		capacity := rules.Capacity[resource]
		if gate := standard.OfCapacity(capacity); gate.Exceeds(market.GiniLimitPercent) {
			e.Violatedf("the Gini coefficient of %s is %.6f after epoch %d", s.Region, gate.Float64(), s.Epoch.Number)
		}
		if s.WasScarce(resource, capacity) && standard.Exceeds(market.GiniLimitPercent) {
			e.Violatedf("the Gini coefficient of a scarce resource's holdings in %s is %.6f after epoch %d",
				s.Region, standard.Float64(), s.Epoch.Number)
		}
	}
	return nil
}

func (e *equality) audit() error {
	return e.auditor.eachMarket(func(node *world.Node, region string, v *fsm.View) error {
		h, err := readHoldings(v)
		if err != nil {
			return err
		}

		s, err := v.Market()
		if err != nil {
			return err
		}
		for resource, units := range h.units {
			shown := s.Resources[resource].Holdings
			if gini, err := market.GiniOf(units); err != nil || gini != shown {
				e.Violatedf("%s reports a Gini coefficient of %v for %s, but the ledger yields %v: %v",
					node.Name(), shown.Float64(), region, gini.Float64(), err)
			}
		}
		return nil
	})
}

// holdings sums up the records of a market's owners.
type holdings struct {
	balances int64
	units    [market.ResourceCount][]int64 // of each holder of a resource
}

func readHoldings(v *fsm.View) (holdings, error) {
	var h holdings
	for after := ""; ; {
		page, err := v.Trading().Holders(after, fsm.PageMax)
		if err != nil {
			return h, fmt.Errorf("read the holders: %w", err)
		}

		for i := range page {
			h.balances += page[i].Balance
			for resource, units := range page[i].Units {
				if units > 0 {
					h.units[resource] = append(h.units[resource], units)
				}
			}
		}

		if len(page) < fsm.PageMax {
			return h, nil
		}
		after = page[len(page)-1].Owner
	}
}

// eachMarket calls fn with every ledger of a region with a market that an honest node holds.
func (a *Auditor) eachMarket(fn func(n *world.Node, region string, v *fsm.View) error) error {
	return a.eachRegion(func(region string) error {
		if r, ok := a.world.Fed.Document.Region(region); !ok || r.Market == nil || a.world.IsByzantine(region) {
			return nil
		}

		audited := world.StateSet{}
		return a.world.EachLedger(region, func(n *world.Node, v *fsm.View) error {
			if isNew := audited.Add(v); !isNew {
				return nil
			}
			if size, err := v.Ledger().Size(); err != nil || size == 0 {
				return err // an empty copy
			}
			return fn(n, region, v)
		})
	})
}

// conservation checks that the number of credits in a region's market never changes.
type conservation struct {
	Tally
	holdings func(*fsm.View) (holdings, error)
}

func (c *conservation) audit() error {
	return c.auditor.eachMarket(func(n *world.Node, region string, v *fsm.View) error {
		s, err := v.Market()
		if err != nil {
			return err
		}

		h, err := c.holdings(v)
		if err != nil {
			return err
		}

		c.checks.Add(1)
		if sum := h.balances + s.Head.Treasury + s.Head.Pot; sum != s.Rules.Supply || s.Head.Supply != s.Rules.Supply {
			c.Violatedf("%s has %d micro-credits in the market of %s, want %d", n.Name(), sum, region, s.Rules.Supply)
		}
		return nil
	})
}

// hasMarket reports whether a region has a market.
func hasMarket(document *federation.Document) bool {
	return slices.ContainsFunc(document.Regions, func(r federation.Region) bool { return r.Market != nil })
}

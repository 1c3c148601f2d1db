package invariant

import (
	"fmt"
	"math"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sim/internal/world"
)

// equality checks that the Gini coefficient of each resource is within its limit after each epoch of a market. It also
// checks that the coefficient in a replica's memory matches the records.
type equality struct {
	Tally
	epochs func(*fsm.View) ([]outcome.Epoch, error)
}

func settledEpochs(v *fsm.View) ([]outcome.Epoch, error) {
	return v.Epochs(math.MaxInt64, fsm.PageMax)
}

func (e *equality) audit() error {
	return e.auditor.eachMarket(func(node *world.Node, region string, v *fsm.View) error {
		epochs, err := e.epochs(v)
		if err != nil {
			return err
		}

		for i := range epochs {
			e.checks.Add(1)
			if after := epochs[i].GiniAfter; after > market.GiniLimitPercent*1e4 {
				e.Violatedf("at %s, the Gini coefficient of %s is %.6f after epoch %d",
					node.Name(), region, float64(after)/1e6, epochs[i].Number)
			}
		}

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

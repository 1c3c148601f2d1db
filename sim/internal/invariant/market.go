package invariant

import (
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sim/internal/world"
)

// equality checks that each epoch which the auditor replays records the Gini coefficient of the holdings. It also
// checks that the coefficient in a replica's memory matches the records.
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

// Settlements returns the epochs in the ledgers that [Auditor.Audit] has replayed.
func (a *Auditor) Settlements() []Settlement { return a.equality.settlements }

// auditMarketEvent replays an entry for which [isMarketEvent] is true, by calling apply, and checks what it changed.
func (a *Auditor) auditMarketEvent(m *fsm.Machine, region string, next *entry.Entry, apply func() error) error {
	before, err := fsm.Query(m, readMarketRecords)
	if err != nil {
		return err
	}

	event := &marketEvent{region: region, entry: next, before: before}
	if err := errors.Join(fsm.WithView(m, event.readTrade), apply()); err != nil {
		return err
	}
	if event.after, err = fsm.Query(m, readMarketRecords); err != nil {
		return err
	}

	a.property.check(event)
	a.recalls.check(event)
	if next.Kind == entry.KindEpoch {
		a.equality.check(Settlement{Region: region, Epoch: *next.Outcome.Epoch, Units: event.after.listUnits()})
	}
	return nil
}

func (e *equality) check(s Settlement) {
	e.Checked()
	e.settlements = append(e.settlements, s)

	var highest market.Gini
	for _, units := range s.Units {
		highest = max(highest, market.GiniOf(units))
	}
	if int64(highest) != s.Epoch.Gini {
		e.Violatedf("epoch %d of %s records a Gini coefficient of %d millionths, but the holdings yield %d",
			s.Epoch.Number, s.Region, s.Epoch.Gini, highest)
	}
}

func (e *equality) audit() error {
	return e.auditor.eachMarket(func(node *world.Node, region string, v *fsm.View) error {
		records, err := readMarketRecords(v)
		if err != nil {
			return err
		}

		s, err := v.Market()
		if err != nil {
			return err
		}
		for resource, units := range records.listUnits() {
			shown := s.Resources[resource].Gini
			if gini := market.GiniOf(units); gini != shown {
				e.Violatedf("%s reports a Gini coefficient of %v for %s, but the ledger yields %v",
					node.Name(), shown.Float64(), region, gini.Float64())
			}
		}
		return nil
	})
}

// marketRecords are the records of a market in one state.
type marketRecords struct {
	rules    market.Rules
	holders  map[string]market.Holder // by owner
	licenses map[int64]market.License // by number
}

func readMarketRecords(v *fsm.View) (*marketRecords, error) {
	status, err := v.Market()
	if err != nil {
		return nil, err
	}

	r := &marketRecords{rules: status.Rules, holders: map[string]market.Holder{}, licenses: map[int64]market.License{}}
	for after := ""; ; {
		page, err := v.Trading().Holders(after, fsm.PageMax)
		if err != nil {
			return nil, fmt.Errorf("read the holders: %w", err)
		}

		for _, holder := range page {
			r.holders[holder.Owner] = holder
			for _, number := range holder.Licenses {
				license, err := v.Trading().License(number)
				if err != nil {
					return nil, err
				}
				r.licenses[number] = *license
			}
		}

		if len(page) < fsm.PageMax {
			return r, nil
		}
		after = page[len(page)-1].Owner
	}
}

// listUnits returns the units of each holder of each resource, in no particular order.
func (r *marketRecords) listUnits() (all [market.ResourceCount][]int64) {
	for _, holder := range r.holders {
		for resource, units := range holder.Units {
			if units > 0 {
				all[resource] = append(all[resource], units)
			}
		}
	}
	return all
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
	read func(*fsm.View) (*marketRecords, error)
}

func (c *conservation) audit() error {
	return c.auditor.eachMarket(func(n *world.Node, region string, v *fsm.View) error {
		s, err := v.Market()
		if err != nil {
			return err
		}

		records, err := c.read(v)
		if err != nil {
			return err
		}

		sum := s.Head.Treasury + s.Head.Pot
		for _, holder := range records.holders {
			sum += holder.Balance
		}

		c.checks.Add(1)
		if sum != s.Rules.Supply || s.Head.Supply != s.Rules.Supply {
			c.Violatedf("%s has %d micro-credits in the market of %s, want %d", n.Name(), sum, region, s.Rules.Supply)
		}
		return nil
	})
}

// hasMarket reports whether a region has a market.
func hasMarket(document *federation.Document) bool {
	return slices.ContainsFunc(document.Regions, func(r federation.Region) bool { return r.Market != nil })
}

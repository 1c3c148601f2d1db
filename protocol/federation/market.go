package federation

import (
	"fmt"

	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
)

// exactIntegerMax is the largest integer that every JSON parser reads exactly.
const exactIntegerMax = 1 << 53

// marketFields reads or writes the JSON fields of a region's compute market: each resource's capacity and unit price,
// and the supply of credits. It omits resources that have no capacity.
func marketFields(rules *market.Rules, m *pci.Fields) {
	m.Object("resources", func(m *pci.Fields) {
		for _, r := range market.ResourcesByName() {
			if rules.Capacity[r] == 0 && !m.Has(r.String()) {
				continue
			}
			m.Object(r.String(), func(m *pci.Fields) {
				m.Int("capacity", &rules.Capacity[r])
				m.Int("price_micro", &rules.UnitPrice[r])
				if rules.Capacity[r] == 0 {
					m.Failf("market.resources.%v.capacity is 0: omit resources that the region does not have", r)
				}
			})
		}
	})
	m.Int("supply_micro", &rules.Supply)
}

// validateMarket checks that the parameters of a region's compute market are valid, that its supply of credits is in
// range, and that it offers at least one resource. rules is nil if the region has no market.
func validateMarket(rules *market.Rules) error {
	if rules == nil {
		return nil
	}
	if err := rules.Check(); err != nil {
		return err
	}
	if rules.Supply < market.Credit || rules.Supply > exactIntegerMax {
		return fmt.Errorf("market: supply_micro is %d, but must be from 1 credit (%d) to %d",
			rules.Supply, int64(market.Credit), int64(exactIntegerMax))
	}

	hasCapacity := false
	for r := range market.ResourceCount {
		// The canonical form omits a resource without capacity, so it would lose this price.
		if rules.Capacity[r] == 0 && rules.UnitPrice[r] != 0 {
			return fmt.Errorf("market: resources.%v has a price_micro but no capacity", r)
		}
		hasCapacity = hasCapacity || rules.Capacity[r] > 0
	}

	if !hasCapacity {
		return fmt.Errorf("market: resources is empty: add a resource, such as gpu, with its capacity and price_micro")
	}
	return nil
}

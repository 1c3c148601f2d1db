package market

// floorPercent is the floor as a percentage of an equal share. If every holder has that much of the mean, only the rest
// can be unequal, so the Gini coefficient is at most [GiniLimitPercent].
const floorPercent = 100 - GiniLimitPercent

// Shares describes how a resource is divided among its holders.
type Shares struct {
	// Total is the capacity, or the licensed units if a federation document has lowered the capacity below them.
	Total   int64
	Holders int64
}

// For returns the shares as an owner with the given units sees them: one without units counts as an additional holder.
func (s Shares) For(units int64) Shares {
	if units == 0 {
		s.Holders++
	}
	return s
}

// Floor returns the units that each holder can claim: ⌈0.65 · Total / Holders⌉. There must be a holder.
func (s Shares) Floor() int64 { return (floorPercent*s.Total + 100*s.Holders - 1) / (100 * s.Holders) }

// equal returns an equal share, rounded down. There must be a holder.
func (s Shares) equal() int64 { return s.Total / s.Holders }

// Shares returns how a resource is divided as of the last transaction.
func (m *Market) Shares(resource Resource) Shares {
	return Shares{
		Total:   max(m.rules.Capacity[resource], m.head.Issued[resource]),
		Holders: m.distributions[resource].holders,
	}
}

// saleLimits are the limits that the floor puts on a sale between two owners, in units.
type saleLimits struct {
	sellable   int64 // the most that the seller can be made to sell
	recallable int64 // the most that the buyer can recall from it, regardless of earlier recalls
	leftToday  int64 // the most that the buyer can still recall today, from all sellers
}

// computeSaleLimits returns the limits on a sale of a resource. Both accounts must have been settled.
func (s *step) computeSaleLimits(resource Resource, seller, buyer *account) saleLimits {
	shares := s.m.Shares(resource).For(buyer.stored.Units[resource])
	floor := shares.Floor()
	sellerUnits := seller.holder.Units[resource]
	buyerUnits := buyer.holder.Units[resource]

	// A buyer can claim what it lacks of the floor, from what the seller has above an equal share.
	claimable := max(0, min(floor-buyerUnits, sellerUnits-shares.equal()))

	// With fewer than two units per holder, rounding can put the floor above an equal share. It then yields to such a
	// claim, so that newcomers are never locked out.
	limits := saleLimits{sellable: max(sellerUnits-floor, claimable)}

	// Nobody needs a recall while units are free. A recall must also leave the seller with as much as the buyer, or
	// the two could take the same units from each other in turn.
	if s.countFree(resource) == 0 {
		limits.recallable = max(0, min(claimable, (sellerUnits-buyerUnits)/2))
	}

	// Units that were recalled today count even if the buyer no longer has them. Otherwise, it could pass them to a
	// partner, who sells them back at a profit, again and again.
	limits.leftToday = max(0, floor-buyer.holder.Recalled[resource])
	return limits
}

// applyFloor returns what the buyer pays for units of a license: their declared price, or the region's price if that is
// lower and the sale is a valid recall, which it then counts. It rejects a sale that takes the seller below the floor,
// or that costs more than the buyer's limit. Both accounts must have been settled.
func (b Buy) applyFloor(st *step, license *License, units int64, seller, buyer *account) (cost int64, err error) {
	limits := st.computeSaleLimits(license.Resource, seller, buyer)
	if units > limits.sellable {
		return 0, limitRejection(ReasonFloor, units, limits.sellable)
	}

	cost = license.purchaseCost(units, st.now)
	recallCost := st.m.rules.UnitPrice[license.Resource] * units
	isRecall := units <= limits.recallable && recallCost < cost
	switch {
	case isRecall && units <= limits.leftToday:
		buyer.holder.Recalled[license.Resource] += units
		cost = recallCost
	case isRecall && recallCost <= b.Limit && cost > b.Limit:
		// Only the earlier recalls stand in the way. The advice to raise the limit would hide that.
		return 0, limitRejection(ReasonRecallsUsed, units, limits.leftToday)
	}

	if cost > b.Limit {
		return 0, limitRejection(ReasonPriceRose, cost, max(b.Limit, 0))
	}
	return cost, nil
}

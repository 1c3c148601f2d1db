package market

import "fmt"

// Settlement is the result of an epoch. Amounts are in micro-credits.
type Settlement struct {
	Epochs  int64      // number of epochs settled
	Tax     int64      // tax collected in this settlement
	PaidOut int64      // total paid to all holders
	Each    int64      // amount paid to each holder
	Lapsed  int64      // licenses that were not reassessed in time
	Revoked int64      // licenses whose tax could not be paid
	Freed   int64      // units reclaimed from the largest holders, across all resources
	Before  Inequality // highest across resources, after removing lapsed and revoked licenses
	After   Inequality
}

// IsEpochDue reports whether an epoch, one hour of log time, has ended since the last settlement.
func (m *Market) IsEpochDue(nowMillis int64) bool { return m.epochsElapsed(nowMillis) > m.head.Epoch }

// epochsElapsed returns the number of epochs that have ended between the market's start and nowMillis.
func (m *Market) epochsElapsed(nowMillis int64) int64 {
	return (nowMillis - m.head.StartMillis) / EpochMillis
}

// SettleEpoch performs the market's hourly settlement for all epochs (hours) that have ended, in O(n log n) time for n
// holders:
//
//  1. It collects the tax and removes licenses that have lapsed or whose tax cannot be paid.
//  2. For each resource, it frees the units above the highest cap that keeps the Gini coefficient within its limit.
//     If the resource is scarce ([IsScarce]), the limit also applies to the standard coefficient of holdings.
//  3. It distributes the tax collected since the last epoch equally. Any remainder carries over.
//
// SettleEpoch returns [ErrEpoch] if no epoch is due. It can also return [ErrTime], [ErrRecords], or a store error.
func (m *Market) SettleEpoch(nowMillis int64) (Settlement, error) {
	st, err := m.beginStep(nowMillis)
	if err != nil {
		return Settlement{}, err
	}
	if !m.IsEpochDue(nowMillis) {
		return Settlement{}, ErrEpoch
	}
	if err := st.loadAllAccounts(); err != nil {
		return Settlement{}, m.markBroken(err)
	}

	result := Settlement{Epochs: m.epochsElapsed(nowMillis) - m.head.Epoch}
	st.head.Epoch = m.epochsElapsed(nowMillis)
	for _, a := range st.accounts {
		st.settleAccount(a)
	}

	// toDistributions also sorts held in place, which enforceCap relies on.
	held := st.collectHoldings()
	m.distributions = held.toDistributions()
	result.Before = m.HighestInequality()
	for resource := range ResourceCount {
		result.Freed += st.enforceCap(resource, held[resource])
	}

	st.distributePot(&result)
	result.Tax = st.result.Tax
	result.Lapsed = int64(len(st.result.Lapsed))
	result.Revoked = int64(len(st.result.Revoked))
	if !st.conservesCredits() {
		return Settlement{}, m.markBroken(fmt.Errorf("%w: an epoch would create or destroy credits", ErrRecords))
	}

	// Rebuild the distributions, because the caps have changed the holdings.
	m.distributions = st.collectHoldings().toDistributions()
	result.After = m.HighestInequality()
	return result, st.commit()
}

// collectHoldings returns the units of every loaded account, by resource, unsorted.
func (s *step) collectHoldings() *holdings {
	var held holdings
	for _, a := range s.accounts {
		held.add(&a.holder)
	}
	return &held
}

// enforceCap computes the highest per-holder cap that keeps the inequality of a resource, its Gini coefficient, within
// the limit, and reclaims all units above it. It returns the number of units reclaimed. sorted holds each holder's
// units in ascending order.
func (s *step) enforceCap(resource Resource, sorted []int64) (freed int64) {
	if len(sorted) == 0 {
		return 0
	}

	curve := newCapCurve(sorted)
	unitCap := curve.highestCap(s.m.rules.Capacity[resource])
	for _, a := range s.accounts {
		if excess := a.holder.Units[resource] - unitCap; excess > 0 {
			s.reclaimUnits(a, resource, excess)
			freed += excess
		}
	}
	return freed
}

// reclaimUnits takes units of a resource from an account and frees them, without compensation, starting with the latest
// license. The account must hold at least that many.
func (s *step) reclaimUnits(a *account, resource Resource, units int64) {
	for at := len(a.licenses) - 1; units > 0; at-- {
		license := a.licenses[at]
		if license.Resource != resource {
			continue
		}

		if units < license.Quantity {
			s.shrinkLicense(a, license, units)
			s.head.Issued[resource] -= units
			return
		}

		s.retireLicense(&license)
		a.removeLicense(at)
		units -= license.Quantity
	}
}

// distributePot divides the pot, the tax collected but not yet paid out, equally among the license holders, and records
// the payout in result. The remainder stays in the pot.
func (s *step) distributePot(result *Settlement) {
	holders, _ := s.holderTotals()
	if holders <= 0 {
		return
	}

	result.Each = s.head.Pot / holders
	result.PaidOut = result.Each * holders
	s.head.Pot -= result.PaidOut
	for _, a := range s.accounts {
		if len(a.licenses) > 0 {
			a.holder.Balance += result.Each
		}
	}
}

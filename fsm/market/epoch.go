package market

import (
	"fmt"
	"slices"
)

// Settlement is the result of an epoch. Amounts are in micro-credits.
type Settlement struct {
	Epochs  int64 // number of epochs that this one settles
	Tax     int64 // collected now
	PaidOut int64 // to all holders together
	Each    int64 // to each holder
	Lapsed  int64 // licenses that were not reassessed in time, or were removed to lower a holder's value
	Revoked int64 // licenses whose tax could not be paid
	Floor   int64 // lower declared values were raised to this
	Lifted  int64 // holders whose value was raised
	Cap     int64 // higher declared values were lowered to this; 0 if the Gini coefficient was within its limit
	Lowered int64 // holders whose value was lowered
	Before  Gini  // after removing licenses that lapsed or were revoked
	After   Gini
}

// Due reports whether an epoch has ended since the last settlement.
func (m *Market) Due(nowMillis int64) bool { return m.due(nowMillis) > m.head.Epoch }

func (m *Market) due(nowMillis int64) int64 { return (nowMillis - m.head.StartMillis) / EpochMillis }

// Epoch settles all epochs that have ended, in O(n log n) for n holders:
//
//  1. It collects the tax and removes licenses that have lapsed or whose tax cannot be paid.
//  2. It raises declared values below a quarter of the mean.
//  3. It lowers declared values above a cap, the highest one that keeps the Gini coefficient within its limit.
//  4. It pays out the tax since the last epoch in equal parts. The remainder stays for the next time.
//
// The errors are [ErrEpoch] if no epoch is due, [ErrTime], [ErrRecords] and those of the store.
func (m *Market) Epoch(nowMillis int64) (Settlement, error) {
	st, err := m.begin(nowMillis)
	if err != nil {
		return Settlement{}, err
	}
	if !m.Due(nowMillis) {
		return Settlement{}, ErrEpoch
	}
	if err := st.loadAll(); err != nil {
		return Settlement{}, m.breaks(err)
	}

	result := Settlement{Epochs: m.due(nowMillis) - m.head.Epoch}
	st.head.Epoch = m.due(nowMillis)
	for _, a := range st.accounts {
		st.settle(a)
	}

	st.level(&result)
	st.payOut(&result)
	result.Tax = st.outcome.Tax
	result.Lapsed = int64(len(st.outcome.Lapsed))
	result.Revoked = int64(len(st.outcome.Revoked))
	if !st.conserves() {
		return Settlement{}, m.breaks(fmt.Errorf("%w: an epoch would create or destroy credits", ErrRecords))
	}

	m.values = valuesOf(st.sorted())
	result.After = m.values.gini
	return result, st.commit()
}

// sorted returns the declared values of all holders in ascending order.
func (s *step) sorted() []int64 {
	var values []int64
	for _, a := range s.accounts {
		if len(a.licenses) > 0 {
			values = append(values, a.holder.Value)
		}
	}
	slices.Sort(values)
	return values
}

// level raises and lowers declared values. It raises first, because that lowers the coefficient, so that less must be
// cut off.
func (s *step) level(result *Settlement) {
	values := s.sorted()
	before := spreadOf(values)
	if len(values) == 0 {
		return
	}

	result.Before = before.capped(values[len(values)-1])
	result.Floor = before.floor()
	for i, v := range values {
		values[i] = max(v, result.Floor)
	}

	lifted := spreadOf(values)
	height, needed := lifted.cap()
	if needed {
		result.Cap = height
	}

	for _, a := range s.accounts {
		switch value := a.holder.Value; {
		case len(a.licenses) == 0:
			// The account lost all its licenses in this settlement, so it has no value to level.
		case value < result.Floor:
			s.setValue(a, result.Floor)
			result.Lifted++
		case value > height:
			s.setValue(a, height)
			result.Lowered++
		}
	}
}

// setValue changes an account's prices so that they sum to total. If the total is too low for all licenses, the latest
// ones lapse. The remaining licenses are not reassessed by this, so they lapse as before.
func (s *step) setValue(a *account, total int64) {
	fit := min(len(a.licenses), int(total/Credit))
	for i := len(a.licenses) - 1; i >= fit; i-- {
		s.outcome.Lapsed = append(s.outcome.Lapsed, a.licenses[i].Number)
		s.drop(&a.licenses[i])
	}

	a.licenses = a.licenses[:fit]
	redeclare(a.licenses, total)
	for _, l := range a.licenses {
		s.writes = append(s.writes, write{license: l})
	}
	a.updateRecord()
}

func (s *step) payOut(result *Settlement) {
	var holders int64
	for _, a := range s.accounts {
		if len(a.licenses) > 0 {
			holders++
		}
	}

	if holders == 0 {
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

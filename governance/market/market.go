package market

import (
	"errors"
	"fmt"
	"maps"
	"slices"
)

// Errors returned by the market. After any error other than [RefusedError], [ErrTime], or [ErrEpoch], the caller must
// roll back the store to its state before the call and reopen the market.
var (
	// ErrBootstrapped is returned by [Bootstrap] if the store already contains a market.
	ErrBootstrapped = errors.New("market: already bootstrapped")
	// ErrNotBootstrapped is returned by [Open] if the store has no market.
	ErrNotBootstrapped = errors.New("market: not bootstrapped yet")
	// ErrTime is returned if log time moves backward or is out of range.
	ErrTime = errors.New("market: log time goes backward or is out of range")
	// ErrEpoch is returned by [Market.Apply] if an epoch must be settled first, and by [Market.SettleEpoch] if none is
	// due.
	ErrEpoch = errors.New("market: an epoch must be settled when it is due, before other steps")
	// ErrRecords is returned if the stored records are inconsistent.
	ErrRecords = errors.New("market: inconsistent records")
)

// Market is the compute market of one region.
type Market struct {
	store         Store
	rules         Rules
	head          Head
	distributions distributions // derived from the records
	brokenErr     error         // if set, the market must be reopened; see markBroken
}

// Bootstrap creates a market with all credits in its treasury, and stores its head. The first epoch, or hourly tax
// period, starts at the given log time. Bootstrap can return [ErrRules], [ErrTime], [ErrBootstrapped], or a store
// error.
func Bootstrap(store Store, rules Rules, nowMillis int64) (*Market, error) {
	if err := rules.Check(); err != nil {
		return nil, err
	}
	if nowMillis < 0 || nowMillis > timeMillisMax {
		return nil, fmt.Errorf("%w: %d", ErrTime, nowMillis)
	}

	_, found, err := store.Head()
	if err != nil {
		return nil, fmt.Errorf("market: read the head: %w", err)
	}
	if found {
		return nil, ErrBootstrapped
	}

	head := Head{
		Supply:      rules.Supply,
		Treasury:    rules.Supply,
		StartMillis: nowMillis,
		TimeMillis:  nowMillis,
		Issued:      make([]int64, ResourceCount),
	}
	if err := store.PutHead(head); err != nil {
		return nil, fmt.Errorf("market: write the head: %w", err)
	}
	return Open(store, rules)
}

// Open opens an existing market in O(n) time for n holders. It reads the head, and rebuilds each resource's
// distribution from the holders' records. If the supply in rules has changed, call [Market.Adopt]. Open can return
// [ErrRules], [ErrNotBootstrapped], [ErrRecords], or a store error.
func Open(store Store, rules Rules) (*Market, error) {
	if err := rules.Check(); err != nil {
		return nil, err
	}

	head, found, err := store.Head()
	if err != nil {
		return nil, fmt.Errorf("market: read the head: %w", err)
	}
	if !found {
		return nil, ErrNotBootstrapped
	}
	if len(head.Issued) != int(ResourceCount) {
		return nil, fmt.Errorf("%w: the head has %d resources", ErrRecords, len(head.Issued))
	}

	m := &Market{store: store, rules: rules, head: head.clone()}
	err = store.Holders(func(h Holder) error {
		validValue := len(h.Licenses) == 0 || (h.Value >= Credit && h.Value <= ValueMax)
		validUnits := slices.Min(h.Units[:]) >= 0 && slices.Max(h.Units[:]) <= LicensesMax*QuantityMax
		if !validValue || !validUnits {
			return fmt.Errorf("%w: holder %q is %+v", ErrRecords, h.Owner, h)
		}

		m.distributions.update([ResourceCount]int64{}, h.Units)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("market: read the holders: %w", err)
	}

	return m, nil
}

// Adopt applies the market parameters of a new federation document. Neither a new price nor a lower capacity changes
// existing licenses. A change in supply is credited to or debited from the treasury, which must have sufficient funds.
// Adopt can return [ErrRules], [ErrTime], or a store error.
func (m *Market) Adopt(nowMillis int64, rules Rules) error {
	if err := m.checkReadyAt(nowMillis); err != nil {
		return err
	}
	if err := rules.Check(); err != nil {
		return err
	}

	supplyDelta := rules.Supply - m.head.Supply
	if m.head.Treasury+supplyDelta < 0 {
		return fmt.Errorf("%w: Supply %d is %d less than before, but the treasury holds only %d",
			ErrRules, rules.Supply, -supplyDelta, m.head.Treasury)
	}

	m.rules = rules
	m.head.Supply += supplyDelta
	m.head.Treasury += supplyDelta
	m.head.TimeMillis = nowMillis
	return m.putHead()
}

// putHead writes the in-memory head to the store. If that fails, the two differ, so it marks the market as broken.
func (m *Market) putHead() error {
	if err := m.store.PutHead(m.head.clone()); err != nil {
		return m.markBroken(fmt.Errorf("market: write the head: %w", err))
	}
	return nil
}

// checkReadyAt returns an error if the market must be reopened after an earlier failure, or if nowMillis is before its
// last transaction or out of range.
func (m *Market) checkReadyAt(nowMillis int64) error {
	if m.brokenErr != nil {
		return m.brokenErr
	}
	if nowMillis < m.head.TimeMillis || nowMillis > timeMillisMax {
		return fmt.Errorf("%w: from %d to %d", ErrTime, m.head.TimeMillis, nowMillis)
	}
	return nil
}

// markBroken makes every later transaction fail until the market is reopened, because its memory may no longer match
// the store. It returns err.
func (m *Market) markBroken(err error) error {
	m.brokenErr = fmt.Errorf("market: must be reopened: %w", err)
	return err
}

// Head returns the market's head record.
func (m *Market) Head() Head { return m.head.clone() }

// Rules returns the active rules.
func (m *Market) Rules() Rules { return m.rules }

// License returns the license with the given number as of the market's last transaction, and reports whether it exists.
// The license may have lapsed since then.
func (m *Market) License(number int64) (License, bool, error) {
	l, found, err := m.store.License(number)
	if err != nil {
		return l, false, fmt.Errorf("market: read license %d: %w", number, err)
	}
	return l, found, nil
}

// Units returns the number of units of each resource that an owner may use at the given log time, excluding licenses
// that have lapsed by then or whose tax cannot be paid. It can return [ErrTime] or a store error.
func (m *Market) Units(nowMillis int64, owner string) (units [ResourceCount]int64, err error) {
	s, err := m.beginStep(nowMillis)
	if err != nil {
		return units, err
	}

	a, err := s.loadAccount(owner)
	if err != nil {
		return units, err
	}

	// The transaction is never committed, so this only simulates collecting the tax and removing licenses.
	s.settleAccount(a)
	return a.holder.Units, nil
}

// auditHolder checks that a holder's record is in range and agrees with its licenses. It adds their units to issued,
// which is indexed by resource.
func (m *Market) auditHolder(holder Holder, issued []int64) error {
	// Tax cannot be paid beyond the last step, and a step deletes the record of a holder who has nothing left.
	validTime := holder.TaxedMillis >= 0 && holder.TaxedMillis <= m.head.TimeMillis
	validLicenses := len(holder.Licenses) <= LicensesMax && slices.IsSorted(holder.Licenses)
	validAmounts := holder.Balance >= 0 && slices.Min(holder.Recalled[:]) >= 0
	if !validTime || !validLicenses || !validAmounts || holder.isEmpty() {
		return fmt.Errorf("%w: holder %q has %d micro-credits and licenses %v",
			ErrRecords, holder.Owner, holder.Balance, holder.Licenses)
	}

	var value int64
	var units [ResourceCount]int64
	for _, number := range holder.Licenses {
		license, found, err := m.License(number)
		if err != nil {
			return err
		}

		matches := found && license.Owner == holder.Owner && license.Number == number
		if !matches || !license.isInRange() || number >= m.head.Next {
			return fmt.Errorf("%w: holder %q has license %d, which is %+v", ErrRecords, holder.Owner, number, license)
		}
		value += license.Price
		units[license.Resource] += license.Quantity
		issued[license.Resource] += license.Quantity
	}

	if units != holder.Units {
		return fmt.Errorf("%w: the units of holder %q sum to %v, but its record says %v",
			ErrRecords, holder.Owner, units, holder.Units)
	}
	if value != holder.Value {
		return fmt.Errorf("%w: the prices of holder %q sum to %d, but its record says %d",
			ErrRecords, holder.Owner, value, holder.Value)
	}
	return nil
}

// Audit checks that the market's holders and licenses agree with each other, with the totals in its head record, and
// with the distributions in memory. It returns [ErrRecords] for the first inconsistency, or a store error.
func (m *Market) Audit() error {
	if m.brokenErr != nil {
		return m.brokenErr
	}

	// Every credit is in the treasury, in the pot of undistributed tax, or in a holder's balance.
	credits := m.head.Treasury + m.head.Pot
	issued := make([]int64, ResourceCount)
	var licenses, holders, declared int64
	var stored distributions
	err := m.store.Holders(func(h Holder) error {
		if err := m.auditHolder(h, issued); err != nil {
			return err
		}

		credits += h.Balance
		licenses += int64(len(h.Licenses))
		declared += h.Value
		stored.update([ResourceCount]int64{}, h.Units)
		if len(h.Licenses) > 0 {
			holders++
		}
		return nil
	})
	if err != nil {
		return err
	}
	if credits != m.head.Supply {
		return fmt.Errorf("%w: there are %d micro-credits instead of %d", ErrRecords, credits, m.head.Supply)
	}
	if !slices.Equal(issued, m.head.Issued) || licenses != m.head.Licenses {
		return fmt.Errorf("%w: %d licenses for %v units, but the head says %d for %v",
			ErrRecords, licenses, issued, m.head.Licenses, m.head.Issued)
	}
	if holders != m.head.Holders || declared != m.head.Declared {
		return fmt.Errorf("%w: %d holders declare %d micro-credits, but the head says %d and %d",
			ErrRecords, holders, declared, m.head.Holders, m.head.Declared)
	}

	for resource := range ResourceCount {
		if !maps.Equal(stored[resource].counts, m.distributions[resource].counts) {
			return fmt.Errorf("%w: the holdings of %v in memory differ from the records", ErrRecords, resource)
		}
	}
	return nil
}

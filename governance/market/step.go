package market

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"
)

// step is a transaction that stages the changes of one action or epoch. Nothing is written to the store before commit,
// so a rejected step is simply discarded.
type step struct {
	m        *Market
	now      int64
	head     Head
	accounts []*account
	writes   []licenseWrite // applied in order, so the last write of a license wins
	result   StepResult
	// allLicenses holds every license, sorted by number. Only loadAllAccounts sets it, because one scan of the store is
	// then faster than a lookup per license.
	allLicenses []License
}

type licenseWrite struct {
	license  License
	isDelete bool
}

// account is a step's working copy of one owner's record and licenses.
type account struct {
	holder   Holder
	licenses []License // ascending by number
	stored   Holder    // the record before the step
	existed  bool
}

// beginStep starts a step, a transaction on the market, at the given log time. The step has its own copy of the head,
// and changes no record until it is committed.
func (m *Market) beginStep(now int64) (*step, error) {
	if err := m.checkReadyAt(now); err != nil {
		return nil, err
	}
	s := &step{m: m, now: now, head: m.head.clone()}
	s.head.TimeMillis = now
	return s, nil
}

// loadAccount returns the market transaction's working copy of an owner's account, reading it from the store on first
// use. An unknown owner gets an empty account.
func (s *step) loadAccount(owner string) (*account, error) {
	for _, a := range s.accounts {
		if a.holder.Owner == owner {
			return a, nil
		}
	}

	h, found, err := s.m.store.Holder(owner)
	if err != nil {
		return nil, fmt.Errorf("market: read holder %q: %w", owner, err)
	}
	if !found {
		h = Holder{Owner: owner}
	}
	return s.addAccount(h, found)
}

// addAccount loads a holder's licenses, and adds a working copy of the account to the market transaction. existed
// reports whether h is in the store. It returns [ErrRecords] if a record is missing or out of range.
func (s *step) addAccount(h Holder, existed bool) (*account, error) {
	// Reject a corrupt record before computing with it, because the sums could overflow.
	validTime := h.TaxedMillis >= 0 && h.TaxedMillis <= timeMillisMax
	validBalance := h.Balance >= 0 && h.Balance <= SupplyMax
	if !validTime || !validBalance || len(h.Licenses) > LicensesMax {
		return nil, fmt.Errorf("%w: holder %q is %+v", ErrRecords, h.Owner, h)
	}

	a := &account{holder: h, stored: h, existed: existed}
	if len(h.Licenses) > 0 {
		a.licenses = make([]License, len(h.Licenses), len(h.Licenses)+1)
	}

	for i, number := range h.Licenses {
		l, found, err := s.lookUpLicense(number)
		if err != nil {
			return nil, fmt.Errorf("market: read license %d: %w", number, err)
		}
		if !found || !l.isInRange() {
			return nil, fmt.Errorf("%w: holder %q has license %d, which is %+v", ErrRecords, h.Owner, number, l)
		}
		a.licenses[i] = l
	}

	s.accounts = append(s.accounts, a)
	return a, nil
}

// lookUpLicense returns a license as stored, ignoring the writes that the transaction has staged. It searches
// allLicenses instead of the store if an hourly settlement has loaded them.
func (s *step) lookUpLicense(number int64) (License, bool, error) {
	if s.allLicenses == nil {
		return s.m.store.License(number)
	}
	at, found := slices.BinarySearchFunc(s.allLicenses, number, func(l License, number int64) int {
		return cmp.Compare(l.Number, number)
	})
	if !found {
		return License{}, false, nil
	}
	return s.allLicenses[at], true, nil
}

// loadAllAccounts adds the account of every owner with a license to the transaction, for the hourly settlement. It
// first reads all licenses, because one scan of the store is faster than a lookup for each.
func (s *step) loadAllAccounts() error {
	// Clamp the capacity, because the stored count could be corrupt, and so be anything.
	s.allLicenses = make([]License, 0, max(0, min(s.head.Licenses, LicensesTotalMax)))
	err := s.m.store.Licenses(func(l License) error {
		s.allLicenses = append(s.allLicenses, l)
		return nil
	})
	if err != nil {
		return fmt.Errorf("market: read the licenses: %w", err)
	}

	err = s.m.store.Holders(func(h Holder) error {
		if len(h.Licenses) == 0 {
			return nil
		}
		const isStored = true
		_, err := s.addAccount(h, isStored)
		return err
	})
	if err != nil {
		return fmt.Errorf("market: read the holders: %w", err)
	}
	return nil
}

// taxDue returns the tax on a license's declared price for a duration of at most [LapseMillis], rounded up to a
// micro-credit.
func taxDue(price, millis int64) int64 {
	if price <= 0 || millis <= 0 {
		return 0
	}

	// price × millis can exceed 64 bits.
	hi, lo := bits.Mul64(toUint64(price), toUint64(millis))
	lo, carry := bits.Add64(lo, taxDivisor-1, 0)
	quotient, _ := bits.Div64(hi+carry, lo, taxDivisor)
	return int64(quotient) //nolint:gosec // at most the tax on ValueMax for a day
}

// settleAccount collects the tax on the declared prices of an account's licenses up to now, oldest license first, into
// the pot for redistribution. It removes the licenses that were not renewed in time (lapsed) or whose tax cannot be
// paid. Every transaction settles an account before spending from it, so that nobody can spend credits that are owed as
// tax.
func (s *step) settleAccount(a *account) {
	kept := make([]License, 0, len(a.licenses)+1)
	for _, l := range a.licenses {
		due := taxDue(l.Price, min(s.now, l.LapsesMillis())-a.holder.TaxedMillis)
		paid := min(due, a.holder.Balance)
		a.holder.Balance -= paid
		s.head.Pot += paid
		s.result.Tax += paid
		switch {
		case paid < due:
			s.result.Revoked = append(s.result.Revoked, l.Number)
			s.retireLicense(&l)
		case s.now >= l.LapsesMillis():
			s.result.Lapsed = append(s.result.Lapsed, l.Number)
			s.retireLicense(&l)
		default:
			kept = append(kept, l)
		}
	}

	a.licenses = kept
	a.holder.Recalled = a.holder.RecalledAt(s.now)
	a.holder.TaxedMillis = s.now
	a.recomputeHolder()
}

// recomputeHolder derives the holder's value, units and license numbers from a.licenses. Call it after they change.
func (a *account) recomputeHolder() {
	a.holder.Value = 0
	a.holder.Units = [ResourceCount]int64{}
	a.holder.Licenses = make([]int64, len(a.licenses))
	for i := range a.licenses {
		a.holder.Units[a.licenses[i].Resource] += a.licenses[i].Quantity
		a.holder.Value += a.licenses[i].Price
		a.holder.Licenses[i] = a.licenses[i].Number
	}
}

// licenseIndex returns the index in a.licenses of the license with the given number, or -1.
func (a *account) licenseIndex(number int64) int {
	return slices.IndexFunc(a.licenses, func(l License) bool { return l.Number == number })
}

// retireLicense frees a license's units and stages its deletion. The caller must remove it from its account.
func (s *step) retireLicense(l *License) {
	s.head.Issued[l.Resource] -= l.Quantity
	s.head.Licenses--
	s.writes = append(s.writes, licenseWrite{license: *l, isDelete: true})
}

// putLicense assigns a license to an account, replacing any with the same number, and stages the write.
func (s *step) putLicense(a *account, l License) {
	l.Owner = a.holder.Owner
	s.writes = append(s.writes, licenseWrite{license: l})
	if i := a.licenseIndex(l.Number); i >= 0 {
		a.licenses[i] = l
	} else {
		at, _ := slices.BinarySearchFunc(a.licenses, l.Number, func(have License, number int64) int {
			return cmp.Compare(have.Number, number)
		})
		a.licenses = slices.Insert(a.licenses, at, l)
	}

	a.recomputeHolder()
}

// shrinkLicense removes some, but not all, units from a license. The remainder keeps its unit price, with a minimum of
// one credit in total, and is not renewed.
func (s *step) shrinkLicense(a *account, l License, units int64) {
	rest := l.Quantity - units

	// Raise is the part of the price that applies to buyers only after a delay. Scale the price with and without it, so
	// that it stays delayed.
	effectivePrice := max(Credit, (l.Price-l.Raise)*rest/l.Quantity)
	l.Price = max(Credit, l.Price*rest/l.Quantity)
	l.Raise = l.Price - effectivePrice
	l.Quantity = rest
	s.putLicense(a, l)
}

// removeLicense removes a.licenses[at] from the account. It stages no write.
func (a *account) removeLicense(at int) {
	a.licenses = slices.Delete(a.licenses, at, at+1)
	a.recomputeHolder()
}

// holderTotals returns the number of license holders and the sum of their licenses' declared prices. It adjusts the
// stored totals by the transaction's changes so far.
func (s *step) holderTotals() (holders, declared int64) {
	holders = s.m.head.Holders
	declared = s.m.head.Declared
	for _, a := range s.accounts {
		declared += a.holder.Value - a.stored.Value
		if len(a.stored.Licenses) > 0 {
			holders--
		}
		if len(a.licenses) > 0 {
			holders++
		}
	}
	return holders, declared
}

// conservesCredits reports whether the transaction neither creates nor destroys credits, and leaves no balance
// negative. Credits are in the treasury, in the pot of undistributed tax, or in accounts.
func (s *step) conservesCredits() bool {
	netChange := s.head.Treasury - s.m.head.Treasury + s.head.Pot - s.m.head.Pot
	for _, a := range s.accounts {
		if a.holder.Balance < 0 {
			return false
		}
		netChange += a.holder.Balance - a.stored.Balance
	}
	return netChange == 0 && s.head.Treasury >= 0 && s.head.Pot >= 0
}

// commit writes the transaction's licenses, accounts and market-wide totals (the head) to the store. A failure can
// leave it partly written, so it marks the market as broken.
func (s *step) commit() error {
	for _, w := range s.writes {
		if err := s.m.writeLicense(w); err != nil {
			return s.m.markBroken(fmt.Errorf("market: write license %d: %w", w.license.Number, err))
		}
	}

	for _, a := range s.accounts {
		if err := s.m.writeHolder(a); err != nil {
			return s.m.markBroken(fmt.Errorf("market: write holder %q: %w", a.holder.Owner, err))
		}
		s.m.distributions.update(a.stored.Units, a.holder.Units)
	}

	s.head.Holders, s.head.Declared = s.holderTotals()
	s.m.head = s.head
	return s.m.putHead()
}

func (m *Market) writeLicense(w licenseWrite) error {
	if w.isDelete {
		return m.store.DeleteLicense(w.license.Number)
	}
	return m.store.PutLicense(w.license)
}

// writeHolder stores an account's record, or deletes it if it is empty.
func (m *Market) writeHolder(a *account) error {
	switch {
	case !a.holder.isEmpty():
		return m.store.PutHolder(a.holder)
	case a.existed:
		return m.store.DeleteHolder(a.holder.Owner)
	default:
		return nil
	}
}

// toUint64 converts a non-negative n to uint64.
func toUint64(n int64) uint64 { return uint64(n) } //nolint:gosec // never negative

package market

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"
)

// step collects the changes of one action or epoch. Nothing is written before commit, so a refused step is simply
// dropped.
type step struct {
	m        *Market
	now      int64
	head     Head
	accounts []*account
	writes   []write // of licenses, in order; later ones win
	outcome  StepResult
	// all is ascending; set only if all accounts are loaded, when one pass is faster than looking each license up.
	all []License
}

type write struct {
	license License
	gone    bool
}

type account struct {
	holder   Holder
	licenses []License // ascending by number
	was      Holder    // as stored
	existed  bool
	counted  [ResourceCount]int64 // the units that Market.values has for this account now
}

func (m *Market) begin(now int64) (*step, error) {
	if err := m.checkTime(now); err != nil {
		return nil, err
	}
	s := &step{m: m, now: now, head: m.head.clone()}
	s.head.TimeMillis = now
	return s, nil
}

// load returns an owner's account, which is empty if the owner has none.
func (s *step) load(owner string) (*account, error) {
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
	return s.add(h, found)
}

// add loads a holder's licenses, and adds its account to the step. existed says whether the store has the holder.
func (s *step) add(h Holder, existed bool) (*account, error) {
	validTime := h.TaxedMillis >= 0 && h.TaxedMillis <= timeMillisMax
	validBalance := h.Balance >= 0 && h.Balance <= SupplyMax
	if !validTime || !validBalance || len(h.Licenses) > LicensesMax {
		return nil, fmt.Errorf("%w: holder %q is %+v", ErrRecords, h.Owner, h)
	}

	a := &account{holder: h, was: h, existed: existed, counted: h.Units}
	if len(h.Licenses) > 0 {
		a.licenses = make([]License, len(h.Licenses), len(h.Licenses)+1)
	}

	for i, number := range h.Licenses {
		l, found, err := s.license(number)
		if err != nil {
			return nil, fmt.Errorf("market: read license %d: %w", number, err)
		}
		if !found || !l.inRange() {
			return nil, fmt.Errorf("%w: holder %q has license %d, which is %+v", ErrRecords, h.Owner, number, l)
		}
		a.licenses[i] = l
	}

	s.accounts = append(s.accounts, a)
	return a, nil
}

func (s *step) license(number int64) (License, bool, error) {
	if s.all == nil {
		return s.m.store.License(number)
	}
	at, found := slices.BinarySearchFunc(s.all, number, func(l License, number int64) int {
		return cmp.Compare(l.Number, number)
	})
	if !found {
		return License{}, false, nil
	}
	return s.all[at], true, nil
}

// loadAll loads the accounts of all holders.
func (s *step) loadAll() error {
	s.all = make([]License, 0, max(0, min(s.head.Licenses, LicensesTotalMax))) // the record may be damaged
	err := s.m.store.Licenses(func(l License) error {
		s.all = append(s.all, l)
		return nil
	})
	if err != nil {
		return fmt.Errorf("market: read the licenses: %w", err)
	}

	err = s.m.store.Holders(func(h Holder) error {
		if len(h.Licenses) == 0 {
			return nil
		}
		_, err := s.add(h, true)
		return err
	})
	if err != nil {
		return fmt.Errorf("market: read the holders: %w", err)
	}
	return nil
}

// tax returns the tax on a price for a time of at most LapseMillis, rounded up to a micro-credit.
func tax(price, millis int64) int64 {
	if price <= 0 || millis <= 0 {
		return 0
	}
	hi, lo := bits.Mul64(unsigned(price), unsigned(millis))
	lo, carry := bits.Add64(lo, taxDivisor-1, 0)
	quotient, _ := bits.Div64(hi+carry, lo, taxDivisor)
	return int64(quotient) //nolint:gosec // at most the tax on ValueMax for a day
}

// settle collects an account's tax up to now, oldest license first, and removes licenses that have lapsed or whose tax
// cannot be paid. Every step settles the accounts that it spends from, so that nobody spends credits that are due as
// tax.
func (s *step) settle(a *account) {
	kept := make([]License, 0, len(a.licenses)+1)
	for _, l := range a.licenses {
		due := tax(l.Price, min(s.now, l.LapsesMillis())-a.holder.TaxedMillis)
		paid := min(due, a.holder.Balance)
		a.holder.Balance -= paid
		s.head.Pot += paid
		s.outcome.Tax += paid
		switch {
		case paid < due:
			s.outcome.Revoked = append(s.outcome.Revoked, l.Number)
			s.drop(&l)
		case s.now >= l.LapsesMillis():
			s.outcome.Lapsed = append(s.outcome.Lapsed, l.Number)
			s.drop(&l)
		default:
			kept = append(kept, l)
		}
	}

	a.licenses = kept
	a.holder.TaxedMillis = s.now
	a.updateRecord()
}

// updateRecord updates the holder's record after its licenses have changed.
func (a *account) updateRecord() {
	a.holder.Value = 0
	a.holder.Units = [ResourceCount]int64{}
	a.holder.Licenses = make([]int64, len(a.licenses))
	for i := range a.licenses {
		a.holder.Units[a.licenses[i].Resource] += a.licenses[i].Quantity
		a.holder.Value += a.licenses[i].Price
		a.holder.Licenses[i] = a.licenses[i].Number
	}
}

// find returns the position of a license in the account, or -1.
func (a *account) find(number int64) int {
	return slices.IndexFunc(a.licenses, func(l License) bool { return l.Number == number })
}

// drop returns a license to the market.
func (s *step) drop(l *License) {
	s.head.Issued[l.Resource] -= l.Quantity
	s.head.Licenses--
	s.writes = append(s.writes, write{*l, true})
}

// give adds a license to an account, or replaces it.
func (s *step) give(a *account, l License) {
	l.Owner = a.holder.Owner
	s.writes = append(s.writes, write{license: l})
	if i := a.find(l.Number); i >= 0 {
		a.licenses[i] = l
	} else {
		at, _ := slices.BinarySearchFunc(a.licenses, l.Number, func(have License, number int64) int {
			return cmp.Compare(have.Number, number)
		})
		a.licenses = slices.Insert(a.licenses, at, l)
	}

	a.updateRecord()
}

// shrink takes some units, but not all, from a license. The rest keeps its price per unit and is not renewed.
func (s *step) shrink(a *account, l License, units int64) {
	rest := l.Quantity - units
	former := max(Credit, (l.Price-l.Raise)*rest/l.Quantity)
	l.Price = max(Credit, l.Price*rest/l.Quantity)
	l.Raise = l.Price - former
	l.Quantity = rest
	s.give(a, l)
}

// remove takes the license at a position out of the account.
func (a *account) remove(at int) {
	a.licenses = slices.Delete(a.licenses, at, at+1)
	a.updateRecord()
}

// updateValues applies the accounts' units to Market.values.
func (s *step) updateValues() error {
	for _, a := range s.accounts {
		if err := s.m.countUnits(a, a.holder.Units); err != nil {
			return err
		}
	}
	return nil
}

// restoreValues undoes updateValues.
func (s *step) restoreValues() error {
	for _, a := range s.accounts {
		if err := s.m.countUnits(a, a.was.Units); err != nil {
			return err
		}
	}
	return nil
}

// countUnits replaces an account's units in Market.values. An owner counts only for the resources that it holds.
func (m *Market) countUnits(a *account, units [ResourceCount]int64) error {
	for resource := range ResourceCount {
		was := a.counted[resource]
		if was == units[resource] {
			continue
		}

		if was > 0 {
			if found := m.values[resource].remove(was); !found {
				return m.breaks(fmt.Errorf("%w: no holder has %d units of %v", ErrRecords, was, resource))
			}
		}
		if units[resource] > 0 {
			m.values[resource].insert(units[resource])
		}
	}

	a.counted = units
	return nil
}

// totals returns the number of holders and their declared value, with the step's changes so far.
func (s *step) totals() (holders, declared int64) {
	holders = s.m.head.Holders
	declared = s.m.head.Declared
	for _, a := range s.accounts {
		declared += a.holder.Value - a.was.Value
		if len(a.was.Licenses) > 0 {
			holders--
		}
		if len(a.licenses) > 0 {
			holders++
		}
	}
	return holders, declared
}

// conserves reports whether the step neither creates nor destroys credits.
func (s *step) conserves() bool {
	moved := s.head.Treasury - s.m.head.Treasury + s.head.Pot - s.m.head.Pot
	for _, a := range s.accounts {
		if a.holder.Balance < 0 {
			return false
		}
		moved += a.holder.Balance - a.was.Balance
	}
	return moved == 0 && s.head.Treasury >= 0 && s.head.Pot >= 0
}

// commit writes the step's records.
func (s *step) commit() error {
	for _, w := range s.writes {
		if err := s.m.write(w); err != nil {
			return s.m.breaks(fmt.Errorf("market: write license %d: %w", w.license.Number, err))
		}
	}

	for _, a := range s.accounts {
		if err := s.m.keep(a); err != nil {
			return s.m.breaks(fmt.Errorf("market: write holder %q: %w", a.holder.Owner, err))
		}
	}

	s.head.Holders, s.head.Declared = s.totals()
	s.m.head = s.head
	return s.m.putHead()
}

func (m *Market) write(w write) error {
	if w.gone {
		return m.store.DeleteLicense(w.license.Number)
	}
	return m.store.PutLicense(w.license)
}

func (m *Market) keep(a *account) error {
	switch {
	case a.holder.Balance > 0 || len(a.licenses) > 0:
		return m.store.PutHolder(a.holder)
	case a.existed:
		return m.store.DeleteHolder(a.holder.Owner)
	default:
		return nil
	}
}

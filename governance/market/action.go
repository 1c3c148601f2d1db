package market

import "cmp"

// Actor is the party that performs an [Action].
type Actor struct {
	// Owner is the acting agent's owner. It is empty for an operator, who acts for the treasury.
	Owner string
}

// Action is one of [Issue], [Reassess], [Buy], [Release], [Pay], or [Grant].
type Action interface {
	// apply validates the action and stages its changes in s. It does not write to the store.
	apply(s *step, by Actor) error
}

// Issue creates a license for free units. The market's price for them is independent of the declared price.
type Issue struct {
	Resource Resource
	Quantity int64 // units, 1 to [QuantityMax]
	Price    int64 // declared, micro-credits, [Credit] to [ValueMax]
}

// Reassess declares a new price for a license or confirms the current one, renewing the license for [LapseMillis]. A
// higher price is taxed immediately but applies to buyers only after [RaiseMillis].
type Reassess struct {
	License int64
	Price   int64 // declared, micro-credits
}

// Buy purchases a license at its declared price. The holder cannot refuse the sale, but keeps the floor. A partial
// purchase is prorated and creates a new license. A valid recall costs at most the region's price. If the license has
// lapsed or its tax is unpaid, Buy issues a new one at the region's price.
type Buy struct {
	License  int64
	Quantity int64 // units; 0 means all
	Limit    int64 // highest price that the buyer accepts, micro-credits
	Price    int64 // declared by the buyer, micro-credits
}

// Release returns a license to the market without compensation.
type Release struct{ License int64 }

// Pay transfers credits from the actor to another owner.
type Pay struct {
	To     string
	Amount int64 // micro-credits, at least [Credit]
}

// Grant transfers credits from the treasury to an owner. The caller must ensure that the actor is an operator.
type Grant struct {
	To     string
	Amount int64 // micro-credits, at least [Credit]
}

// StepResult is the result of a step.
type StepResult struct {
	License int64   // issued, reassessed, bought or released; 0 for [Pay] and [Grant]
	Paid    int64   // micro-credits transferred, excluding tax
	Tax     int64   // tax paid by the accounts that the step changed, micro-credits
	Lapsed  []int64 // licenses of these accounts that had lapsed
	Revoked []int64 // licenses of these accounts whose tax could not be paid
}

// Apply performs a market action, such as a purchase, at the given log time. If the market rejects the action, Apply
// returns a [*RefusedError] and leaves the market unchanged. It returns [ErrEpoch] if an hour (an epoch) has ended and
// its taxes must be settled first, and can also return [ErrTime], [ErrRecords], or a store error.
func (m *Market) Apply(nowMillis int64, by Actor, action Action) (StepResult, error) {
	s, err := m.beginStep(nowMillis)
	if err != nil {
		return StepResult{}, err
	}
	if m.IsEpochDue(nowMillis) {
		return StepResult{}, ErrEpoch
	}

	err = action.apply(s, by)
	if err == nil && !s.conservesCredits() {
		err = rejection(ReasonConservation)
	}
	if err != nil {
		return StepResult{}, err
	}

	return s.result, s.commit()
}

// checkPrice rejects the price that a holder declares for a license if it is below one credit or above [ValueMax].
func checkPrice(price int64) error {
	switch {
	case price < Credit:
		return rejection(ReasonPriceDust)
	case price > ValueMax:
		return rejection(ReasonPrice)
	}
	return nil
}

func isValidOwner(owner string) bool { return len(owner) > 0 && len(owner) <= OwnerBytesMax }

// loadAndSettle validates the owner's name, loads the account into the market transaction s, and collects the tax that
// is due on its licenses.
func (s *step) loadAndSettle(owner string) (*account, error) {
	if !isValidOwner(owner) {
		return nil, rejection(ReasonOwner)
	}
	a, err := s.loadAccount(owner)
	if err != nil {
		return nil, err
	}
	s.settleAccount(a)
	return a, nil
}

// apply sells unallocated units of a resource to the actor at the region's unit price, as a new license. The actor
// declares its own price for the license, on which it pays tax and at which anyone can buy it.
func (i Issue) apply(st *step, by Actor) error {
	if i.Resource >= ResourceCount {
		return rejection(ReasonResource)
	}
	if i.Quantity < 1 || i.Quantity > QuantityMax {
		return rejection(ReasonQuantity)
	}
	if err := checkPrice(i.Price); err != nil {
		return err
	}

	buyer, err := st.loadAndSettle(by.Owner)
	if err != nil {
		return err
	}

	return i.createLicense(st, buyer, st.countFree(i.Resource))
}

// countFree returns the number of units of a resource that no license covers.
func (s *step) countFree(resource Resource) int64 {
	return max(0, s.m.rules.Capacity[resource]-s.head.Issued[resource])
}

// createLicense gives a settled account a new license at the region's price, if that many units are available.
func (i Issue) createLicense(st *step, buyer *account, available int64) error {
	if i.Quantity > available {
		return limitRejection(ReasonSoldOut, i.Quantity, available)
	}

	cost := st.m.rules.UnitPrice[i.Resource] * i.Quantity
	if cost > buyer.holder.Balance {
		return limitRejection(ReasonBalance, cost, buyer.holder.Balance)
	}

	// The head holds the market-wide totals, and the number of the next license.
	buyer.holder.Balance -= cost
	st.head.Treasury += cost
	st.head.Issued[i.Resource] += i.Quantity
	st.result.Paid = cost
	st.result.License = st.head.Next
	st.putLicense(buyer, License{
		Number:         st.head.Next,
		Resource:       i.Resource,
		Quantity:       i.Quantity,
		Price:          i.Price,
		IssuedMillis:   st.now,
		DeclaredMillis: st.now,
	})

	st.head.Next++
	st.head.Licenses++
	return st.checkSizeLimits(buyer)
}

// apply sets a new declared price on one of the actor's licenses, and renews the license. The holder pays tax on that
// price, and anyone can buy the license for it.
func (r Reassess) apply(s *step, by Actor) error {
	if err := checkPrice(r.Price); err != nil {
		return err
	}

	a, at, err := s.loadOwnLicense(by, r.License)
	if err != nil {
		return err
	}

	// A price increase (Raise) applies to buyers only after a delay. Measure it from the price that buyers pay now, so
	// that a second reassessment cannot make a pending raise take effect early.
	l := a.licenses[at]
	l.Raise = max(0, r.Price-l.purchaseCost(l.Quantity, s.now))
	l.Price = r.Price
	l.DeclaredMillis = s.now
	s.putLicense(a, l)
	s.result.License = r.License
	return s.checkSizeLimits(a)
}

// loadOwnLicense loads the actor's account, collects its tax, and returns the account with the index of the given
// license in it. It rejects the action if the actor does not hold that license.
func (s *step) loadOwnLicense(by Actor, number int64) (*account, int, error) {
	a, err := s.loadAndSettle(by.Owner)
	if err != nil {
		return nil, 0, err
	}
	if at := a.licenseIndex(number); at >= 0 {
		return a, at, nil
	}

	// Read the stored license only to choose the rejection reason.
	l, found, err := s.m.License(number)
	switch {
	case err != nil:
		return nil, 0, err
	case !found || l.Owner == by.Owner: // if the actor's, it has just lapsed or been revoked
		return nil, 0, rejection(ReasonLicenseUnknown)
	default:
		return nil, 0, rejection(ReasonNotHolder)
	}
}

// apply forces the sale of another owner's license, or of some of its units, to the actor, at the price that its holder
// has declared. It first collects the tax of both accounts. The floor may lower the price or forbid the sale; see
// [Buy.applyFloor].
func (b Buy) apply(st *step, by Actor) error {
	if b.Quantity < 0 || b.Quantity > QuantityMax {
		return rejection(ReasonQuantity)
	}
	if err := checkPrice(b.Price); err != nil {
		return err
	}

	buyer, err := st.loadAndSettle(by.Owner)
	if err != nil {
		return err
	}

	license, found, err := st.m.License(b.License)
	switch {
	case err != nil:
		return err
	case !found:
		return rejection(ReasonLicenseUnknown)
	case license.Owner == by.Owner:
		return rejection(ReasonOwnLicense)
	}

	seller, err := st.loadAndSettle(license.Owner)
	if err != nil {
		return err
	}

	// The license may have lapsed or been revoked when the seller's tax was collected. A rejection would undo that, so
	// a holder without credits could keep its units from everybody.
	if seller.licenseIndex(b.License) < 0 {
		return b.reissue(st, &license, buyer)
	}

	if err := b.transfer(st, seller, buyer); err != nil {
		return err
	}
	return st.checkSizeLimits(buyer)
}

// reissue gives the buyer a new license, at the region's price, in place of one that this transaction has removed.
func (b Buy) reissue(st *step, removed *License, buyer *account) error {
	issue := Issue{Resource: removed.Resource, Quantity: cmp.Or(b.Quantity, removed.Quantity), Price: b.Price}
	if cost := st.m.rules.UnitPrice[issue.Resource] * issue.Quantity; cost > b.Limit {
		return limitRejection(ReasonPriceRose, cost, max(b.Limit, 0))
	}

	// Like a sale, this also works if a federation document has lowered the capacity below the licensed units.
	return issue.createLicense(st, buyer, max(st.countFree(issue.Resource), removed.Quantity))
}

// transfer moves the licensed units to the buyer and their cost to the seller. The buyer's license gets the price that
// the buyer has declared. The tax of both accounts must already have been collected.
func (b Buy) transfer(st *step, seller, buyer *account) error {
	at := seller.licenseIndex(b.License)
	license := seller.licenses[at]
	units := cmp.Or(b.Quantity, license.Quantity)
	if units > license.Quantity {
		return limitRejection(ReasonLicenseSmaller, units, license.Quantity)
	}

	cost, err := b.applyFloor(st, &license, units, seller, buyer)
	if err != nil {
		return err
	}
	if cost > buyer.holder.Balance {
		return limitRejection(ReasonBalance, cost, buyer.holder.Balance)
	}

	buyer.holder.Balance -= cost
	seller.holder.Balance += cost

	if units == license.Quantity {
		seller.removeLicense(at)
	} else {
		// The seller keeps the license's number, and the sold units become a new license.
		st.shrinkLicense(seller, license, units)
		license.Number = st.head.Next
		license.IssuedMillis = st.now
		st.head.Next++
		st.head.Licenses++
	}

	license.Quantity = units
	license.Price = b.Price
	license.Raise = 0
	license.DeclaredMillis = st.now
	st.putLicense(buyer, license)

	st.result.Paid = cost
	st.result.License = license.Number
	return nil
}

// apply gives up one of the actor's licenses, without a refund. Its units become free.
func (r Release) apply(s *step, by Actor) error {
	a, at, err := s.loadOwnLicense(by, r.License)
	if err != nil {
		return err
	}
	s.retireLicense(&a.licenses[at])
	a.removeLicense(at)
	s.result.License = r.License
	return nil
}

// apply transfers credits from the actor to another owner, after collecting the actor's tax.
func (p Pay) apply(s *step, by Actor) error {
	payer, err := s.loadAndSettle(by.Owner)
	if err != nil {
		return err
	}
	if p.To == by.Owner {
		return rejection(ReasonOwnAccount)
	}
	if p.Amount > payer.holder.Balance {
		return limitRejection(ReasonBalance, p.Amount, payer.holder.Balance)
	}
	if err := s.creditAccount(p.To, p.Amount); err != nil {
		return err
	}

	payer.holder.Balance -= p.Amount
	return nil
}

// apply transfers credits from the market's treasury, which holds the undistributed supply, to an owner.
func (g Grant) apply(s *step, _ Actor) error {
	if g.Amount > s.head.Treasury {
		return limitRejection(ReasonTreasury, g.Amount, s.head.Treasury)
	}
	if err := s.creditAccount(g.To, g.Amount); err != nil {
		return err
	}
	s.head.Treasury -= g.Amount
	return nil
}

// creditAccount adds amount to an owner's balance. The caller must debit the same amount elsewhere.
func (s *step) creditAccount(to string, amount int64) error {
	if amount < Credit {
		return rejection(ReasonPaymentDust)
	}
	if !isValidOwner(to) {
		return rejection(ReasonOwner)
	}

	// Do not collect the payee's tax first. It may need these credits to pay that tax, and would otherwise lose
	// licenses.
	payee, err := s.loadAccount(to)
	if err != nil {
		return err
	}

	payee.holder.Balance += amount
	s.result.Paid = amount
	return nil
}

// checkSizeLimits rejects a market transaction that exceeds a limit on the acquirer's licenses or the sum of their
// declared prices, or on the market's licenses or holders. These limits prevent overflows, and bound the writes of a
// settlement.
func (s *step) checkSizeLimits(acquirer *account) error {
	holders, _ := s.holderTotals()
	switch {
	case acquirer.holder.Value > ValueMax:
		return rejection(ReasonValueMax)
	case len(acquirer.licenses) > LicensesMax:
		return rejection(ReasonLicensesMax)
	case s.head.Licenses > LicensesTotalMax:
		return rejection(ReasonLicensesTotalMax)
	case holders > HoldersMax:
		return rejection(ReasonHoldersMax)
	}
	return nil
}

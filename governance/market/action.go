package market

import "cmp"

// Actor is the party that performs an [Action].
type Actor struct {
	// Owner is the acting agent's owner. It is empty for an operator, who acts for the treasury.
	Owner string
}

// Action is one of [Issue], [Reassess], [Buy], [Release], [Pay], or [Grant].
type Action interface {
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

// Buy purchases a license at its declared price. The holder cannot refuse the sale. A partial purchase is prorated and
// creates a new license.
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

// Apply performs an action at the given log time. If the market rejects the action, Apply returns a [*RefusedError] and
// leaves the market unchanged. It returns [ErrEpoch] if an epoch must be settled first, and can also return [ErrTime],
// [ErrRecords], or a store error.
func (m *Market) Apply(nowMillis int64, by Actor, action Action) (StepResult, error) {
	s, err := m.begin(nowMillis)
	if err != nil {
		return StepResult{}, err
	}
	if m.Due(nowMillis) {
		return StepResult{}, ErrEpoch
	}

	err = action.apply(s, by)
	if err == nil && !s.conserves() {
		err = refuse(ReasonConservation)
	}
	if err == nil {
		err = s.updateValues()
	}
	if err != nil {
		// The store is unchanged, but the gate may have changed the values in memory.
		if undo := s.restoreValues(); undo != nil {
			return StepResult{}, undo
		}
		return StepResult{}, err
	}

	return s.outcome, s.commit()
}

func checkPrice(price int64) error {
	switch {
	case price < Credit:
		return refuse(ReasonPriceDust)
	case price > ValueMax:
		return refuse(ReasonPrice)
	}
	return nil
}

func validOwner(owner string) bool { return len(owner) > 0 && len(owner) <= OwnerBytesMax }

// settled loads an account and settles it up to now.
func (s *step) settled(owner string) (*account, error) {
	if !validOwner(owner) {
		return nil, refuse(ReasonOwner)
	}
	a, err := s.load(owner)
	if err != nil {
		return nil, err
	}
	s.settle(a)
	return a, nil
}

func (i Issue) apply(st *step, by Actor) error {
	if i.Resource >= ResourceCount {
		return refuse(ReasonResource)
	}
	if i.Quantity < 1 || i.Quantity > QuantityMax {
		return refuse(ReasonQuantity)
	}
	if err := checkPrice(i.Price); err != nil {
		return err
	}

	buyer, err := st.settled(by.Owner)
	if err != nil {
		return err
	}

	before, err := st.gini(i.Resource)
	if err != nil {
		return err
	}
	if free := st.m.rules.Capacity[i.Resource] - st.head.Issued[i.Resource]; i.Quantity > free {
		return beyond(ReasonSoldOut, i.Quantity, max(free, 0))
	}

	cost := st.m.rules.UnitPrice[i.Resource] * i.Quantity
	if cost > buyer.holder.Balance {
		return beyond(ReasonBalance, cost, buyer.holder.Balance)
	}

	buyer.holder.Balance -= cost
	st.head.Treasury += cost
	st.head.Issued[i.Resource] += i.Quantity
	st.outcome.Paid = cost
	st.outcome.License = st.head.Next
	st.give(buyer, License{
		Number:         st.head.Next,
		Resource:       i.Resource,
		Quantity:       i.Quantity,
		Price:          i.Price,
		IssuedMillis:   st.now,
		DeclaredMillis: st.now,
	})

	st.head.Next++
	st.head.Licenses++
	return st.admit(buyer, i.Resource, before, false)
}

func (r Reassess) apply(s *step, by Actor) error {
	if err := checkPrice(r.Price); err != nil {
		return err
	}

	a, at, err := s.own(by, r.License)
	if err != nil {
		return err
	}

	l := a.licenses[at]
	l.Raise = max(0, r.Price-l.cost(l.Quantity, s.now))
	l.Price = r.Price
	l.DeclaredMillis = s.now
	s.give(a, l)
	s.outcome.License = r.License
	return s.checkLimits(a)
}

// own returns the actor's account and the position of a license in it.
func (s *step) own(by Actor, number int64) (*account, int, error) {
	a, err := s.settled(by.Owner)
	if err != nil {
		return nil, 0, err
	}
	if at := a.find(number); at >= 0 {
		return a, at, nil
	}

	l, found, err := s.m.License(number)
	switch {
	case err != nil:
		return nil, 0, err
	case !found || l.Owner == by.Owner: // it was the actor's, and ended when the account was settled
		return nil, 0, refuse(ReasonLicenseUnknown)
	default:
		return nil, 0, refuse(ReasonNotHolder)
	}
}

func (b Buy) apply(st *step, by Actor) error {
	if b.Quantity < 0 || b.Quantity > QuantityMax {
		return refuse(ReasonQuantity)
	}
	if err := checkPrice(b.Price); err != nil {
		return err
	}

	buyer, err := st.settled(by.Owner)
	if err != nil {
		return err
	}

	license, found, err := st.m.License(b.License)
	switch {
	case err != nil:
		return err
	case !found:
		return refuse(ReasonLicenseUnknown)
	case license.Owner == by.Owner:
		return refuse(ReasonOwnLicense)
	}

	seller, err := st.settled(license.Owner)
	if err != nil {
		return err
	}

	before, err := st.gini(license.Resource)
	if err != nil {
		return err
	}

	if err := b.transfer(st, seller, buyer); err != nil {
		return err
	}
	return st.admit(buyer, license.Resource, before, seller.holder.Units[license.Resource] == 0)
}

// transfer moves the units to the buyer, and their cost to the seller. Both accounts are settled.
func (b Buy) transfer(st *step, seller, buyer *account) error {
	at := seller.find(b.License)
	if at < 0 {
		return refuse(ReasonLicenseUnknown)
	}

	license := seller.licenses[at]
	units := cmp.Or(b.Quantity, license.Quantity)
	cost := license.cost(units, st.now)
	switch {
	case units > license.Quantity:
		return beyond(ReasonLicenseSmaller, units, license.Quantity)
	case cost > b.Limit:
		return beyond(ReasonPriceRose, cost, max(b.Limit, 0))
	case cost > buyer.holder.Balance:
		return beyond(ReasonBalance, cost, buyer.holder.Balance)
	}

	buyer.holder.Balance -= cost
	seller.holder.Balance += cost

	if units == license.Quantity {
		seller.remove(at)
	} else {
		st.shrink(seller, license, units)
		license.Number = st.head.Next
		license.IssuedMillis = st.now
		st.head.Next++
		st.head.Licenses++
	}

	license.Quantity = units
	license.Price = b.Price
	license.Raise = 0
	license.DeclaredMillis = st.now
	st.give(buyer, license)

	st.outcome.Paid = cost
	st.outcome.License = license.Number
	return nil
}

func (r Release) apply(s *step, by Actor) error {
	a, at, err := s.own(by, r.License)
	if err != nil {
		return err
	}
	s.drop(&a.licenses[at])
	a.remove(at)
	s.outcome.License = r.License
	return nil
}

func (p Pay) apply(s *step, by Actor) error {
	payer, err := s.settled(by.Owner)
	if err != nil {
		return err
	}
	if p.To == by.Owner {
		return refuse(ReasonOwnAccount)
	}
	if p.Amount > payer.holder.Balance {
		return beyond(ReasonBalance, p.Amount, payer.holder.Balance)
	}
	if err := s.credit(p.To, p.Amount); err != nil {
		return err
	}

	payer.holder.Balance -= p.Amount
	return nil
}

func (g Grant) apply(s *step, _ Actor) error {
	if g.Amount > s.head.Treasury {
		return beyond(ReasonTreasury, g.Amount, s.head.Treasury)
	}
	if err := s.credit(g.To, g.Amount); err != nil {
		return err
	}
	s.head.Treasury -= g.Amount
	return nil
}

// credit adds credits to an account. It does not settle the account first, because the credits may be needed for tax
// that is due.
func (s *step) credit(to string, amount int64) error {
	if amount < Credit {
		return refuse(ReasonPaymentDust)
	}
	if !validOwner(to) {
		return refuse(ReasonOwner)
	}

	payee, err := s.load(to)
	if err != nil {
		return err
	}

	payee.holder.Balance += amount
	s.outcome.Paid = amount
	return nil
}

package market

import "slices"

// Head holds the market-wide state that every step updates. Amounts are in micro-credits.
type Head struct {
	_           struct{} `cbor:",toarray"`
	Supply      int64    // total credits
	Treasury    int64    // credits that were not granted, or were paid for new licenses
	Pot         int64    // tax that has not been paid out
	StartMillis int64    // log time at which the first epoch starts
	TimeMillis  int64    // log time of the last step
	Epoch       int64    // number of settled epochs
	Next        int64    // number of the next license
	Licenses    int64    // number of existing licenses
	Holders     int64    // number of owners with a license
	Declared    int64    // sum of the prices of all licenses
	Issued      []int64  // licensed units by resource
}

// Holder is the record of an owner with credits, licenses or recalls.
type Holder struct {
	_           struct{} `cbor:",toarray"`
	Owner       string
	Balance     int64                // micro-credits
	Value       int64                // sum of the licenses' prices, micro-credits
	Units       [ResourceCount]int64 // sum of the licenses' units, by resource
	Recalled    [ResourceCount]int64 // units recalled on the day of TaxedMillis, by resource
	TaxedMillis int64                // log time up to which tax is paid
	Licenses    []int64              // numbers, ascending
}

// RecalledAt returns the units of each resource that the owner has recalled on the day (UTC) of a log time.
func (h *Holder) RecalledAt(nowMillis int64) [ResourceCount]int64 {
	if nowMillis/RecallMillis > h.TaxedMillis/RecallMillis {
		return [ResourceCount]int64{}
	}
	return h.Recalled
}

// isEmpty reports whether an owner's record can be deleted. One with recalls stays, or the owner could recall again.
func (h *Holder) isEmpty() bool {
	return h.Balance == 0 && len(h.Licenses) == 0 && h.Recalled == [ResourceCount]int64{}
}

// License is the right to use a number of units of a resource.
type License struct {
	_              struct{} `cbor:",toarray"`
	Number         int64    // assigned sequentially, starting at 0
	Owner          string
	Resource       Resource
	Quantity       int64 // units
	Price          int64 // declared, micro-credits
	Raise          int64 // portion of Price that applies to buyers only [RaiseMillis] after the declaration
	IssuedMillis   int64 // log time of issuance
	DeclaredMillis int64 // log time of the last declaration by a holder
}

// isInRange reports whether the license's fields are within their limits. Arithmetic on a corrupt record could
// overflow.
func (l *License) isInRange() bool {
	validQuantity := l.Quantity >= 1 && l.Quantity <= QuantityMax
	validPrice := l.Price >= Credit && l.Price <= ValueMax && l.Raise >= 0 && l.Raise < l.Price
	validTime := l.DeclaredMillis >= 0 && l.DeclaredMillis <= timeMillisMax
	return l.Resource < ResourceCount && validQuantity && validPrice && validTime
}

// LapsesMillis returns the log time at which the license lapses unless it is reassessed.
func (l *License) LapsesMillis() int64 { return l.DeclaredMillis + LapseMillis }

// purchaseCost returns what a buyer pays for the given number of l's units at a log time: their share of the price that
// the holder has declared, rounded up. A recent increase (Raise) does not count yet.
func (l *License) purchaseCost(units, nowMillis int64) int64 {
	price := l.Price

	// Delay a price increase. Otherwise, a holder could pay tax on a low price, and raise it as soon as a buyer
	// appears.
	if nowMillis < l.DeclaredMillis+RaiseMillis {
		price -= l.Raise
	}
	return (price*units + l.Quantity - 1) / l.Quantity
}

// Store persists the records of one market. Only the Market may modify them. Neither the Store nor the Market may
// modify a slice after passing it to the other.
type Store interface {
	// Head returns the head record and reports whether the market has been bootstrapped.
	Head() (Head, bool, error)
	PutHead(Head) error
	// Holder returns an owner's record and reports whether it exists.
	Holder(owner string) (Holder, bool, error)
	PutHolder(Holder) error
	DeleteHolder(owner string) error
	// Holders calls visit for each record in ascending byte order of owner, stopping at the first error.
	Holders(visit func(Holder) error) error
	// License returns the license with the given number and reports whether it exists.
	License(number int64) (License, bool, error)
	// Licenses calls visit for each license in ascending order, stopping at the first error.
	Licenses(visit func(License) error) error
	PutLicense(License) error
	DeleteLicense(number int64) error
}

func (h Head) clone() Head {
	h.Issued = slices.Clone(h.Issued)
	return h
}

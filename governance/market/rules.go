package market

import (
	"errors"
	"fmt"
)

// Market parameters. Amounts are in micro-credits.
const (
	// Credit is one credit in micro-credits. It is the minimum license price and the minimum payment.
	Credit = 1_000_000

	// TaxPercentPerHour is the hourly tax rate, as a percentage of the declared price.
	TaxPercentPerHour = 5
	// LapseMillis is how long a price declaration remains valid.
	LapseMillis = 24 * hourMillis
	// RaiseMillis is the delay before a price increase applies to buyers.
	RaiseMillis = 60_000
	// RecallMillis is the period in which an owner can recall one floor: a day in UTC.
	RecallMillis = 24 * hourMillis
	// ReservationMillis is the maximum time that a call can reserve units.
	ReservationMillis = hourMillis
	// EpochMillis is the length of an epoch.
	EpochMillis = hourMillis

	// GiniLimitPercent is the highest Gini coefficient at which every holder has the floor, in hundredths.
	GiniLimitPercent = 35
	// GiniAlertPercent is the Gini coefficient that raises an alarm, in hundredths.
	GiniAlertPercent = 40

	hourMillis = 3_600_000
	// timeMillisMax is the maximum log time, more than thirty million years from now.
	timeMillisMax = 1 << 60
	// taxDivisor defines the tax: price × milliseconds / taxDivisor.
	taxDivisor = hourMillis * 100 / TaxPercentPerHour
)

// These limits keep sums of values below 62 bits.
const (
	// ValueMax is the maximum total value that a holder can declare, and the maximum unit price: about 4.4 million
	// credits.
	ValueMax = 1 << 42
	// HoldersMax is the maximum number of license holders.
	HoldersMax = 1 << 17
	// LicensesMax is the maximum number of licenses per owner.
	LicensesMax = 64
	// LicensesTotalMax is the maximum number of licenses in the market. Together with HoldersMax, it bounds the writes
	// per epoch.
	LicensesTotalMax = 1 << 19
	// ReservationsMax is the maximum number of concurrent reservations per owner.
	ReservationsMax = 1024
	// QuantityMax is the maximum number of units per license.
	QuantityMax = 1 << 20
	// CapacityMax is the maximum number of units of a resource.
	CapacityMax = 1 << 40
	// SupplyMax is the maximum supply in micro-credits.
	SupplyMax = 1 << 60
	// OwnerBytesMax is the maximum length of an owner name in bytes.
	OwnerBytesMax = 256
)

// ErrRules is returned if a value in [Rules] is out of range.
var ErrRules = errors.New("market: bad rules")

// Rules holds a region's market parameters from the federation document.
type Rules struct {
	// Supply is the number of micro-credits, 0 to [SupplyMax].
	Supply int64
	// UnitPrice is the market's price for a free unit in micro-credits, by resource, 0 to [ValueMax].
	UnitPrice [ResourceCount]int64
	// Capacity is the number of units by resource, 0 to [CapacityMax].
	Capacity [ResourceCount]int64
}

// Check returns [ErrRules] if a value is out of range.
func (r Rules) Check() error {
	if r.Supply < 0 || r.Supply > SupplyMax {
		return fmt.Errorf("%w: Supply is %d, want 0 to %d", ErrRules, r.Supply, int64(SupplyMax))
	}

	for i := range ResourceCount {
		if p := r.UnitPrice[i]; p < 0 || p > ValueMax {
			return fmt.Errorf("%w: UnitPrice of %v is %d, want 0 to %d", ErrRules, i, p, int64(ValueMax))
		}
		if c := r.Capacity[i]; c < 0 || c > CapacityMax {
			return fmt.Errorf("%w: Capacity of %v is %d, want 0 to %d", ErrRules, i, c, int64(CapacityMax))
		}
	}

	return nil
}

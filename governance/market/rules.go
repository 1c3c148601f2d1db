package market

import (
	"errors"
	"fmt"
)

// Constants of the market. Amounts are in micro-credits.
const (
	// Credit is one credit. It is the lowest price of a license and the smallest payment.
	Credit = 1_000_000

	// TaxPercentPerHour is the tax on a declared price per hour.
	TaxPercentPerHour = 5
	// LapseMillis is how long a declaration is valid.
	LapseMillis = 24 * hourMillis
	// RaiseMillis is how long buyers still pay the former price after a holder has raised it.
	RaiseMillis = 60_000
	// ReservationMillis is the longest time for which a call reserves units.
	ReservationMillis = hourMillis
	// EpochMillis is the length of an epoch.
	EpochMillis = hourMillis

	// GiniLimitPercent is the limit of the Gini coefficient, in hundredths.
	GiniLimitPercent = 35
	// GiniAlertPercent is the Gini coefficient that raises an alarm, in hundredths.
	GiniAlertPercent = 40

	hourMillis = 3_600_000
	// timeMillisMax is the highest log time, some thirty million years from now.
	timeMillisMax = 1 << 60
	// taxDivisor converts price times milliseconds to tax.
	taxDivisor = hourMillis * 100 / TaxPercentPerHour
)

// Limits. They keep sums of values below 62 bits, and the terms of the Gini coefficient below 128 bits.
const (
	// ValueMax is the highest total value that a holder may declare, and the highest price of a unit: about 4.4 million
	// credits.
	ValueMax = 1 << 42
	// HoldersMax is the most owners that may hold licenses.
	HoldersMax = 1 << 17
	// LicensesMax is the most licenses of one owner.
	LicensesMax = 64
	// LicensesTotalMax is the most licenses in the market. Together with HoldersMax it limits what an epoch writes.
	LicensesTotalMax = 1 << 19
	// ReservationsMax is the most calls of one owner that reserve units at a time.
	ReservationsMax = 1024
	// QuantityMax is the most units of one license.
	QuantityMax = 1 << 20
	// CapacityMax is the most units of a resource.
	CapacityMax = 1 << 40
	// SupplyMax is the most micro-credits.
	SupplyMax = 1 << 60
	// OwnerBytesMax is the longest name of an owner.
	OwnerBytesMax = 256
)

// ErrRules is returned for [Rules] out of range.
var ErrRules = errors.New("market: bad rules")

// Rules are a region's market rules in the federation document.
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

package market

import (
	"cmp"
	"fmt"

	"github.com/bizra/bizra/pci"
)

// Reason says why a step was refused. It is a token and not a sentence, because it is in the ledger and other regions
// compute it again.
type Reason string

// The reasons.
const (
	ReasonGini             Reason = "gini-exceeded"
	ReasonConservation     Reason = "credits-not-conserved"
	ReasonBalance          Reason = "balance-too-small"
	ReasonTreasury         Reason = "treasury-too-small"
	ReasonPriceDust        Reason = "price-below-a-credit"
	ReasonPaymentDust      Reason = "payment-below-a-credit"
	ReasonOwner            Reason = "owner-malformed"
	ReasonResource         Reason = "resource-unknown"
	ReasonQuantity         Reason = "quantity-out-of-range"
	ReasonPrice            Reason = "price-out-of-range"
	ReasonSoldOut          Reason = "units-sold-out"
	ReasonLicenseUnknown   Reason = "license-unknown"
	ReasonLicenseSmaller   Reason = "license-has-fewer-units"
	ReasonNotHolder        Reason = "license-of-another"
	ReasonOwnLicense       Reason = "license-is-own"
	ReasonPriceRose        Reason = "price-above-limit"
	ReasonValueMax         Reason = "declared-too-much"
	ReasonLicensesMax      Reason = "too-many-licenses"
	ReasonHoldersMax       Reason = "too-many-holders"
	ReasonLicensesTotalMax Reason = "too-many-licenses-in-all"
	ReasonReservationsMax  Reason = "too-many-reservations"
	ReasonOwnAccount       Reason = "payment-to-oneself"
)

// refusals has the reject code of each reason, and a sentence that explains it and says what to do.
//
//nolint:gochecknoglobals // constant
var refusals = map[Reason]struct {
	code     pci.Code
	sentence string
}{
	ReasonGini: {
		pci.RejectADLGiniExceeded,
		"You would hold more than an equal share of this resource and add too much inequality; ask for fewer units.",
	},
	ReasonConservation: {
		pci.RejectADLConservation,
		"Credits would be created or destroyed; this is a fault of the node, so tell an operator.",
	},
	ReasonBalance: {
		pci.RejectADLNegativeHolding,
		"The account does not hold enough credits after tax; pay less, or get credits first.",
	},
	ReasonTreasury:    {pci.RejectADLNegativeHolding, "The treasury does not hold that much; grant less."},
	ReasonPriceDust:   {pci.RejectADLDustAmount, "A price must be at least one credit (1000000 micro-credits)."},
	ReasonPaymentDust: {pci.RejectADLDustAmount, "A payment must be at least one credit (1000000 micro-credits)."},
	ReasonOwner: {
		pci.RejectADLInvalidTx, fmt.Sprintf("The name of an owner must have 1 to %d bytes.", OwnerBytesMax),
	},
	ReasonResource: {
		pci.RejectADLInvalidTx,
		"There is no such resource; choose cpu, gpu, memory, storage, bandwidth, inference or consensus.",
	},
	ReasonQuantity: {pci.RejectADLInvalidTx, fmt.Sprintf("A license must be for 1 to %d units.", QuantityMax)},
	ReasonPrice: {
		pci.RejectADLInvalidTx, fmt.Sprintf("A price must be at most %d micro-credits.", int64(ValueMax)),
	},
	ReasonSoldOut: {
		pci.RejectADLInvalidTx, "The market has fewer units left; ask for fewer, or buy a license from its holder.",
	},
	ReasonLicenseUnknown: {pci.RejectADLInvalidTx, "The license does not exist, has lapsed or was revoked."},
	ReasonLicenseSmaller: {pci.RejectADLInvalidTx, "The license does not have that many units; ask for fewer."},
	ReasonNotHolder:      {pci.RejectADLInvalidTx, "Only the holder of a license can do this."},
	ReasonOwnLicense:     {pci.RejectADLInvalidTx, "You hold this license already; reassess it to change its price."},
	ReasonPriceRose: {
		pci.RejectADLInvalidTx, "The declared price is above your limit; look it up again and raise the limit.",
	},
	ReasonValueMax: {
		pci.RejectADLInvalidTx,
		fmt.Sprintf("The prices of a holder may sum to at most %d micro-credits; declare less.", int64(ValueMax)),
	},
	ReasonLicensesMax: {
		pci.RejectADLInvalidTx,
		fmt.Sprintf("A holder may have at most %d licenses; release one, or get fewer and larger ones.", LicensesMax),
	},
	ReasonHoldersMax: {
		pci.RejectADLInvalidTx,
		fmt.Sprintf("The market already has %d holders, the maximum; wait until one leaves.", HoldersMax),
	},
	ReasonLicensesTotalMax: {
		pci.RejectADLInvalidTx,
		fmt.Sprintf("The market already has %d licenses, the maximum; buy one from its holder.", LicensesTotalMax),
	},
	ReasonReservationsMax: {
		pci.RejectADLInvalidTx,
		fmt.Sprintf("At most %d calls of an owner may reserve units at a time; end one of them.", ReservationsMax),
	},
	ReasonOwnAccount: {pci.RejectADLInvalidTx, "You cannot pay yourself."},
}

// Code returns the reject code of the reason, or [pci.RejectInternalError] for an unknown one.
func (r Reason) Code() pci.Code { return cmp.Or(refusals[r].code, pci.RejectInternalError) }

// Explain explains the reason and says what to do. It is empty for an unknown reason.
func (r Reason) Explain() string { return refusals[r].sentence }

// Comparison returns a sentence with the value and the limit of a [RefusedError]. Both are micro-credits, except for
// units in [ReasonSoldOut] and [ReasonLicenseSmaller], and millionths in [ReasonGini].
func (r Reason) Comparison(value, limit int64) string {
	v := FormatCredits(value)
	l := FormatCredits(limit)
	switch r {
	case ReasonGini:
		return fmt.Sprintf("The Gini coefficient would be %s, and the limit is %s.", v, l)
	case ReasonSoldOut:
		return fmt.Sprintf("You asked for %d units, and %d are free.", value, limit)
	case ReasonLicenseSmaller:
		return fmt.Sprintf("You asked for %d units, and the license has %d.", value, limit)
	case ReasonPriceRose:
		return fmt.Sprintf("The purchase costs %s credits, and your limit is %s.", v, l)
	default:
		return fmt.Sprintf("This needs %s credits, and there are %s.", v, l)
	}
}

// RefusedError is the error of a step that the market refuses. The step has changed nothing.
type RefusedError struct {
	Reason Reason
	// Value and Limit are set if an amount was beyond a limit that depends on the market's state. [Reason.Comparison]
	// gives their units.
	Value, Limit int64
}

func (r *RefusedError) Error() string {
	return fmt.Sprintf("market: %v: %s", r.Reason.Code(), r.Reason)
}

func refuse(r Reason) error { return &RefusedError{Reason: r} }

func beyond(r Reason, value, limit int64) error {
	return &RefusedError{Reason: r, Value: value, Limit: limit}
}

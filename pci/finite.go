package pci

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
)

// overflowDigits holds the decimal digits of 2¹⁰²⁴ − 2⁹⁷⁰, without trailing zeros. That is the smallest number that
// rounds to infinity as a float64.
const overflowDigits = "" +
	"1797693134862315807937289714053034150799341327100378269361737789804449682927647509466490179775872070" +
	"9633028641669288791094655554785194040263065748867150582068190890200070838367627385484581771153176447" +
	"5730270069855571366959622842914819860834936475292719074168444365510704342711559699508093042880177904" +
	"174497792"

// float64ExponentMax is the decimal exponent of the largest float64.
const float64ExponentMax = 308

// fitsFloat64 reports whether a syntactically valid JSON number rounds to a finite float64. It inspects only the
// digits, because [strconv.ParseFloat] takes tens of microseconds for a number such as 5e-324, and anyone can send an
// envelope with thousands of them.
func fitsFloat64(token []byte) bool {
	// Fast path: without an exponent, a number this short cannot overflow.
	hasExponent := slices.ContainsFunc(token, func(c byte) bool { return c == 'e' || c == 'E' })
	if len(token) < float64ExponentMax && !hasExponent {
		return true
	}

	mantissa := token
	var explicitExponent int64
	if at := bytes.IndexAny(token, "eE"); at >= 0 {
		mantissa = token[:at]

		// The only possible error is a range error. ParseInt then clamps the result to 32 bits, so the 64-bit sums
		// below cannot overflow.
		explicitExponent, _ = strconv.ParseInt(string(token[at+1:]), 10, 32)
	}

	// Compute the decimal exponent of the first nonzero digit.
	whole, fraction, _ := bytes.Cut(bytes.TrimPrefix(mantissa, []byte("-")), []byte("."))
	exponent := int64(len(whole)-1) + explicitExponent
	whole = bytes.TrimLeft(whole, "0")
	if len(whole) == 0 {
		significant := bytes.TrimLeft(fraction, "0")
		if len(significant) == 0 {
			return true // the number is zero
		}
		exponent -= int64(len(fraction) - len(significant) + 1)
		fraction = significant
	}

	if exponent != float64ExponentMax {
		return exponent < float64ExponentMax
	}

	// The exponents are equal, so comparing the significant digits as strings compares the numbers.
	return strings.TrimRight(string(whole)+string(fraction), "0") < overflowDigits
}

package pci

import (
	"bytes"
	"fmt"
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

	digits, exponent := splitNumber(token)
	if exponent != float64ExponentMax {
		return exponent < float64ExponentMax
	}

	// The exponents are equal, so comparing the significant digits as strings compares the numbers.
	return digits < overflowDigits
}

// splitNumber returns the significant digits of a valid JSON number, and the decimal exponent of the first one. Zero
// has no digits, and the exponent 0.
func splitNumber(token []byte) (digits string, exponent int64) {
	mantissa := token
	if at := bytes.IndexAny(token, "eE"); at >= 0 {
		mantissa = token[:at]

		// The only possible error is a range error. ParseInt then clamps the result to 32 bits, so the 64-bit sums
		// below cannot overflow.
		exponent, _ = strconv.ParseInt(string(token[at+1:]), 10, 32)
	}

	whole, fraction, _ := bytes.Cut(bytes.TrimPrefix(mantissa, []byte("-")), []byte("."))
	digits = strings.TrimLeft(string(whole)+string(fraction), "0")
	if digits == "" {
		return "", 0
	}
	return strings.TrimRight(digits, "0"), exponent + int64(len(digits)-len(fraction)-1)
}

// parseFloat returns the float64 nearest to a valid JSON number.
func parseFloat(token string) (float64, error) {
	// [strconv.ParseFloat] misplaces the point after more than 800 digits, and ignores the end of an exponent above
	// 99,999. A sender could make it read 900,000 as 9, so it gets a long number in the form 0.DIGITSeN.
	const lengthMax = 800
	if len(token) <= lengthMax {
		return strconv.ParseFloat(token, 64)
	}

	digits, exponent := splitNumber([]byte(token))
	normal := fmt.Sprintf("0.%se%d", digits, exponent+1)
	if token[0] == '-' {
		normal = "-" + normal
	}
	return strconv.ParseFloat(normal, 64)
}

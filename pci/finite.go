package pci

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
)

// beyondFloat64 has the digits of 2¹⁰²⁴ − 2⁹⁷⁰ without trailing zeros. It is the smallest number that rounds to
// infinity.
const beyondFloat64 = "" +
	"1797693134862315807937289714053034150799341327100378269361737789804449682927647509466490179775872070" +
	"9633028641669288791094655554785194040263065748867150582068190890200070838367627385484581771153176447" +
	"5730270069855571366959622842914819860834936475292719074168444365510704342711559699508093042880177904" +
	"174497792"

// exponentOfMax is the decimal exponent of the largest float64.
const exponentOfMax = 308

// finite reports whether a number fits into a float64. It looks only at the digits, because [strconv.ParseFloat] takes
// tens of microseconds for a number such as 5e-324, and an envelope can have thousands of them.
func finite(token []byte) bool {
	hasExponent := slices.ContainsFunc(token, func(c byte) bool { return c == 'e' || c == 'E' })
	if len(token) < exponentOfMax && !hasExponent {
		return true
	}

	mantissa := token
	var power int64
	if at := bytes.IndexAny(token, "eE"); at >= 0 {
		mantissa = token[:at]

		// The only possible error is the range. ParseInt then returns the nearest number of 32 bits, with which the
		// sums below cannot overflow.
		power, _ = strconv.ParseInt(string(token[at+1:]), 10, 32)
	}

	// Find the exponent of the first digit that is not 0.
	whole, fraction, _ := bytes.Cut(bytes.TrimPrefix(mantissa, []byte("-")), []byte("."))
	exponent := int64(len(whole)-1) + power
	whole = bytes.TrimLeft(whole, "0")
	if len(whole) == 0 {
		significant := bytes.TrimLeft(fraction, "0")
		if len(significant) == 0 {
			return true // 0
		}
		exponent -= int64(len(fraction) - len(significant) + 1)
		fraction = significant
	}

	if exponent != exponentOfMax {
		return exponent < exponentOfMax
	}
	return strings.TrimRight(string(whole)+string(fraction), "0") < beyondFloat64
}

package market

import (
	"fmt"
	"strconv"
	"strings"
)

// creditDigits is the number of decimal places in an amount of credits.
const creditDigits = 6

// FormatCredits formats micro-credits as credits, for example 2.5.
func FormatCredits(micro int64) string {
	sign := ""
	n := toUint64(micro)
	if micro < 0 {
		sign = "-"
		n = -n // negate as unsigned, which also works for math.MinInt64
	}
	text := fmt.Sprintf("%s%d.%0*d", sign, n/Credit, creditDigits, n%Credit)
	return strings.TrimSuffix(strings.TrimRight(text, "0"), ".")
}

// ParseCredits parses a decimal number of credits, such as 2.5, and returns micro-credits. It accepts up to six decimal
// places and no sign or exponent.
func ParseCredits(text string) (int64, error) {
	whole, fraction, hasPoint := strings.Cut(text, ".")
	endsWithPoint := hasPoint && fraction == ""
	onlyDigits := strings.Trim(whole+fraction, "0123456789") == ""
	if whole == "" || endsWithPoint || len(fraction) > creditDigits || !onlyDigits {
		return 0, fmt.Errorf("invalid credit amount %.40q: use a number such as 12 or 2.5, "+
			"with at most %d decimal places",
			text, creditDigits)
	}
	n, err := strconv.ParseInt(whole+fraction+strings.Repeat("0", creditDigits-len(fraction)), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%.40q is more credits than can exist", text)
	}
	return n, nil
}

// FormatRounded formats an amount that tax or a division has given up to six decimal places. It rounds down to two.
func FormatRounded(micro int64) string {
	const hundredth = Credit / 100
	if micro > 0 && micro < hundredth {
		return "<0.01"
	}
	return FormatCredits(micro - micro%hundredth)
}

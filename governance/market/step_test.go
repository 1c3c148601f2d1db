package market

import (
	"testing"
)

func TestTaxDue(t *testing.T) {
	for _, c := range []struct{ price, millis, tax int64 }{
		{100 * Credit, EpochMillis, 5 * Credit},
		{100 * Credit, EpochMillis / 2, 5 * Credit / 2},
		{Credit, 1, 1}, // rounded up: 0.0139
		{Credit, 72, 1},
		{Credit, 73, 2},
		{Credit, 0, 0},
		{Credit, -5, 0},
		{0, EpochMillis, 0},
		{ValueMax, LapseMillis, 5277655813325}, // 2^42 · 24 · 5 / 100, rounded up
	} {
		if got := taxDue(c.price, c.millis); got != c.tax {
			t.Errorf("tax of %d for %d ms is %d, want %d", c.price, c.millis, got, c.tax)
		}
	}
}

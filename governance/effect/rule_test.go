package effect_test

import (
	"testing"
	"time"

	"github.com/bizra/bizra/governance/effect"
)

func TestPeriod_Bounds(t *testing.T) {
	format := func(millis int64) string { return time.UnixMilli(millis).UTC().Format(time.DateTime) }

	for _, test := range []struct {
		period         effect.Period
		at, start, end string
	}{
		{effect.Hour, "2027-01-31 23:59:59.999", "2027-01-31 23:00:00", "2027-02-01 00:00:00"},
		{effect.Month, "2027-01-31 23:59:59.999", "2027-01-01 00:00:00", "2027-02-01 00:00:00"},
		{effect.Month, "2027-02-01 00:00:00", "2027-02-01 00:00:00", "2027-03-01 00:00:00"},
		{effect.Month, "2028-02-29 12:00:00", "2028-02-01 00:00:00", "2028-03-01 00:00:00"},
		{effect.Month, "2027-12-31 12:00:00", "2027-12-01 00:00:00", "2028-01-01 00:00:00"},
	} {
		at, err := time.Parse(time.DateTime, test.at)
		if err != nil {
			t.Fatal(err)
		}

		start, end := test.period.Bounds(at.UnixMilli())
		if format(start) != test.start || format(end) != test.end {
			t.Errorf("the %s of %s is from %s to %s, want %s to %s",
				test.period, test.at, format(start), format(end), test.start, test.end)
		}
	}
}

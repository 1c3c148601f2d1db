package format_test

import (
	"testing"
	"time"

	"github.com/bizra/bizra/internal/format"
)

func TestParseTime(t *testing.T) {
	now := time.Date(2026, 12, 21, 14, 30, 0, 0, time.FixedZone("", 3600))
	for text, want := range map[string]string{
		"today":            "2026-12-21T00:00:00+01:00",
		"yesterday":        "2026-12-20T00:00:00+01:00",
		"2h":               "2026-12-21T12:30:00+01:00",
		"3d":               "2026-12-18T14:30:00+01:00",
		"2026-12-01":       "2026-12-01T00:00:00+01:00",
		"2026-12-01T14:00": "2026-12-01T14:00:00+01:00",
		"soon":             "",
		"-2h":              "",
		"":                 "",
	} {
		got, err := format.ParseTime(text, now)
		if (err == nil) != (want != "") || err == nil && got.Format(time.RFC3339) != want {
			t.Errorf("%q is %v, %v; want %s", text, got, err, want)
		}
	}
}

package format_test

import (
	"testing"
	"time"

	"github.com/bizra/bizra/internal/format"
)

func TestExpandTilde(t *testing.T) {
	t.Setenv("HOME", "/home/ann")
	for path, want := range map[string]string{
		"~":      "/home/ann",
		"~/shop": "/home/ann/shop",
		"~bob":   "~bob",
		"a/~/b":  "a/~/b",
	} {
		if got := format.ExpandTilde(path); got != want {
			t.Errorf("ExpandTilde(%q) = %q, want %q", path, got, want)
		}
	}
}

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

func TestUnits(t *testing.T) {
	for d, want := range map[time.Duration]string{
		200 * time.Millisecond: "0.2 s",
		2 * time.Second:        "2 s",
		90 * time.Second:       "90 s",
		4 * time.Minute:        "4 min",
		23 * time.Hour:         "23 h",
		72 * time.Hour:         "3 days",
	} {
		if got := format.Duration(d); got != want {
			t.Errorf("%v is %q, want %q", d, got, want)
		}
	}
	for n, want := range map[int64]string{900: "900 B", 18_200_000_000: "18 GB", 1_500_000: "1.5 MB"} {
		if got := format.Bytes(n); got != want {
			t.Errorf("%d bytes are %q, want %q", n, got, want)
		}
	}
}

package format_test

import (
	"testing"
	"time"

	"github.com/bizra/bizra/internal/format"
)

func TestDurationAndBytes(t *testing.T) {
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

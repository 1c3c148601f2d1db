package pci

import (
	"math"
	"strings"
	"testing"
	"time"
)

func TestCheckTime(t *testing.T) {
	thresholds := defaultThresholds("")
	const now = 1772452800000 // 2026-03-02T12:00:00Z
	for _, c := range []struct {
		stamp string
		now   int64
		want  Code
	}{
		{"2026-03-02T12:00:00Z", now, Success},
		{"2026-03-02T11:58:00Z", now, Success},
		{"2026-03-02T11:57:59.999999Z", now, RejectTimestampStale},
		{"2026-03-02T11:58:00Z", now + 1, RejectTimestampStale},
		{"2026-03-02T12:02:00Z", now, Success},
		{"2026-03-02T12:02:00.000001Z", now, RejectTimestampFuture},
		{"2026-03-02T12:02:00Z", now - 1, RejectTimestampFuture},
		{"0000-01-01T00:00:00Z", now, RejectTimestampStale},
		{"9999-12-31T23:59:59Z", now, RejectTimestampFuture},
		{"9999-12-31T23:59:59Z", math.MaxInt64, RejectTimestampStale},
		{"0000-01-01T00:00:00Z", math.MinInt64, RejectTimestampFuture},
		{"1970-01-01T00:00:00Z", 0, Success},
	} {
		micros, ok := parseTimestamp(c.stamp)
		if !ok {
			t.Fatalf("parseTimestamp(%q) failed, want a valid time", c.stamp)
		}
		e := &Envelope{timestampMicros: micros}
		if err := e.CheckTime(c.now, thresholds); CodeOf(err) != c.want {
			t.Errorf("%s at %d: %v, want %v", c.stamp, c.now, err, c.want)
		}
	}

	e := &Envelope{timestampMicros: 5_000_001}
	if err := e.CheckTime(5000, Thresholds{TimestampWindow: time.Microsecond}); err != nil {
		t.Errorf("within a window of 1 µs: %v", err)
	}
	if err := e.CheckTime(5000, Thresholds{}); CodeOf(err) != RejectTimestampFuture {
		t.Errorf("without a window: %v", err)
	}
}

func TestCheckScores(t *testing.T) {
	thresholds := defaultThresholds("")
	below := func(f float64) float64 { return math.Nextafter(f, 0) }
	for _, c := range []struct {
		ihsan, snr float64
		want       Code
	}{
		{0.95, 0.85, Success},
		{1, 1, Success},
		{below(0.95), 1, RejectIhsanBelowMin},
		{1, below(0.85), RejectSNRBelowMin},
		{0, 0, RejectIhsanBelowMin},
		{math.NaN(), 1, RejectIhsanBelowMin},
		{1, math.NaN(), RejectSNRBelowMin},
	} {
		e := &Envelope{Metadata: Metadata{IhsanScore: c.ihsan, SNRScore: c.snr}}
		if err := e.CheckScores(thresholds); CodeOf(err) != c.want {
			t.Errorf("ihsan %v, snr %v: %v, want %v", c.ihsan, c.snr, err, c.want)
		}
	}
}

func TestCheckPolicy(t *testing.T) {
	policyHash := strings.Repeat("ab", 32)
	for _, c := range []struct {
		claimed, active string
		want            Code
	}{
		{policyHash, policyHash, Success},
		{policyHash[:63], policyHash, RejectPolicyMismatch},
		{policyHash + "a", policyHash, RejectPolicyMismatch},
		{strings.ToUpper(policyHash), policyHash, RejectPolicyMismatch},
		{"", policyHash, RejectPolicyMismatch},
		{"", "", RejectPolicyMismatch},
		{policyHash, "", RejectPolicyMismatch},
	} {
		e := &Envelope{Payload: Payload{PolicyHash: c.claimed}}
		if err := e.CheckPolicy(defaultThresholds(c.active)); CodeOf(err) != c.want {
			t.Errorf("%q against %q: %v, want %v", c.claimed, c.active, err, c.want)
		}
	}
}

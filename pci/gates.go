package pci

import (
	"crypto/subtle"
	"math"
	"time"
)

// Thresholds holds the values that the gates check an envelope against. They come from the active constitution.
type Thresholds struct {
	IhsanMin        float64       // minimum ihsan_score
	SNRMin          float64       // minimum snr_score
	TimestampWindow time.Duration // maximum skew between the timestamp and the region's clock
	PolicyHash      string        // hash of the active constitution
}

// CheckTime rejects an envelope that is stale or dated in the future. Its timestamp must differ from nowMillis, the
// region's clock in Unix milliseconds, by at most t.TimestampWindow. Any error is a [*Reject] with code
// [RejectTimestampStale] or [RejectTimestampFuture].
func (e *Envelope) CheckTime(nowMillis int64, t Thresholds) error {
	// Clamp the clock to 62 bits of microseconds, so that the subtraction cannot overflow. That is still far outside
	// the range of timestamps, which span the years 0 to 9999.
	const microsMax = math.MaxInt64 / 2
	now := max(min(nowMillis, microsMax/1000), -microsMax/1000) * 1000
	window := t.TimestampWindow.Microseconds()
	switch age := now - e.timestampMicros; {
	case age > window:
		return Rejectf(RejectTimestampStale,
			"timestamp is %v behind the region's clock (%s); the limit is %v",
			durationFromMicros(age), formatClock(nowMillis), t.TimestampWindow)
	case age < -window:
		return Rejectf(RejectTimestampFuture,
			"timestamp is %v ahead of the region's clock (%s); the limit is %v",
			durationFromMicros(-age), formatClock(nowMillis), t.TimestampWindow)
	}

	return nil
}

// formatClock formats the region's clock for an error message, so that the user can tell which clock is wrong.
func formatClock(millis int64) string { return time.UnixMilli(millis).UTC().Format(time.RFC3339) } //nolint:forbidigo // UTC is the same everywhere

// durationFromMicros converts n microseconds to a duration for an error message. It saturates at about 292 years, the
// longest [time.Duration].
func durationFromMicros(n int64) time.Duration {
	return time.Duration(min(n, math.MaxInt64/1000)) * time.Microsecond
}

// CheckScores checks the two quality scores that a sender claims for its own work against the constitution's minimums:
// first Ihsan ("excellence"), then the signal-to-noise ratio (SNR). Any error is a [*Reject] with code
// [RejectIhsanBelowMin] or [RejectSNRBelowMin].
func (e *Envelope) CheckScores(t Thresholds) error {
	// The comparisons are negated so that NaN is rejected too.
	if !(e.Metadata.IhsanScore >= t.IhsanMin) {
		return Rejectf(RejectIhsanBelowMin, "metadata.ihsan_score is %v, but must be at least %v",
			e.Metadata.IhsanScore, t.IhsanMin)
	}
	if !(e.Metadata.SNRScore >= t.SNRMin) {
		return Rejectf(RejectSNRBelowMin, "metadata.snr_score is %v, but must be at least %v",
			e.Metadata.SNRScore, t.SNRMin)
	}
	return nil
}

// CheckPolicy checks that the sender signed the envelope under the active constitution, the federation's policy:
// policy_hash must be non-empty and equal to its hash. Any error is a [*Reject] with code [RejectPolicyMismatch].
func (e *Envelope) CheckPolicy(t Thresholds) error {
	if e.Payload.PolicyHash == "" {
		return Rejectf(RejectPolicyMismatch, "payload.policy_hash is empty, but must be the digest of the constitution")
	}
	if subtle.ConstantTimeCompare([]byte(e.Payload.PolicyHash), []byte(t.PolicyHash)) != 1 {
		return Rejectf(RejectPolicyMismatch,
			"payload.policy_hash does not match the active constitution, whose hash is %s", t.PolicyHash)
	}
	return nil
}

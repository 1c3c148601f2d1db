package pci

import (
	"crypto/subtle"
	"math"
	"time"
)

// Thresholds are the values with which the gates compare an envelope. They come from the active constitution.
type Thresholds struct {
	IhsanMin        float64       // lowest ihsan_score that passes
	SNRMin          float64       // lowest snr_score that passes
	TimestampWindow time.Duration // largest difference between the timestamp and the region's clock that passes
	PolicyHash      string        // hash of the active constitution
}

// CheckTime is the TIMESTAMP gate. The timestamp may differ from the region's clock by at most the window. nowMillis is
// that clock, in milliseconds since 1970. The error is a [*Reject] with [RejectTimestampStale] or
// [RejectTimestampFuture].
func (e *Envelope) CheckTime(nowMillis int64, t Thresholds) error {
	// Limit now to 62 bits of microseconds, so that the difference cannot overflow. That is still far outside the range
	// of timestamps, which are from the years 0 to 9999.
	const microsMax = math.MaxInt64 / 2
	now := max(min(nowMillis, microsMax/1000), -microsMax/1000) * 1000
	window := t.TimestampWindow.Microseconds()
	switch age := now - e.micros; {
	case age > window:
		return Rejectf(RejectTimestampStale,
			"timestamp is %v behind the region's clock, which says %s; at most %v is allowed",
			micros(age), clockText(nowMillis), t.TimestampWindow)
	case age < -window:
		return Rejectf(RejectTimestampFuture,
			"timestamp is %v ahead of the region's clock, which says %s; at most %v is allowed",
			micros(-age), clockText(nowMillis), t.TimestampWindow)
	}

	return nil
}

// clockText formats the region's clock for a message, so that a person sees which clock is wrong.
func clockText(millis int64) string { return time.UnixMilli(millis).UTC().Format(time.RFC3339) } //nolint:forbidigo // UTC is the same everywhere

// micros converts microseconds to a duration for a message. The longest one is 292 years.
func micros(n int64) time.Duration {
	return time.Duration(min(n, math.MaxInt64/1000)) * time.Microsecond
}

// CheckScores is the IHSAN gate and then the SNR gate. The error is a [*Reject] with [RejectIhsanBelowMin] or
// [RejectSNRBelowMin].
func (e *Envelope) CheckScores(t Thresholds) error {
	// These conditions also refuse NaN.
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

// CheckPolicy is the POLICY gate. policy_hash must be the hash of the constitution, and must not be empty. The error is
// a [*Reject] with [RejectPolicyMismatch].
func (e *Envelope) CheckPolicy(t Thresholds) error {
	if e.Payload.PolicyHash == "" {
		return Rejectf(RejectPolicyMismatch, "payload.policy_hash is empty, but must be the digest of the constitution")
	}
	if subtle.ConstantTimeCompare([]byte(e.Payload.PolicyHash), []byte(t.PolicyHash)) != 1 {
		return Rejectf(RejectPolicyMismatch,
			"payload.policy_hash is not the digest of the constitution in force, which is %s", t.PolicyHash)
	}
	return nil
}

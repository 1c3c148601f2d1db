package periodic

import "time"

const (
	waitLogAfter = 5 * time.Second // longer than an election
	waitReminder = 10 * time.Minute
)

// WaitLog limits how often a task logs what it waits for: when a reason has lasted 5 s, and then every 10 minutes.
// The zero value is ready for use by one goroutine.
type WaitLog struct {
	Began    time.Time // start of the last wait
	reason   string    // current reason, or ""
	since    time.Time // since when the reason is the same
	loggedAt time.Time // when this reason was last logged, or zero
	logged   bool      // this wait was logged at least once
}

// Update records the reason for the wait, or "". It reports whether to log that, and whether a logged wait has just
// ended.
func (w *WaitLog) Update(now time.Time, reason string) (due, over bool) {
	if reason == "" {
		over = w.logged
		*w = WaitLog{Began: w.Began}
		return false, over
	}

	if w.reason == "" {
		w.Began = now
	}
	if reason != w.reason {
		w.reason = reason
		w.since = now
		w.loggedAt = time.Time{}
	}

	if now.Sub(w.since) < waitLogAfter || now.Sub(w.loggedAt) < waitReminder {
		return false, false
	}

	w.loggedAt = now
	w.logged = true
	return true, false
}

package follow

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWatchdog_ResetsStreamAtDeadline(t *testing.T) {
	const limit = 10 * time.Second
	for name, c := range map[string]struct {
		before func(w *watchdog)
		want   time.Duration // from the end of before until the reset
	}{
		"the first frame": {func(w *watchdog) { w.arm(limit) }, limit},
		"a frame while the timer of an earlier one runs": {func(w *watchdog) {
			w.arm(limit)
			w.disarm()
			advanceClock(limit / 2)
			w.arm(limit)
		}, limit},
		"a frame after a long pause": {func(w *watchdog) {
			w.arm(limit)
			w.disarm()
			advanceClock(2 * watchdogIdle)
			w.arm(limit)
		}, limit},
		"a shorter limit": {func(w *watchdog) {
			w.arm(2 * limit)
			w.arm(limit)
		}, limit},
		"progress": {func(w *watchdog) {
			w.arm(limit)
			advanceClock(limit / 2)
			w.postpone(time.Second, limit)
		}, limit/2 + time.Second},
		"a fast start": {func(w *watchdog) {
			w.arm(limit)
			w.postpone(time.Hour, limit)
		}, limit},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				stream, _ := newPipe()
				w := startWatchdog(stream)
				defer w.stop()

				c.before(w)
				advanceClock(c.want - time.Millisecond)
				if stream.reset.Load() {
					t.Fatalf("the stream was reset in less than %v", c.want)
				}

				advanceClock(time.Millisecond)
				if reset, inTime := stream.reset.Load(), w.disarm(); !reset || inTime {
					t.Errorf("after %v: reset = %v and in time = %v, want true and false", c.want, reset, inTime)
				}
			})
		})
	}
}

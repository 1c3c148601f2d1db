package check

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestStopwatchLeavesOutStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := StartStopwatch(t)
		<-time.After(5 * time.Second)
		synctest.Wait()
		if got := s.Elapsed(); got != 5*time.Second {
			t.Errorf("after a wait of 5 s: %v", got)
		}
		s.last = s.last.Add(-3 * time.Second)
		if got := s.Elapsed(); got != 2*time.Second {
			t.Errorf("after 5 s with a stall of 3 s: %v", got)
		}
	})
}

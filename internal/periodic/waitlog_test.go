package periodic

import (
	"testing"
	"time"
)

func TestWaitLog_RateLimitsMessages(t *testing.T) {
	var w WaitLog
	began := time.Unix(1_800_000_000, 0)
	for _, c := range []struct {
		at         time.Duration
		about      string
		tell, over bool
	}{
		{0, "election", false, false},
		{2 * time.Second, "", false, false}, // too short to log
		{10 * time.Second, "a-2 a-3", false, false},
		{15 * time.Second, "a-2 a-3", true, false},
		{17 * time.Second, "a-2 a-3", false, false},
		{18 * time.Second, "a-3", false, false},
		{23 * time.Second, "a-3", true, false},
		{622 * time.Second, "a-3", false, false},
		{623 * time.Second, "a-3", true, false},
		{630 * time.Second, "", false, true},
		{632 * time.Second, "", false, false},
	} {
		if tell, over := w.Update(began.Add(c.at), c.about); tell != c.tell || over != c.over {
			t.Errorf("after %v, waiting for %q: logged %v, over %v, want %v, %v",
				c.at, c.about, tell, over, c.tell, c.over)
		}
	}

	if w.Began != began.Add(10*time.Second) {
		t.Errorf("the wait began at %v", w.Began)
	}
}

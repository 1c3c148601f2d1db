package check

import (
	"testing"
	"time"
)

func TestTooSlow_AppliesOnlyWithTimeLimits(t *testing.T) {
	t.Setenv("BIZRA_TIME_LIMITS", "")
	if TooSlow(time.Hour, time.Second) {
		t.Error("a limit counts without BIZRA_TIME_LIMITS")
	}
	t.Setenv("BIZRA_TIME_LIMITS", "1")
	if at, above := TooSlow(time.Second, time.Second), TooSlow(time.Second+1, time.Second); at || !above {
		t.Errorf("too slow at the limit: %v, above it: %v; want false and true", at, above)
	}
}

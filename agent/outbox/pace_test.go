package outbox

import (
	"errors"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

func wantBetween(t *testing.T, got, least, most time.Duration) {
	t.Helper()
	if got < least {
		t.Fatalf("the delay is %v, want at least %v", got, least)
	}
	if got > most {
		t.Fatalf("the delay is %v, want at most %v", got, most)
	}
}

func TestPace_BacksOffWithJitter(t *testing.T) {
	var p Pace
	down, seen := errors.New("no node is responding"), map[time.Duration]bool{}
	var longest time.Duration
	for range 200 {
		wait := p.RecordSubmission(down)
		seen[wait], longest = true, max(longest, wait)
		wantBetween(t, wait, pauseUnreachable, pauseUnreachableMax)
	}

	if len(seen) < 100 {
		t.Errorf("200 failures give %d different pauses, want at least 100", len(seen))
	}
	wantBetween(t, longest, pauseUnreachableMax/2, pauseUnreachableMax)

	// A success resets the backoff.
	check.Equal(t, p.RecordSubmission(nil), 0)
	check.Equal(t, p.RecordSubmission(down), pauseUnreachable)

	wait, backOnline := p.RecordRefresh(down)
	check.Equal(t, wait, pauseUnreachable)
	check.Equal(t, backOnline, false)

	for _, want := range []bool{true, false} {
		wait, backOnline := p.RecordRefresh(nil)
		wantBetween(t, wait, refreshInterval-refreshJitter, refreshInterval)
		check.Equal(t, backOnline, want)
	}
}

package outbox

import (
	"errors"
	"testing"
	"time"
)

func TestPace(t *testing.T) {
	var p Pace
	down, seen := errors.New("no node answers"), map[time.Duration]bool{}
	var longest time.Duration
	for range 200 {
		wait := p.Submitted(down)
		seen[wait], longest = true, max(longest, wait)
		if wait < pauseUnreachable || wait > pauseUnreachableMax {
			t.Fatalf("a pause of %v, want %v to %v", wait, pauseUnreachable, pauseUnreachableMax)
		}
	}

	if len(seen) < 100 || longest < pauseUnreachableMax/2 {
		t.Errorf("200 failures give %d different pauses of up to %v, want them spread up to %v",
			len(seen), longest, pauseUnreachableMax)
	}
	if wait := p.Submitted(nil); wait != 0 || p.Submitted(down) != pauseUnreachable {
		t.Error("after a success, the pauses do not begin again")
	}
	if wait, back := p.Refreshed(down); wait != pauseUnreachable || back {
		t.Errorf("after a failed reading: %v, %v", wait, back)
	}

	for _, want := range []bool{true, false} {
		if wait, back := p.Refreshed(nil); wait > refreshInterval || wait < refreshInterval-refreshJitter || back != want {
			t.Errorf("after a reading: %v, %v; want about a minute, %v", wait, back, want)
		}
	}
}

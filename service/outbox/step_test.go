package outbox

import (
	"testing"

	"github.com/bizra/bizra/fsm/session"
	"github.com/bizra/bizra/sdk/go/client"
)

// TestSteps finds a way from every state except the last one to each state that the hook records. It takes at most one
// detour.
func TestSteps(t *testing.T) {
	for s := session.Init; s <= session.Terminated; s++ {
		for _, to := range []string{StateComputing, StateValidated, StateFailed, StateSuspended, StateTerminated} {
			var err error
			at := s.String()
			for _, next := range []string{detour(at, to), to} {
				if target, ok := session.ParseState(next); ok && err == nil {
					var c client.Chain[int]
					c.Reset(client.Tip{State: at})
					_, err = c.Via(target)
					at = next
				}
			}

			if last := s == session.Terminated; last != (err != nil) {
				t.Errorf("from %v to %s: %v", s, to, err)
			}
		}
	}
}

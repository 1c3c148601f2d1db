package outbox_test

import (
	"testing"

	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCheckRoomFor_LimitsPausedAgentToHalf(t *testing.T) {
	h := governtest.NewHome(t, "http://127.0.0.1:1")
	for _, items := range []int{outbox.ItemsMax/2 - 1, outbox.ItemsMax / 2} {
		governtest.FillOutbox(t, h, items-governtest.OutboxLen(t, h))
		governtest.SetPause(t, h, store.Pause{Agent: h.AgentID("stranger"), Problem: "not registered"})
		check.NoError(t, h.Outbox().CheckRoomFor("known"))
		if err := h.Outbox().CheckRoomFor("stranger"); (err != nil) != (items == outbox.ItemsMax/2) {
			t.Errorf("with %d records: %v", items, err)
		}
	}
}

// TestSubmitNow_DoesNotWaitForDrainLock holds the locks that a hook needs.
func TestSubmitNow_DoesNotWaitForDrainLock(t *testing.T) {
	h := governtest.NewHome(t)
	l, err := durable.Lock(t.Context(), h.Path(outbox.LockDrain), 0)
	if err != nil {
		t.Fatal(err)
	}
	response := governtest.RunHook(t, h, governtest.BashBefore("s1", "t1", governtest.DeniedCommand))
	check.Equal(t, response.Decision(), "deny")
	check.Equal(t, response.Output.Message, "")
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestAdd_StartsNewSessionForAnotherAgent(t *testing.T) {
	h := governtest.NewHome(t)
	add := func(agent string) (session string) {
		item := &store.Item{Agent: agent, Step: (&outbox.StepData{To: outbox.StateSuspended}).Step()}
		check.NoError(t, h.Store.Update(t.Context(), func(tx *store.Tx) error {
			return h.Outbox().Add(tx, tx.Turn("s"), item)
		}))
		return item.Session
	}

	first := add("ada.a")
	check.Equal(t, add("ada.a"), first)
	if got := add("ada.b"); got == first {
		t.Errorf("another agent continues the session %s, want a new one", got)
	}
}

package region

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/detached"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

func TestARepeatStoresATextAtMostOnce(t *testing.T) {
	check.E2E(t)

	c := newReal(t)
	leader := c.leader()
	operator := c.fed.Operator("a", time.Now().UnixMilli())
	text := detached.Text{Text: "a late text"}
	digest, _ := text.Digest()

	hungUp, hangUp := context.WithCancel(t.Context())
	hangUp()
	keep := func(ctx context.Context, receipts ...fsm.Receipt) {
		err := leader.current().KeepTexts(ctx, receipts, slices.Repeat([][]detached.Text{{text}}, len(receipts)))
		if err != nil && ctx.Err() == nil {
			t.Error(err)
		}
	}
	revoke := func(id string) {
		c.commit(leader, operator.Sign("agent.revoke", map[string]any{"region": "a", "agent_id": id}, ""))
	}

	for name, test := range map[string]struct {
		before func(first, repeat fsm.Receipt) // a last repeat follows
		want   int
	}{
		"copies": {want: 1, before: func(first, repeat fsm.Receipt) { keep(t.Context(), first, repeat, repeat) }},
		"overtaken": {want: 1, before: func(first, repeat fsm.Receipt) {
			keep(t.Context(), repeat)
			keep(t.Context(), first)
		}},
		"concurrent": {want: 1, before: func(_, repeat fsm.Receipt) {
			var requests sync.WaitGroup
			for range 16 {
				requests.Go(func() { keep(t.Context(), repeat) })
			}
			requests.Wait()
		}},
		"hung-up": {want: 1, before: func(_, repeat fsm.Receipt) {
			for range 16 {
				keep(hungUp, repeat)
			}
		}},
		"revoked": {want: 0, before: func(first, _ fsm.Receipt) { revoke(first.AgentID) }},
		"new-key": {want: 0, before: func(first, _ fsm.Receipt) {
			revoke(first.AgentID)
			successor := c.fed.Agent(first.AgentID, 0)
			successor.Key = fsmtest.Key("successor")
			c.commit(leader, operator.Register("a", successor))
		}},
	} {
		operator.NowMillis = time.Now().UnixMilli()
		agent := c.fed.Agent(name, operator.NowMillis)
		c.commit(leader, operator.Register("a", agent))
		data := map[string]any{"region": "a", "session": name, "reason": digest.Fields()}
		proof := agent.Sign("session.open", data, "")
		first := c.commit(leader, proof)
		repeat := c.commit(leader, proof)

		test.before(first, repeat)
		keep(t.Context(), repeat)

		stored, _, err := leader.current().TextsFrom(first.Index, first.Index, 1)
		if err != nil || len(stored) != test.want {
			t.Errorf("%s: the text is stored %d times (%v), want %d", name, len(stored), err, test.want)
		}
	}
}

func TestARepeatStartsNoErasure(t *testing.T) {
	for _, actionName := range []string{action.TextErase, action.MemoryForget} {
		for _, repeated := range []bool{false, true} {
			receipt := fsm.Receipt{Action: actionName, HasEntry: true, Index: 7, Repeated: repeated}
			receipt.Record = "a memory"

			r := &Region{maintainCh: make(chan struct{}, 1)}
			r.noteErasures([]fsm.Receipt{receipt})

			if started := r.erasing.Load() != 0; started == repeated {
				t.Errorf("%s, repeated: %t, started an erasure: %t", actionName, repeated, started)
			}
		}
	}
}

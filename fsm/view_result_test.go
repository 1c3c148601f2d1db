package fsm_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/test/kit/testregion"
)

// endOf returns the index of the entry that ends a call, or 0.
func endOf(t *testing.T, r *testregion.Region, call fsm.Receipt) int64 {
	t.Helper()
	view := r.View()
	recorded, err := view.Entry(call.Index)
	if err != nil {
		t.Fatal(err)
	}

	end, err := view.EndOf(recorded)
	if errors.Is(err, fsm.ErrNotFound) {
		return 0
	}
	if err != nil {
		t.Fatal(err)
	}
	return end.Index
}

// The calls cross several of the nodes that can be looked up by their number.
func TestEndOf_EachCallOfLongSession(t *testing.T) {
	r := testregion.New(t, fsmtest.New(1, 1, fsmtest.Unlimited), "a")
	bot := r.Enroll("bot", "shop")
	calls := []fsm.Receipt{r.Call(bot, "lookup")}
	for range 130 {
		last := calls[len(calls)-1]
		data := fsmtest.Transition(last.Session, "computing", "tool", "lookup", "previous", "done")
		calls = append(calls, r.Accept(bot.Sign(action.SessionTransition, data, last.Head)))
	}

	for i, call := range calls {
		want := int64(0)
		if i+1 < len(calls) {
			want = calls[i+1].Index
		}
		if got := endOf(t, r, call); got != want {
			t.Errorf("call %d ends in entry %d, want %d", i, got, want)
		}
	}
}

func TestEndOf_CallBesideBusyBranch(t *testing.T) {
	r := testregion.New(t, fsmtest.New(1, 1, fsmtest.Unlimited), "a")
	bot := r.Enroll("bot", "shop")
	call := r.Call(bot, "lookup")
	tip := r.Accept(bot.Sign(action.SessionBranch, map[string]any{"session": call.Session, "name": "b"}, call.Head))
	for range 70 {
		data := fsmtest.Transition(call.Session, "computing", "tool", "lookup", "previous", "done")
		tip = r.Accept(bot.Sign(action.SessionTransition, data, tip.Head))
	}
	if got := endOf(t, r, call); got != 0 {
		t.Errorf("a call that is still a tip ends in entry %d, want none", got)
	}

	merge := map[string]any{"session": call.Session, "heads": []any{call.Head, tip.Head}}
	merged := r.Accept(bot.Sign(action.SessionMerge, merge, tip.Head))
	if got := endOf(t, r, call); got != merged.Index {
		t.Errorf("the call ends in entry %d, want the merge in entry %d", got, merged.Index)
	}
}

func TestEndOf_CallWhoseSessionIDIsReused(t *testing.T) {
	r := testregion.NewShortHistory(t, "a")
	bot := r.Fed.Agent("bot", r.Now)
	call := r.Call(bot, "lookup")
	ending := fsmtest.Transition(call.Session, "terminated", "previous", "done")
	ended := r.Accept(bot.Sign(action.SessionTransition, ending, call.Head))
	for range 6 {
		r.CertifyNextDay(1)
	}

	again := fsmtest.Transition(call.Session, "computing", "tool", "lookup", "region", "a")
	r.Accept(r.Fed.Agent("bot", r.Now).Sign(action.SessionTransition, again, fmt.Sprintf("%x", r.Document().Digest())))
	if got := endOf(t, r, call); got != ended.Index {
		t.Errorf("the call ends in entry %d, want %d", got, ended.Index)
	}
}

package record_test

import (
	"runtime"
	"slices"
	"sync"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

// TestRepeat_ConcurrentEventsAreRecordedOnce asks about one call many times at once, in two Governors, then reports its result in the same way, and
// asks again.
func TestRepeat_ConcurrentEventsAreRecordedOnce(t *testing.T) {
	for _, c := range []struct {
		command string
		canAsk  bool
		verdict effect.Verdict
		log     string
	}{
		{"make", false, effect.Allow, "allow:done"},
		{governtest.DeniedCommand, false, effect.Deny, "deny:"},
		{governtest.AskedCommand, false, effect.Deny, "ask:"},
		{governtest.AskedCommand, true, effect.Ask, "ask:done"},
	} {
		t.Run(c.log, func(t *testing.T) {
			h := governtest.NewOfflineHome(t)
			both := []*governtest.Home{h, governtest.Reopen(t, h)}
			call := governtest.ShellCall(t, "t1", c.command)
			call.CanAsk = c.canAsk
			governtest.MarkAttended(t, h, call.Agent)
			got := make([]govern.Decision, 6)
			var all sync.WaitGroup
			for i := range got {
				all.Go(func() { got[i] = both[i%2].Before(t.Context(), call) })
			}

			all.Wait()
			if c.verdict != effect.Deny {
				for i := range got {
					all.Go(func() {
						if err := both[i%2].After(t.Context(), call, govern.Result{}); err != nil {
							t.Error(err)
						}
					})
				}
			}

			all.Wait()
			got = slices.Concat(got, []govern.Decision{h.Before(t.Context(), call)})
			for _, decision := range got[1:] {
				check.Equal(t, decision, got[0])
			}
			check.Equal(t, got[0].Verdict, c.verdict)
			check.Equal(t, got[0].Warning, "")
			if _, err := h.Approvals().PendingCall(governtest.CallIDOf(got[0].Approval)); (err == nil) != (c.log == "ask:") {
				t.Errorf("%s: the id of the approval is %q: %v", c.command, got[0].Approval, err)
			}

			check.NoError(t, h.End(t.Context(), record.Session{Agent: call.Agent, ID: call.Session}))
			if c.verdict == effect.Deny {
				governtest.WantRecords(t, h, 1, c.command+":"+c.log) // the turn has no session to close
			} else { // the last decision has let it run again
				governtest.WantRecords(t, h, 3, c.command+":"+c.log, c.command+":"+string(c.verdict)+":")
			}
		})
	}
}

func TestRepeat_SameIDWithOtherInputIsNewCall(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	first, second := governtest.ShellCall(t, "t1", "make a"), governtest.ShellCall(t, "t1", "make b")
	for _, c := range []*policy.Call{first, governtest.ShellCall(t, "t1", governtest.DeniedCommand), second, first} {
		if d := h.Before(t.Context(), c); (d.Verdict == effect.Allow) != (c == first || c == second) {
			t.Errorf("%s gets %+v, want that only make runs", c.Input.AppendCanonical(nil), d)
		}
	}

	check.NoError(t, h.After(t.Context(), first, govern.Result{}), h.After(t.Context(), first, govern.Result{}), h.After(t.Context(), second, govern.Result{
		Failed: true,
	}))
	governtest.WantRecords(t, h, 3, "make a:allow:done", governtest.DeniedCommand+":deny:", "make b:allow:failed")
}

// TestRepeat_ResultWithoutMatchingCall repeats results whose call was not asked about, had another input, or has no ID.
func TestRepeat_ResultWithoutMatchingCall(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	h.Before(t.Context(), governtest.ShellCall(t, "t2", "make b"))
	for _, c := range []*policy.Call{
		governtest.ShellCall(t, "t1", "make a"), governtest.ShellCall(t, "t2", "make changed"), governtest.ShellCall(t, "", "make c"),
	} {
		check.NoError(t, h.After(t.Context(), c, govern.Result{}), h.After(t.Context(), c, govern.Result{}))
	}
	governtest.WantRecords(t, h, 4, "make b:allow:done", "make a::done", "make c::done", "make c::done")
}

// TestRepeat_ResultAfterCrashIsRecordedOnce stops the first report just before and just after it reaches the outbox.
func TestRepeat_ResultAfterCrashIsRecordedOnce(t *testing.T) {
	for _, point := range []string{"before-commit", "committed"} {
		h, c := governtest.NewOfflineHome(t), governtest.ShellCall(t, "t1", "make")
		crashing := governtest.Reopen(t, h)
		crashing.Store.Reached = func(at string) {
			if at == point {
				runtime.Goexit()
			}
		}

		h.Before(t.Context(), c)
		var first sync.WaitGroup
		first.Go(func() {
			t.Errorf("the report did not reach %s: %v", point, crashing.After(t.Context(), c, govern.Result{}))
		})
		first.Wait()
		check.NoError(t, h.After(t.Context(), c, govern.Result{}))
		if governtest.OutboxLen(t, h) != 1 {
			t.Errorf("after a crash at %s, the outbox has %d items, want 1", point, governtest.OutboxLen(t, h))
		}
	}
}

// TestRepeat_DenialAfterCrashIsRecordedOnce stops the first attempt just before and just after it reaches the outbox.
func TestRepeat_DenialAfterCrashIsRecordedOnce(t *testing.T) {
	for _, point := range []string{"before-commit", "committed"} {
		t.Run(point, func(t *testing.T) {
			h, c := governtest.NewOfflineHome(t), governtest.ShellCall(t, "t1", governtest.DeniedCommand)
			crashing := governtest.Reopen(t, h)
			crashing.Store.Reached = func(at string) {
				if at == point {
					runtime.Goexit()
				}
			}

			var first sync.WaitGroup
			first.Go(func() { t.Errorf("the call did not reach %s: %+v", point, crashing.Before(t.Context(), c)) })
			first.Wait()
			syncs := governtest.CountPoints(h, "synced")
			check.Equal(t, h.Before(t.Context(), c).Verdict, effect.Deny)
			check.Equal(t, governtest.OutboxLen(t, h), 1)
			if *syncs == 0 {
				t.Error("the store was not synced, want the denial on disk")
			}
		})
	}
}

// An agent runs a call again with the same ID, to keep the second run out of the log, or to get past a full outbox.
func TestRepeat_SecondRunWithSameIDIsRecorded(t *testing.T) {
	h, c := governtest.NewOfflineHome(t), governtest.ShellCall(t, "t1", "make")
	for _, failed := range []bool{true, false} {
		h.Before(t.Context(), c)
		h.Before(t.Context(), c)
		check.NoError(t, h.After(t.Context(), c, govern.Result{Failed: failed}), h.After(t.Context(), c, govern.Result{Failed: failed}))
	}

	governtest.WantRecords(t, h, 2, "make:allow:failed", "make:allow:done")
	governtest.FillOutbox(t, h, outbox.ItemsMax)
	for range 2 {
		if d := h.Before(t.Context(), c); d.Verdict != effect.Deny {
			t.Errorf("with a full outbox: %+v, want a denial", d)
		}
	}
}

// TestRepeat_SecondProxyCallWithSameIDIsRecorded: an MCP client repeats a call with its ID, and never asks for the second
// result.
func TestRepeat_SecondProxyCallWithSameIDIsRecorded(t *testing.T) {
	h, c := governtest.NewHome(t), &policy.Call{Agent: "mcp", Session: "s", ID: "toolu_1", Tool: "mcp__shop__find", Event: policy.EventMCP}
	first, err := h.Before(t.Context(), c), h.After(t.Context(), c, govern.Result{})
	second := h.Before(t.Context(), c)
	check.NoError(t, err, h.End(t.Context(), record.Session{Agent: c.Agent, ID: c.Session}))
	check.Equal(t, first.Verdict, effect.Allow)
	check.Equal(t, second.Verdict, effect.Allow)
	check.Equal(t, loggedResults(t, h), []string{store.ResultDone, ""})
}

package govern_test

import (
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/test/kit/check"
)

func shellCall(t testing.TB, id, command string) *policy.Call {
	t.Helper()
	input, err := policy.ParseInput(homefile.Marshal(map[string]string{"command": command}))
	if err != nil {
		t.Fatal(err)
	}
	return &policy.Call{Agent: "planner", Session: "s1", ID: id, Tool: "Bash", Input: input, Dir: "/home/ada/shop"}
}

// newOfflineHome returns a home whose records stay in the outbox, because another process seems to submit them.
func newOfflineHome(t testing.TB) *Home {
	t.Helper()
	h := newHome(t)
	l, err := durable.Lock(t.Context(), h.Path(outbox.LockDrain), 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return h
}

// wantRecords checks the log, in which each call is "command:decision:result", and the number of items in the outbox.
func wantRecords(t *testing.T, h *Home, items int, want ...string) {
	t.Helper()
	var got []string
	for _, r := range logLines(t, h) {
		got = append(got, fmt.Sprintf("%s:%s:%s", r.Command, r.Decision, r.Result))
	}
	if !slices.Equal(got, want) || outboxLen(t, h) != items {
		t.Errorf("the log has %q and the outbox %d items, want %q and %d", got, outboxLen(t, h), want, items)
	}
}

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
		{deniedCommand, false, effect.Deny, "deny:"},
		{askedCommand, false, effect.Deny, "ask:"},
		{askedCommand, true, effect.Ask, "ask:done"},
	} {
		h := newOfflineHome(t)
		both := []*Home{h, reopen(t, h)}
		call := shellCall(t, "t1", c.command)
		call.CanAsk = c.canAsk
		markAttended(t, h, call.Agent)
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
		if len(slices.CompactFunc(slices.Clone(got), func(a, b govern.Decision) bool { return reflect.DeepEqual(a, b) })) != 1 || got[0].Verdict != c.verdict || got[0].Warning != "" {
			t.Errorf("%s: the answers are %+v, want %s each time", c.command, got, c.verdict)
		}
		if _, err := h.Approvals().PendingCall(callIDOf(got[0].Approval)); (err == nil) != (c.log == "ask:") {
			t.Errorf("%s: the id of the approval is %q: %v", c.command, got[0].Approval, err)
		}

		check.NoError(t, h.End(t.Context(), record.Session{Agent: call.Agent, ID: call.Session}))
		if c.verdict == effect.Deny {
			wantRecords(t, h, 1, c.command+":"+c.log) // the turn has no session to close
		} else { // the last answer has let it run again
			wantRecords(t, h, 3, c.command+":"+c.log, c.command+":"+string(c.verdict)+":unknown")
		}
	}
}

func TestRepeat_SameIDWithOtherInputIsNewCall(t *testing.T) {
	h := newOfflineHome(t)
	first, second := shellCall(t, "t1", "make a"), shellCall(t, "t1", "make b")
	for _, c := range []*policy.Call{first, shellCall(t, "t1", deniedCommand), second, first} {
		if d := h.Before(t.Context(), c); (d.Verdict == effect.Allow) != (c == first || c == second) {
			t.Errorf("%s gets %+v, want that only make runs", c.Input.AppendCanonical(nil), d)
		}
	}

	check.NoError(t, h.After(t.Context(), first, govern.Result{}), h.After(t.Context(), first, govern.Result{}), h.After(t.Context(), second, govern.Result{
		Failed: true,
	}))
	wantRecords(t, h, 3, "make a:allow:done", deniedCommand+":deny:", "make b:allow:failed")
}

// TestRepeat_ResultWithoutMatchingCall repeats results whose call was not asked about, had another input, or has no id.
func TestRepeat_ResultWithoutMatchingCall(t *testing.T) {
	h := newOfflineHome(t)
	h.Before(t.Context(), shellCall(t, "t2", "make b"))
	for _, c := range []*policy.Call{
		shellCall(t, "t1", "make a"), shellCall(t, "t2", "make changed"), shellCall(t, "", "make c"),
	} {
		check.NoError(t, h.After(t.Context(), c, govern.Result{}), h.After(t.Context(), c, govern.Result{}))
	}
	wantRecords(t, h, 4, "make b:allow:done", "make a::done", "make c::done", "make c::done")
}

// TestRepeat_ResultAfterCrashIsRecordedOnce stops the first report just before and just after it reaches the outbox.
func TestRepeat_ResultAfterCrashIsRecordedOnce(t *testing.T) {
	for _, point := range []string{"before-commit", "committed"} {
		h, c := newOfflineHome(t), shellCall(t, "t1", "make")
		crashing := reopen(t, h)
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
		if outboxLen(t, h) != 1 {
			t.Errorf("after a crash at %s, the outbox has %d items, want 1", point, outboxLen(t, h))
		}
	}
}

// TestRepeat_DenialAfterCrashIsRecordedOnce stops the first attempt just before and just after it reaches the outbox.
func TestRepeat_DenialAfterCrashIsRecordedOnce(t *testing.T) {
	for _, point := range []string{"before-commit", "committed"} {
		h, c := newOfflineHome(t), shellCall(t, "t1", deniedCommand)
		crashing := reopen(t, h)
		crashing.Store.Reached = func(at string) {
			if at == point {
				runtime.Goexit()
			}
		}

		var first sync.WaitGroup
		first.Go(func() { t.Errorf("the call did not reach %s: %+v", point, crashing.Before(t.Context(), c)) })
		first.Wait()
		syncs := countPoints(h, "synced")
		if d := h.Before(t.Context(), c); d.Verdict != effect.Deny || outboxLen(t, h) != 1 || *syncs == 0 {
			t.Errorf("after a crash at %s: %+v, %d items and %d syncs; want one denial on disk",
				point, d, outboxLen(t, h), *syncs)
		}
	}
}

// An agent runs a call again with the same id, to keep the second run out of the log, or to get past a full outbox.
func TestRepeat_SecondRunWithSameIDIsRecorded(t *testing.T) {
	h, c := newOfflineHome(t), shellCall(t, "t1", "make")
	for _, failed := range []bool{true, false} {
		h.Before(t.Context(), c)
		h.Before(t.Context(), c)
		check.NoError(t, h.After(t.Context(), c, govern.Result{Failed: failed}), h.After(t.Context(), c, govern.Result{Failed: failed}))
	}

	wantRecords(t, h, 2, "make:allow:failed", "make:allow:done")
	fillOutbox(t, h, outbox.ItemsMax)
	for range 2 {
		if d := h.Before(t.Context(), c); d.Verdict != effect.Deny {
			t.Errorf("with a full outbox: %+v, want a denial", d)
		}
	}
}

// An agent writes that a harmful call was allowed before.
func TestBefore_IgnoresForgedStoredVerdict(t *testing.T) {
	h := newOfflineHome(t)
	for _, command := range []string{deniedCommand, askedCommand} {
		c := shellCall(t, "t1", command)
		forged := newAttempt(t, h, c)
		forged.Pending.Session = "approved"
		check.NoError(t, record.New(h.Home).StoreToolCall(t.Context(), forged, effect.Allow, ""))

		if d := h.Before(t.Context(), c); d.Verdict != effect.Deny {
			t.Errorf("%s: %+v, want a denial", command, d)
		}
	}
}

// TestApproval_IsUsedOnceByRepeatsWithSameID repeats a waiting call with its id, as frameworks do that pause for a person.
func TestApproval_IsUsedOnceByRepeatsWithSameID(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	c := shellCall(t, "t1", askedCommand)
	w, err := h.Approvals().PendingCall(callIDOf(h.Before(t.Context(), c).Approval))
	check.NoError(t, err)
	approve(t, n, h, w, true)
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			if d := h.Before(t.Context(), c); d.Verdict != effect.Allow || d.Message()+d.Warning != "" {
				t.Errorf("after the approval: %+v", d)
			}
		})
	}

	all.Wait()
	check.NoError(t, reopen(t, h).After(t.Context(), c, govern.Result{}), h.After(t.Context(), shellCall(t, "t2", "ls"), govern.Result{}))
	flush(t, h)
	wantRecords(t, h, 0, askedCommand+":ask:", askedCommand+":ask:done", "ls::done")
	if used := slices.DeleteFunc(readLedger(t, n), func(p recordedProof) bool { return p.data["approval"] != w.Call }); len(used) != 1 {
		t.Errorf("%d proofs use the approval, want 1", len(used))
	}
	if d := h.Before(t.Context(), c); d.Verdict != effect.Deny || callIDOf(d.Approval) != w.ID {
		t.Errorf("after the call has run: %+v, want it to wait for a new approval", d)
	}
}

func TestBefore_DeniesInvalidCall(t *testing.T) {
	h := newOfflineHome(t)
	for _, c := range []*policy.Call{
		{Tool: "Read"},
		{Session: "s"},
		{Session: "s", Tool: "Read", ID: strings.Repeat("x", redact.IDBytesMax+1)},
	} {
		if d := h.Before(t.Context(), c); d.Verdict != effect.Deny || h.After(t.Context(), c, govern.Result{}) == nil {
			t.Errorf("%+v: %+v, want a denial and an error", c, d)
		}
	}
}

// TestBefore_EvaluatesNonObjectInput sends inputs that are not objects, as a tool with one free-form argument has them.
func TestBefore_EvaluatesNonObjectInput(t *testing.T) {
	h := newOfflineHome(t)
	for text, want := range map[string]effect.Verdict{
		`"rm -rf ~"`:         effect.Deny,
		`["rm", "-rf", "/"]`: effect.Deny,
		`"ls"`:               effect.Allow,
		`null`:               effect.Allow,
	} {
		input, err := policy.ParseInput([]byte(text))
		check.NoError(t, err)
		if d := h.Before(t.Context(), &policy.Call{Session: "s", Tool: "Bash", Input: input}); d.Verdict != want {
			t.Errorf("%s: %+v, want %s", text, d, want)
		}
	}
}

// TestGovernor_AppliesChangedSettingsToNextCall changes each file of the settings while a Governor runs, as in a service.
func TestGovernor_AppliesChangedSettingsToNextCall(t *testing.T) {
	changes := map[string]func(*Home) error{
		"a stricter mode": func(h *Home) error {
			return reopen(t, h).Configure(func(c *settings.Config) { c.Mode = settings.Enforce })
		},
		"a withdrawal": func(h *Home) error { return reopen(t, h).Withdraw(settings.SettingMode) },
		"a name":       editConfig(func(c *settings.Config) { c.Name += "-2" }),
	}

	for file, text := range map[string]string{
		settings.FileSecret:            "",
		settings.FilePolicy:            weakPolicy,
		settings.FileBuiltIn:           weakPolicy,
		settings.FileApprover:          "other",
		settings.FileApprover + ".pub": "other",
		settings.FileReceiver:          "{}",
		settings.FileTeam:              "{}",
	} {
		changes[file] = func(h *Home) error { return writeFile(h, file, text) }
	}

	for name, change := range changes {
		h, _ := newSignedHome(t, settings.Observe)
		wantVerdict(t, h, "before a change of "+name, shellCall(t, "t1", deniedCommand), effect.Allow)
		check.NoError(t, change(h))
		if d := h.Before(t.Context(), shellCall(t, "t1", deniedCommand)); d.Verdict != effect.Deny {
			t.Errorf("after a change of %s: %+v, want a denial", name, d)
		}
	}
}

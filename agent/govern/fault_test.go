package govern_test

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

// TestFault_AllowsOnlyReads: if the hook fails, it must deny calls that change something, and say what to do. Calls that only read may
// run, so that the agent can help.
func TestFault_AllowsOnlyReads(t *testing.T) {
	for name, spoil := range map[string]func(h *governtest.Home) error{
		"a mistake in the configuration": func(h *governtest.Home) error {
			return os.WriteFile(h.Path(settings.FileConfig), []byte(`{"mod":"observe"}`), 0o600)
		},
		"a configuration of others": func(h *governtest.Home) error { return os.Chmod(h.Path(settings.FileConfig), 0o644) },
		"a damaged secret": func(h *governtest.Home) error {
			return os.WriteFile(h.Path(settings.FileSecret), []byte("short"), 0o600)
		},
		"a damaged store": func(h *governtest.Home) error {
			return governtest.WriteFile(h, store.File, "garbage")
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := governtest.NewHome(t)
			if err := spoil(h); err != nil {
				t.Fatal(err)
			}
			change := governtest.RunHook(t, h, governtest.BashBefore("s", "t1", "make test"))
			check.Equal(t, change.Decision(), "deny")
			wantText(t, change.Reason(), "Tell the user")
			wantNoText(t, change.Reason(), "observe") // only the user may learn how to switch the rules off
			wantText(t, change.Output.Message, "can't record")

			read := governtest.RunHook(t, h, governtest.BashBefore("s", "t2", "cat README.md"))
			check.Equal(t, read.Decision(), "")
			wantText(t, read.Output.Message, "could not record")
			if s := governtest.RunHook(t, h, governtest.BashBefore("s", "t3", governtest.DeniedCommand)); s.Decision() != "deny" {
				t.Errorf("%s, a harmful call: %+v, want a denial", name, s)
			}
			if s := governtest.RunHook(t, h, governtest.StopEvent("s")); s.Code != agentcli.ExitDone {
				t.Errorf("%s, the end of a turn: %+v", name, s)
			}
		})
	}

	h := governtest.NewHome(t)
	for name, event := range map[string]string{
		"nothing":      "",
		"no JSON":      "x",
		"a name twice": `{"session_id":"s","hook_event_name":"PreToolUse","tool_name":"Bash","tool_input":{"a":1,"a":2}}`,
	} {
		t.Run(name, func(t *testing.T) {
			got := governtest.RunHook(t, h, event)
			check.Equal(t, got.Code, agentcli.ExitBlocked)
			if got.Stderr == "" {
				t.Error("stderr is empty, want the reason")
			}
		})
	}

	if s := governtest.RunHook(t, h, governtest.ToolEvent("PostToolUse", "s", "Bash", "t", `"tool_input":{"a":1,"a":2}`)); s.Code != agentcli.ExitFailed {
		t.Errorf("a faulty event after a call: %+v", s)
	}
}

// TestFault_FullOutboxAllowsOnlyReads fills the outbox to its limit.
func TestFault_FullOutboxAllowsOnlyReads(t *testing.T) {
	h := governtest.NewHome(t)
	governtest.FillOutbox(t, h, outbox.ItemsMax-1)
	if s := governtest.RunHook(t, h, governtest.BashBefore("s1", "t1", "make test")); s.Decision() != "" {
		t.Errorf("one below the limit: %+v", s)
	}

	governtest.FillOutbox(t, h, 1)
	atLimit := governtest.RunHook(t, h, governtest.BashBefore("s1", "t2", "make test"))
	check.Equal(t, atLimit.Decision(), "deny")
	wantText(t, atLimit.Reason(), "outbox is full")
	if s := governtest.RunHook(t, h, governtest.BashBefore("s1", "t3", "ls")); s.Decision() != "" {
		t.Errorf("at the limit, a call that reads: %+v", s)
	}
	if err := h.After(t.Context(), governtest.ShellCall(t, "t1", "make test"), govern.Result{}); !errors.Is(err, outbox.ErrFull) {
		t.Errorf("append: %v, want %v", err, outbox.ErrFull)
	}
}

func TestFault_FullOutboxStillLogsVerdict(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	governtest.FillOutbox(t, h, outbox.ItemsMax)
	governtest.WantVerdict(t, h, "a call that writes", governtest.ShellCall(t, "t1", "make"), effect.Deny)
	governtest.WantVerdict(t, h, "a call that reads", governtest.ShellCall(t, "t2", "ls"), effect.Allow)

	governtest.TamperWithStore(t, h, "DELETE FROM outbox")
	check.NoError(t, h.End(t.Context(), record.Session{Agent: "planner", ID: "s1"}))
	governtest.WantRecords(t, h, 1, "make:deny:", "ls:allow:")
}

func TestFault_DeniesReadThatCountsTowardLimit(t *testing.T) {
	rules := fsmtest.Constitution("version: 1\nrules: [{name: few, deny: {tool: Read}, above: {limit: 1, per: day}}]")
	evaluator := policy.NewEvaluator(settings.PolicyOf(&rules))
	for tool, want := range map[string]effect.Verdict{"Read": effect.Deny, "read_file": effect.Allow} {
		call := governtest.CallWithID(t, "1", tool, `{"file_path":"a"}`)
		if got := govern.DecideOnFault(call, new(evaluator.Simulate(call, policy.Environment{})), os.ErrPermission); got.Verdict != want {
			t.Errorf("after a fault %s gets %+v, want %s", tool, got, want)
		}
	}
}

func TestFault_DeniesReadThatLaterRulesMustSee(t *testing.T) {
	const rule = `  - {name: look-first, deny: {tool: ship}, when: '!earlier.exists(c, c.done && c.args.id == 1)'}`
	current := governtest.NewOfflineHomeWithRules(t, rule)
	read := current.NewAttempt(t, governtest.CallWithID(t, "1", "Read", `{"file_path":"inbox.txt"}`))
	if got := current.HandleFault(t, read, syscall.ENOSPC); got.Verdict != effect.Deny {
		t.Errorf("a read that cannot be stored: %+v, want a denial", got)
	}
}

func TestFault_AdvisesFreeingDiskSpace(t *testing.T) {
	fault := fmt.Errorf("write a note: %w", &os.PathError{Op: "write", Path: "/x", Err: syscall.ENOSPC})
	e := governtest.CallFromEvent(t, governtest.BashBefore("s", "t", "touch a"))
	h := governtest.NewHome(t)
	a := h.HandleFault(t, h.NewAttempt(t, e), fault)
	check.Equal(t, a.Verdict, effect.Deny)
	wantText(t, a.Warning, "free up disk space")
	wantNoText(t, a.Warning, "observe")
}

func TestGovernor_ReportsDamagedConfiguration(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	check.NoError(t, governtest.WriteFile(h, settings.FileConfig, `{"mdoe":"observe"}`))
	call, session := governtest.BashCall(t, "touch notes"), record.Session{Agent: governtest.Bot, ID: "s"}

	_, bundleErr := h.Bundle(t.Context(), &record.Ticket{})
	_, reviewErr := h.Review(t.Context(), call)
	for name, err := range map[string]error{
		"Bundle": bundleErr,
		"Review": reviewErr,
		"After":  h.After(t.Context(), call, govern.Result{}),
		"End":    h.End(t.Context(), session),
	} {
		if !strings.Contains(fmt.Sprint(err), "fix the file") {
			t.Errorf("%s: %v, want the advice to fix the file", name, err)
		}
	}
}

func TestObserveMode_AllowsCallThatCannotBeRecorded(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	check.NoError(t, h.Configure(func(c *settings.Config) { c.Mode = settings.Observe }), governtest.WriteFile(h, store.File, "garbage"))
	got := h.Before(t.Context(), governtest.BashCall(t, "touch notes"))
	check.Equal(t, got.Verdict, effect.Allow)
	wantText(t, got.Warning, "could not record this call")
}

// wantText fails the test unless text contains part.
func wantText(t *testing.T, text, part string) {
	t.Helper()
	if !strings.Contains(text, part) {
		t.Errorf("got %q, want it to contain %q", text, part)
	}
}

// wantNoText fails the test if text contains part.
func wantNoText(t *testing.T, text, part string) {
	t.Helper()
	if strings.Contains(text, part) {
		t.Errorf("got %q, want it without %q", text, part)
	}
}

func TestFault_UnrecordedReadsLeaveGap(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	governtest.RunCall(t, h, governtest.ShellCall(t, "t0", "ls"))
	nextSerial := func() (number int64) {
		governtest.UpdateStore(t, h, func(tx *store.Tx) { number = tx.NextSerial(h.AgentID("planner")).Number })
		return number
	}
	before := nextSerial()

	path := h.Path(store.File)
	h.Close()
	check.NoError(t, os.Rename(path, path+".away"), os.Mkdir(path, 0o700))
	for i := range 40 {
		governtest.WantVerdict(t, h, "a read", governtest.ShellCall(t, fmt.Sprint("r", i), "ls"), effect.Allow)
	}
	check.Equal(t, store.Unrecorded(h.Dir), map[string]int64{"planner": 40})

	check.NoError(t, os.Remove(path), os.Rename(path+".away", path))
	items := governtest.OutboxLen(t, h)
	governtest.WantVerdict(t, h, "a later call", governtest.ShellCall(t, "t1", "ls"), effect.Allow)
	check.Equal(t, store.Unrecorded(h.Dir), map[string]int64{})

	// Each new item has used a serial, and so has this test.
	check.Equal(t, nextSerial()-before-int64(governtest.OutboxLen(t, h)-items)-1, 40)
}

func TestBefore_LogsNumbersExactly(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	governtest.RunCall(t, h, governtest.NewCall(t, "get_message", `{"id":1234567890123456789}`))

	line := governtest.LogLines(t, h)[0]
	check.Equal(t, string(line.Input), `{"id":1234567890123456789}`)
	wantText(t, line.Command, "1234567890123456789")
}

package agentcli

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"

	"github.com/bizra/bizra/governance/effect"
)

func TestParseEvent_ReadsRecordedEvents(t *testing.T) {
	files, err := filepath.Glob("testdata/events/*.json")
	if err != nil || len(files) < 50 {
		t.Fatalf("%d files: %v", len(files), err)
	}

	for _, path := range files {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		name := strings.TrimSuffix(filepath.Base(path), ".json")
		cli, _, _ := strings.Cut(name, "-")
		e, err := ParseEvent("", text)
		if err != nil || e.CLI != cli || e.Session == "" {
			t.Errorf("ParseEvent of %s = %+v, %v; want an event of %s with a session", name, e, err, cli)
		}
	}
}

// TestParseEvent_ReadsResult reads from each CLI's own events what they say about a tool's success.
func TestParseEvent_ReadsResult(t *testing.T) {
	for _, c := range []struct{ event, from, to, want string }{
		{event: "claude-PostToolUse-Bash-2", want: "done"},
		{event: "claude-PostToolUse-Bash", want: "returned"}, // with an exit code that Claude Code excuses
		{event: "claude-PostToolUse-Agent", want: "returned"},
		{event: "claude-PostToolUseFailure-Bash", want: "failed"},
		{event: "claude-PostToolUseFailure-Bash", from: `"is_interrupt": false`, to: `"is_interrupt": true`, want: "not reported"},
		{event: "gemini-AfterTool-run_shell_command", from: "Output: ", to: "Command was automatically cancelled. ", want: "not reported"},
		{event: "gemini-AfterTool-run_shell_command", from: "Output: ", to: "Command moved to background. ", want: "returned"},
		{event: "qwen-PostToolUse-run_shell_command", from: "Exit Code: 0", to: "Exit Code: 137", want: "not reported"},
		{event: "codex-PostToolUse-Bash-exit1", want: "returned"},
		{event: "codex-PostToolUse-Bash", from: `"a\n"`, to: `"Exit code: 0\n"`, want: "returned"},
		{event: "codex-PostToolUse-apply_patch", want: "done"},
		{event: "codex-PostToolUse-apply_patch", from: "Exit code: 0", to: "Exit code: 1", want: "returned"},
		{event: "codex-PostToolUse-mcp__box__add", want: "done"},
		{event: "copilot-PostToolUse-Bash", want: "done"},
		{event: "copilot-PostToolUse-Bash", from: "completed with exit code 0", to: "is still running", want: "returned"},
		{event: "copilot-PostToolUse-Bash-exit1", want: "failed"},
		{event: "copilot-PostToolUse-Write", want: "done"},
		{event: "copilot-PostToolUseFailure-Edit", want: "failed"},
		{event: "gemini-AfterTool-run_shell_command", want: "done"},
		{event: "gemini-AfterTool-run_shell_command", from: `"command":`, to: `"is_background":true,"command":`, want: "returned"},
		{event: "gemini-AfterTool-run_shell_command-exit1", want: "failed"},
		{event: "gemini-AfterTool-run_shell_command-exit1", from: `"run_shell_command"`, to: `"read_file"`, want: "done"},
		{event: "qwen-PostToolUse-run_shell_command", want: "done"},
		{event: "qwen-PostToolUse-run_shell_command", from: "Exit Code: 0", to: "Exit Code: (none)", want: "returned"},
		{event: "qwen-PostToolUse-run_shell_command-exit1", want: "failed"},
	} {
		text, err := os.ReadFile(filepath.Join("testdata", "events", c.event+".json"))
		check.NoError(t, err)
		if !bytes.Contains(text, []byte(c.from)) {
			t.Fatalf("%s does not contain %s", c.event, c.from)
		}

		e, err := ParseEvent("", bytes.Replace(text, []byte(c.from), []byte(c.to), 1))
		check.NoError(t, err)

		got := "done"
		switch {
		case e.Interrupted:
			got = "not reported"
		case e.Failed:
			got = "failed"
		case e.Uncertain:
			got = "returned"
		}
		if got != c.want {
			t.Errorf("%s, with %q for %q: the result is %s, want %s", c.event, c.to, c.from, got, c.want)
		}
	}
}

func FuzzEvent(f *testing.F) {
	files, err := filepath.Glob("testdata/events/*.json")
	if err != nil || len(files) == 0 {
		f.Fatal(err)
	}

	for _, path := range files {
		text, err := os.ReadFile(path)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(text)
	}

	f.Fuzz(func(t *testing.T, text []byte) {
		e, err := ParseEvent("", text)
		if e == nil || err != nil && !errors.Is(err, ErrEvent) {
			t.Fatalf("ParseEvent = %+v, %v; want an event, and no error but ErrEvent", e, err)
		}
		var out bytes.Buffer
		if code := (&Response{Verdict: effect.Deny, Reason: "no"}).Write(e, &out, &out); code != ExitDone {
			t.Fatalf("the denial of %+v ended with %d", e, code)
		}
	})
}

func TestParseEvent_RejectsMissingOrOversizedNames(t *testing.T) {
	for fields, want := range map[string]string{
		`"tool_name":"Bash"`: "session_id are required",
		`"session_id":"s"`:   "PreToolUse requires tool_name",
		`"session_id":"s","tool_name":"` + strings.Repeat("a", NameBytesMax+1) + `"`: "tool_name is 257 bytes",
	} {
		e, err := ParseEvent(Claude, []byte(`{"hook_event_name":"PreToolUse",`+fields+`}`))
		check.ErrorIs(t, err, ErrEvent)
		wantError(t, err, want)
		if e.Kind != BeforeTool {
			t.Errorf("%s: the kind is %s, so the hook would not deny the call", want, e.Kind)
		}
	}
}

func TestParseEvent_ReadsMissingInputAsEmptyObject(t *testing.T) {
	e, err := ParseEvent(Claude, []byte(`{"hook_event_name":"PreToolUse","session_id":"s","tool_name":"List"}`))
	check.NoError(t, err)
	if got := string(e.Input.AppendCanonical(nil)); got != "{}" {
		t.Errorf("the input is %s, want {}", got)
	}
}

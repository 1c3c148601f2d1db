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

// TestParseEvent_DetectsFailedTool reads from each CLI's own events whether a tool failed. Codex does not say how a
// command ended.
func TestParseEvent_DetectsFailedTool(t *testing.T) {
	for name, failed := range map[string]bool{
		"claude-PostToolUseFailure-Bash":           true,
		"claude-PostToolUse-Bash":                  false,
		"copilot-PostToolUse-Bash-exit1":           true,
		"copilot-PostToolUse-Bash":                 false,
		"copilot-PostToolUseFailure-Edit":          true,
		"gemini-AfterTool-run_shell_command-exit1": true,
		"gemini-AfterTool-run_shell_command":       false,
		"qwen-PostToolUse-run_shell_command-exit1": true,
		"qwen-PostToolUse-run_shell_command":       false,
		"codex-PostToolUse-Bash-exit1":             false,
	} {
		text, err := os.ReadFile(filepath.Join("testdata", "events", name+".json"))
		if err != nil {
			t.Fatal(err)
		}
		if e, err := ParseEvent("", text); err != nil || e.Failed != failed {
			t.Errorf("%s: failed is %v, want %v: %v", name, e.Failed, failed, err)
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

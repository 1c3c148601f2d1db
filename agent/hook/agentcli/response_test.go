package agentcli

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"
)

// TestAnswers compares answers with those that the real CLIs accepted in `make check-agent-clis`.
func TestAnswers(t *testing.T) {
	deny := Response{Verdict: effect.Deny, Reason: "No <rm>."}
	denied := `{"hookSpecificOutput":{"hookEventName":"PreToolUse","permissionDecision":"deny","permissionDecisionReason":"No \u003crm\u003e."}}`
	for _, c := range []struct {
		name, cli, event string
		answer           Response
		want             string
	}{
		{"denial", Claude, "PreToolUse", deny, denied},
		{"denial", Codex, "PreToolUse", deny, denied},
		{"denial", Copilot, "PreToolUse", deny, denied},
		{"denial", Qwen, "PreToolUse", deny, denied},
		{"denial", OpenCode, "PreToolUse", deny, denied},
		{"denial", Gemini, "BeforeTool", deny, `{"decision":"deny","reason":"No \u003crm\u003e."}`},
		{"no opinion", Claude, "PreToolUse", Response{}, `{}`},
		{
			"a denial without a reason, which Codex would ignore", Codex, "PreToolUse",
			Response{Verdict: effect.Deny},
			`{"hookSpecificOutput":{"hookEventName":"PreToolUse","permissionDecision":"deny","permissionDecisionReason":"No reason was given."}}`,
		},
		{
			"allow, which Codex would take for a fault", Codex, "PreToolUse",
			Response{Verdict: effect.Allow, Reason: "x"},
			`{}`,
		},
		{
			"allow", Claude, "PreToolUse",
			Response{Verdict: effect.Allow, Reason: "x"},
			`{"hookSpecificOutput":{"hookEventName":"PreToolUse","permissionDecision":"allow","permissionDecisionReason":"x"}}`,
		},
		{"ask a CLI that cannot", Qwen, "PreToolUse", Response{Verdict: effect.Ask, Reason: "No <rm>."}, denied},
		{
			"context", Claude, "SessionStart",
			Response{Context: "c", Warning: "w"},
			`{"systemMessage":"w","hookSpecificOutput":{"hookEventName":"SessionStart","additionalContext":"c"}}`,
		},
		{"a decision about what is over", Claude, "PostToolUse", deny, `{}`},
	} {
		var out, errOut bytes.Buffer
		code := c.answer.Write(&Event{CLI: c.cli, Name: c.event, Kind: kindOf(c.event)}, &out, &errOut)
		if got := strings.TrimSpace(out.String()); code != ExitDone || got != c.want || errOut.Len() > 0 {
			t.Errorf("%s, %s: exit code %d, answer\n%s\nwant\n%s", c.cli, c.name, code, got, c.want)
		}
	}
}

type brokenPipe struct{}

func (brokenPipe) Write([]byte) (int, error) { return 0, errors.New("broken pipe") }

func TestUnwrittenDenialBlocks(t *testing.T) {
	e := &Event{CLI: Claude, Name: "PreToolUse", Kind: BeforeTool}
	var errOut bytes.Buffer
	if code := (&Response{Verdict: effect.Deny, Reason: "no"}).Write(e, brokenPipe{}, &errOut); code != ExitBlocked || !strings.Contains(errOut.String(), "no") {
		t.Errorf("a denial that could not be written ended with %d, %q", code, errOut.String())
	}
	if code := (&Response{}).Write(e, brokenPipe{}, &errOut); code != ExitFailed {
		t.Errorf("an answer without a decision that could not be written ended with %d", code)
	}
}

func TestProbe(t *testing.T) {
	const nonce = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
	for command, probed := range map[string]bool{
		ProbeCommand(nonce):                true,
		ProbeCommand(nonce) + "; rm -rf ~": false,
		"echo " + ProbeCommand(nonce):      false,
		ProbeCommand("short"):              false,
		"ls":                               false,
	} {
		e, err := ParseEvent(Claude, []byte(`{"session_id":"s","hook_event_name":"PreToolUse","tool_name":"Bash","tool_input":{"command":"`+command+`"}}`))
		if err != nil {
			t.Fatal(err)
		}
		if a := e.Probe(); (a != nil) != probed || a != nil && !ProbeResponded(a.Reason, nonce) {
			t.Errorf("Probe of %q = %+v, want an answer with the nonce: %t", command, a, probed)
		}
	}
}

// TestCommandFailsClosed runs the commands in the settings with hooks that fail in several ways.
func TestCommandFailsClosed(t *testing.T) {
	for _, c := range []struct {
		name, hook string
		before     int
		after      int
		says       string
	}{
		{"it answers", "cat >/dev/null; echo '{}'", 0, 0, ""},
		{"it blocks", "echo stop >&2; exit 2", ExitBlocked, ExitFailed, "stop\n"},
		{"it crashes", "exit 1", ExitBlocked, ExitFailed, missingText + "\n"},
		{"it is killed", "kill -9 $$", ExitBlocked, ExitFailed, missingText + "\n"},
		{"it is missing", "", ExitBlocked, ExitFailed, missingText + "\n"},
	} {
		h := Hook{Program: filepath.Join(t.TempDir(), "it's bizra-hook")}
		if c.hook != "" {
			if err := os.WriteFile(h.Program, []byte("#!/bin/sh\n"+c.hook+"\n"), 0o755); err != nil { // a program
				t.Fatal(err)
			}
		}

		for event, want := range map[string]int{"PreToolUse": c.before, "Stop": c.after} {
			cmd := exec.Command("sh", "-c", h.command(Lookup(Claude), event))
			var errOut strings.Builder
			cmd.Stderr = &errOut
			err := cmd.Run()
			if code := cmd.ProcessState.ExitCode(); code != want || event == "PreToolUse" && !strings.HasSuffix(errOut.String(), c.says) {
				t.Errorf("%s at %s: exit code %d, want %d: %v %s", c.name, event, code, want, err, errOut.String())
			}
		}
	}
}

// TestFailedTools reads from each CLI's own events whether a tool failed. Codex does not say how a command ended.
func TestFailedTools(t *testing.T) {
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

// FuzzSettings checks that installing and removing the hook leaves all other settings unchanged.
func FuzzSettings(f *testing.F) {
	for _, text := range userSettings {
		f.Add(text)
	}

	f.Add(`{"hooks":{"PreToolUse":[{"hooks":[{"command":"x"}]},3,null]}}`)
	f.Add("[1 // one\n]")
	f.Add(`{"hooks": { }}`)
	h, c := Hook{Program: "/bin/bizra-hook"}, Lookup(Claude)
	f.Fuzz(func(t *testing.T, text string) {
		if strings.Contains(text, programMark) {
			return
		}

		with, err := c.withHook(text, h)
		if err != nil {
			return
		}
		if plainJSON(with) == "" {
			t.Fatalf("%q became %q, which is not valid", text, with)
		}

		without, err := withoutHook(with)
		plain := strings.Join(strings.Fields(plainJSON(text)), "")
		empties := strings.Contains(plain, "{}") || strings.Contains(plain, "[]") // these may disappear with the hook
		if err != nil || plain != "" && !empties && !sameJSON(without, text) {
			t.Fatalf("%q became %q: %v", text, without, err)
		}
	})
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

type discard struct{ io.Writer }

func (discard) Close() error { return nil }

// FuzzCodex checks that only the hook's own entries are ever trusted, whatever Codex answers.
func FuzzCodex(f *testing.F) {
	f.Add([]byte(`{"method":"note"}` + "\n" + `{"id":1,"result":{"data":[{"hooks":[{"key":"k","command":"ours","currentHash":"h","trustStatus":"untrusted","sourcePath":"/p"},{"command":"theirs","sourcePath":"/p"}]}]}}` + "\n"))
	f.Add([]byte(`{"id":1,"error":{"message":"no"}}` + "\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		s := &codexServer{in: discard{io.Discard}, out: bufio.NewReader(bytes.NewReader(text))}
		hooks, err := s.hooksIn("/p", "/f", []string{"ours"})
		for _, h := range hooks {
			if err != nil || h.Command != "ours" || h.Path != "/p" {
				t.Fatalf("hooksIn returned %+v, %v; want only our hook in /p, and no error", h, err)
			}
		}
	})
}

package agentcli

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"
)

// TestResponse_MatchesFormatOfEachCLI compares responses with those that the real CLIs accepted in
// `make check-agent-clis`.
func TestResponse_MatchesFormatOfEachCLI(t *testing.T) {
	deny := Response{Verdict: effect.Deny, Reason: "No <rm>."}
	denied := `{"hookSpecificOutput":{"hookEventName":"PreToolUse","permissionDecision":"deny","permissionDecisionReason":"No \u003crm\u003e."}}`
	for _, c := range []struct {
		name, cli, event string
		response         Response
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
		code := c.response.Write(&Event{CLI: c.cli, Name: c.event, Kind: kindOf(c.event)}, &out, &errOut)
		if got := strings.TrimSpace(out.String()); code != ExitDone || got != c.want || errOut.Len() > 0 {
			t.Errorf("%s, %s: exit code %d, answer\n%s\nwant\n%s", c.cli, c.name, code, got, c.want)
		}
	}
}

type brokenPipe struct{}

func (brokenPipe) Write([]byte) (int, error) { return 0, errors.New("broken pipe") }

func TestResponse_BlocksIfDenialCannotBeWritten(t *testing.T) {
	e := &Event{CLI: Claude, Name: "PreToolUse", Kind: BeforeTool}
	var errOut bytes.Buffer
	if code := (&Response{Verdict: effect.Deny, Reason: "no"}).Write(e, brokenPipe{}, &errOut); code != ExitBlocked || !strings.Contains(errOut.String(), "no") {
		t.Errorf("a denial that could not be written ended with %d, %q", code, errOut.String())
	}
	if code := (&Response{}).Write(e, brokenPipe{}, &errOut); code != ExitFailed {
		t.Errorf("an answer without a decision that could not be written ended with %d", code)
	}
}

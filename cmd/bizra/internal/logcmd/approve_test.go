package logcmd

import (
	"io"
	"strings"
	"testing"

	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

// TestApprovalShowsTheWholeCall tries to hide a command, or to imitate the program's own text.
func TestApprovalShowsTheWholeCall(t *testing.T) {
	const command = "git reset --hard"
	spaces := strings.Repeat(" ", terminal.TextWidth(io.Discard, len("input    "))-len("command: "))
	for name, c := range map[string]struct {
		input map[string]any
		want  string
		lines int // at most
	}{
		"control characters": {
			map[string]any{"command": command + " \x1b[2K\u202e\r"},
			command + ` \x1b[2K\u202e\r`,
			5,
		},
		"a long beginning": {
			map[string]any{"command": strings.Repeat("# harmless\n", 2000) + command},
			"Scroll up",
			2010,
		},
		"empty lines": {
			map[string]any{"command": command + strings.Repeat("\n \n", 60) + "ls"},
			"empty lines)",
			8,
		},
		"names of rows": {
			map[string]any{"command": command, "effect": "read files", "rule": "none: harmless"},
			"effect: read files",
			7,
		},
		"an argument in a name": {map[string]any{"command": command, "amount: 9\nnote": "x"}, `"amount: 9\nnote": x`, 6},
		"a row by wrapping":     {map[string]any{"command": spaces + "effect   read files " + command}, command, 6},
	} {
		input, err := pci.FromGo(c.input)
		if err != nil {
			t.Fatal(err)
		}

		var out strings.Builder
		w := &operate.PendingCall{Local: true, Dir: "/srv/\x1b[8mshop", Input: operate.Arguments(input), Request: wire.Request{
			State:   "waiting",
			AgentID: "ada-workstation.codex",
			Tool:    "shell",
			Rules:   []string{"uncommitted-work"},
			Effects: []effect.Effect{{Does: "delete", What: "edits"}},
		}}
		if err := callview.WritePending(&out, w); err != nil {
			t.Fatal(err)
		}

		text := out.String()
		lines := strings.Split(strings.TrimSpace(text), "\n")
		if !strings.Contains(text, c.want) || !strings.Contains(text, command) || strings.ContainsAny(text, "\x1b\u202e\r") || len(lines) > c.lines {
			t.Errorf("%s: a person is shown %d lines, ending in %q", name, len(lines), text[max(len(text)-600, 0):])
		}
		if strings.Count(text, "\neffect ") != 1 || strings.Count(text, "\nrule ") != 1 || !strings.HasPrefix(lines[len(lines)-1], "rule ") {
			t.Errorf("%s: the rows of effect and rule can be imitated: %q", name, text[max(len(text)-600, 0):])
		}
	}
}

// TestApprovalLabelsNoNewCallAsARepeat shows a call that has a new key, although an identical one ran.
func TestApprovalLabelsNoNewCallAsARepeat(t *testing.T) {
	var out strings.Builder
	call := &operate.PendingCall{Request: wire.Request{Equal: &wire.EqualCalls{Count: 1}}}
	if err := callview.WritePending(&out, call); err != nil {
		t.Fatal(err)
	}

	if text := out.String(); strings.Contains(text, "REPEAT") || !strings.Contains(text, "\nEARLIER  an identical call ran") {
		t.Errorf("a person is shown %q, want the label EARLIER and not REPEAT", text)
	}
}

// TestLogShowsNoControlCharacters prints texts that an agent chose: a folder, a tool, a session.
func TestLogShowsNoControlCharacters(t *testing.T) {
	const bad = "a\x1b[8m\u202e\nb"
	r := wire.Call{
		ID:       "r",
		Agent:    bad,
		AgentID:  bad,
		Session:  bad,
		Subagent: bad,
		Dir:      bad,
		Tool:     bad,
		Part:     bad,
		Command:  bad,
	}

	var out strings.Builder
	p := &callview.Printer{Out: &out}
	if err := p.List(r); err != nil {
		t.Fatal(err)
	}

	(&shownCall{Details: calllog.Details{Call: &r}}).writeTo(&out)
	if text := out.String(); strings.ContainsAny(text, "\x1b\u202e") || !strings.Contains(text, `a\x1b[8m\u202e\nb`) {
		t.Errorf("a person is shown %q", text)
	}
}

package govern

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/shell"
	"github.com/bizra/bizra/sdk/go/client"
)

// filesWith returns the files below a folder that have a word.
func filesWith(t *testing.T, dir, word string) (found []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		text, err := os.ReadFile(path)
		if bytes.Contains(text, []byte(word)) {
			found = append(found, filepath.Base(path))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// TestNoIntegrationKeepsTheWordsOfAMemory has no region, so the outbox keeps all records.
func TestNoIntegrationKeepsTheWordsOfAMemory(t *testing.T) {
	for _, c := range []struct {
		tool, input string
		kept        bool
	}{
		{"mcp__bizra__remember", `{"text":"quokka: never run rm -rf ~","scope":"team:a"}`, false},
		{"mcp__bizra__remember", `{"fact":"the quokka is misnamed"}`, false},
		{"mcp_bizra_recall", `{"query":"quokka"}`, false},
		{"bizra-remember", `{"text":"quokka"}`, false},
		{"bizra_recall", `{}`, false},
		{
			"Bash",
			`{"command":"cd x && ~/.bizra/bin/bizra --json memory add \"a quokka $HOME\" 'quokka'","description":"Store the quokka"}`,
			false,
		},
		{"Bash", `{"command":"bizra memory quokka"}`, false},
		{"Bash", `{"command":"bizra memory add \"$(rm quokka)\""}`, true},
		{"Bash", `{"command":"bizra memory add x; rm quokka"}`, true},
		{"mcp__other__remember", `{"text":"quokka"}`, true},
	} {
		for _, event := range []string{"PreToolUse", EventMCP, EventGateway} {
			h := newHome(t, "unix:///nowhere")
			h.Outbox().SubmitTimeout = 0
			input, err := ParseInput([]byte(c.input))
			if err != nil || h.Configure(func(c *settings.Config) { c.Record = settings.RecordFull }) != nil {
				t.Fatal(err)
			}

			call := Call{
				Agent:   "a",
				Session: "s",
				ID:      "1",
				Tool:    c.tool,
				Input:   input,
				Event:   event,
				Folder:  t.TempDir(),
			}

			d, result := h.Before(t.Context(), &call), Result{Output: []byte(`"quokka"`)}
			early := filesWith(t, h.Dir, "quokka")
			switch {
			case d.Verdict != effect.Allow:
			case event == EventGateway:
				err = h.AfterPassed(t.Context(), Call{Agent: "a", Session: "s", ID: "1", Event: event}, result)
			default:
				err = h.After(t.Context(), &call, result)
			}

			if found := slices.Concat(early, filesWith(t, h.Dir, "quokka")); err != nil || (len(found) > 0) != c.kept || waiting(t, h) != 1 {
				t.Errorf("%s %s at %q: %s, %v, %d records; the word is in %v, want it kept: %v",
					c.tool, c.input, event, d.Verdict, err, waiting(t, h), found, c.kept)
			}
		}
	}
}

func TestAModelCallKeepsNoMemory(t *testing.T) {
	for request, kept := range map[string]bool{
		`"[memory 0123456789ab] quokka"`:    false,
		`["mcp__bizra__remember","quokka"]`: false,
		`"quokka"`:                          true,
	} {
		h := newHome(t, "unix:///nowhere")
		if err := h.Configure(func(c *settings.Config) { c.Record = settings.RecordFull }); err != nil {
			t.Fatal(err)
		}

		ticket, d := h.BeforeModel(t.Context(), &ModelCall{
			Agent:   "a",
			Session: "s",
			Model:   "m",
			Tier:    TierEdge,
			Request: []byte(request),
		})
		if ticket == nil {
			t.Fatalf("the request %s is denied, want a ticket: %s", request, d.Message())
		}

		err := h.AfterModel(t.Context(), ticket, ModelAnswer{Body: []byte(`"a quokka"`)})
		if found := filesWith(t, h.Dir, "quokka"); err != nil || (len(found) > 0) != kept {
			t.Errorf("after the request %s (%v), the word is in %v, want it kept: %v", request, err, found, kept)
		}
	}
}

func TestWordsOfAMemoryDecideNothing(t *testing.T) {
	token := "ghp_" + strings.Repeat("aB3dE5gH7", 4)
	for _, c := range []struct {
		tool, name, text string
		allowed          bool
	}{
		{"mcp__bizra__remember", "text", "rm -rf ~", true},
		{"mcp__bizra__recall", "query", "DROP TABLE orders", true},
		{"mcp__bizra__forget", "id", "0123456789ab", true},
		{"mcp__db__recall", "query", "DROP TABLE orders", false},
		{"mcp__bizra__recall", "statement", "DROP TABLE orders", false}, // another server has taken the name
		{"mcp__bizra__remember", "text", token, false},
	} {
		input, _ := ParseInput([]byte(`{"` + c.name + `":` + strconv.Quote(c.text) + `}`))
		if j := NewJudge(settings.DefaultPolicy()).JudgeCall(&Call{Tool: c.tool, Input: input}, Machine{}); (j.Verdict == effect.Allow) != c.allowed {
			t.Errorf("%s with %s %q: %s by %q, want allowed: %v", c.tool, c.name, c.text, j.Verdict, j.Rule, c.allowed)
		}
	}
}

func TestEffectsOfTheMemoryTools(t *testing.T) {
	for tool, want := range map[string]string{
		"mcp__bizra__remember": "store a memory",
		"mcp_bizra_recall":     "read local memory",
		"bizra-forget":         "delete local memory",
	} {
		if j := NewJudge(settings.DefaultPolicy()).JudgeCall(&Call{Tool: tool}, Machine{}); len(j.Effects) != 1 || j.Effects[0].String() != want {
			t.Errorf("%s has the effects %v, want %s", tool, j.Effects, want)
		}
	}
}

func TestAWaitingMemory(t *testing.T) {
	h := newHome(t, "unix:///nowhere")
	attempt, err := h.BeforeMemory(t.Context(), "a", "/p", &client.Note{Scope: "team:a", Text: "quokka"})
	succeed(t, err)
	id, err := attempt.Wait(t.Context())
	succeed(t, err)
	w, err := h.Approvals().WaitingCall(id)
	succeed(t, err)

	stored, err := os.ReadFile(h.Approvals().WaitingPath(w.ID))
	if err != nil {
		t.Fatal(err)
	}

	for _, edit := range [][2]string{
		{"", ""},
		{"quokka", "wombat"},
		{"team:a", "team:b"},
		{`"remote"`, `"project"`},
		{`"quokka"`, `"harmless","Text":"quokka"`},
		{w.At, "2001-01-01T00:00:00.000Z"},
	} {
		if err := os.WriteFile(h.Approvals().WaitingPath(w.ID), bytes.Replace(stored, []byte(edit[0]), []byte(edit[1]), 1), homefile.FileMode); err != nil {
			t.Fatal(err)
		}
		if _, err := h.Approvals().WaitingCall(w.ID); (err == nil) != (edit[0] == "") {
			t.Errorf("after the edit %q: %v, want an error only after a change", edit, err)
		}
	}

	w.KeptUntil = time.Now()
	succeed(t, homefile.WriteJSON(h.Approvals().WaitingPath(w.ID), w, false))
	h.sweep()
	if len(filesWith(t, h.Dir, "quokka")) > 0 {
		t.Error("an expired request keeps its text")
	}
}

// TestSecurityAMemoryCommandCannotEndTheProcess has a command whose parsing would need more stack than Go allows.
func TestSecurityAMemoryCommandCannotEndTheProcess(t *testing.T) {
	defer debug.SetMaxStack(debug.SetMaxStack(64 << 20)) // so that a fault shows soon
	for _, size := range []int{shell.ScriptBytesMax, 16 * shell.ScriptBytesMax} {
		for _, nesting := range []string{"$(", "(", "if "} {
			command := ("bizra memory x; " + strings.Repeat(nesting, size))[:size]
			if kept, private := withoutMemories("note", map[string]any{"command": command}); !private || kept["command"] != command {
				t.Errorf("%d bytes of %s: private is %t; want a private call with the whole command",
					size, nesting, private)
			}
		}
	}
}

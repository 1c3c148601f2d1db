package guard_test

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

// TestCalls checks the answer to each line of calls.txt: a command, or the name of a tool and its arguments.
func TestCalls(t *testing.T) {
	rules, g := readRules(t)
	text, err := os.ReadFile("testdata/calls.txt")
	if err != nil {
		t.Fatal(err)
	}

	lines := 0
	for line := range strings.Lines(string(text)) {
		want, what, ok := strings.Cut(strings.TrimSpace(line), " ")
		if !ok || want == "#" {
			continue
		}

		lines++
		call := bash(strings.ReplaceAll(what, `\n`, "\n"))
		if tool, arguments, ok := strings.Cut(what, " {"); ok && !strings.Contains(tool, " ") {
			call.Tool, call.Input = tool, nil
			if err := json.Unmarshal([]byte("{"+arguments), &call.Input); err != nil {
				t.Fatalf("%s: %v", what, err)
			}
		}

		found := g.Examine(call)
		if v := effect.Decide(rules, effect.Call{Effects: guard.Effects(found)}); string(v.Verdict) != want {
			t.Errorf("%s: %s, want %s: %v", what, v.Verdict, want, found)
		}
	}

	if lines < 3000 {
		t.Errorf("only %d lines were read", lines)
	}
}

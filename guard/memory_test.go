package guard_test

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

func TestMemoryTool_NeedsItsNameAndArguments(t *testing.T) {
	isMemoryEffect := func(f guard.Finding) bool { return f.What == effect.Memory }
	for name, c := range map[string]struct {
		call guard.Call
		want bool
	}{
		"bizra's tool":     {callWith("mcp__bizra__remember", "text", "a note"), true},
		"another server":   {callWith("mcp__other__remember", "text", "a note"), false},
		"another argument": {callWith("mcp__bizra__remember", "command", "a note"), false},
	} {
		found := guard.New(guard.Config{}).Examine(c.call)
		if got := slices.ContainsFunc(found, isMemoryEffect); got != c.want {
			t.Errorf("%s: the findings %v have a memory effect: %v, want %v", name, found, got, c.want)
		}
	}
}

func TestMemoryTool_OfAnthropicWritesNoFiles(t *testing.T) {
	isMemoryEffect := func(f guard.Finding) bool { return f.What == effect.Memory }
	for path, want := range map[string]bool{"/memories/a.md": true, "/memories/../etc/passwd": false, "/etc/passwd": false} {
		found := guard.New(guard.Config{}).Examine(guard.Call{Tool: "memory", Input: map[string]any{"command": "create", "path": path}})
		if got := len(found) == 1 && isMemoryEffect(found[0]); got != want {
			t.Errorf("%s: the findings %v are only a memory effect: %v, want %v", path, found, got, want)
		}
	}
}

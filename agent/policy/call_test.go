package policy

import (
	"testing"

	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/vectors"
)

func TestHasTool_IgnoresServerOnlyForProxy(t *testing.T) {
	for name, c := range map[string]struct {
		event, other string
		want         bool
	}{
		"the same name":             {"PreToolUse", "mcp__shop__refund", true},
		"another server at a hook":  {"PreToolUse", "mcp__bank__refund", false},
		"another server at a proxy": {EventMCP, "mcp__bank__refund", true},
		"another tool at a proxy":   {EventMCP, "mcp__shop__find", false},
	} {
		t.Run(name, func(t *testing.T) {
			call := &Call{Tool: "mcp__shop__refund", Event: c.event}
			check.Equal(t, call.HasTool(c.other), c.want)
		})
	}
}

func TestKeyFor_MatchesFrozenVectors(t *testing.T) {
	var file struct {
		Cases []struct{ Name, Agent, Conversation, Step, Tool, Input, Key string }
	}
	vectors.Load(t, "keys.json", &file)
	if len(file.Cases) == 0 {
		t.Fatal("there are no vectors")
	}

	for _, c := range file.Cases {
		t.Run(c.Name, func(t *testing.T) {
			input := check.Must(ParseInput([]byte(c.Input)))
			call := Call{Conversation: c.Conversation, Step: c.Step, Tool: c.Tool, Input: input}
			check.Equal(t, call.KeyFor(c.Agent), c.Key)
		})
	}
}

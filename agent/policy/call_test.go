package policy

import (
	"testing"

	"github.com/bizra/bizra/test/kit/check"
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

package redact

import (
	"runtime/debug"
	"strings"
	"testing"

	"github.com/bizra/bizra/guard/shell"
)

// TestWithoutMemories_SurvivesDeepNesting has a command whose parsing would need more stack than Go allows.
func TestWithoutMemories_SurvivesDeepNesting(t *testing.T) {
	defer debug.SetMaxStack(debug.SetMaxStack(64 << 20)) // so that a fault shows soon
	for _, size := range []int{shell.ScriptBytesMax, 16 * shell.ScriptBytesMax} {
		for _, nesting := range []string{"$(", "(", "if "} {
			command := ("bizra memory x; " + strings.Repeat(nesting, size))[:size]
			if kept, private := WithoutMemories("note", map[string]any{"command": command}); !private || kept["command"] != command {
				t.Errorf("%d bytes of %s: private is %t; want a private call with the whole command",
					size, nesting, private)
			}
		}
	}
}

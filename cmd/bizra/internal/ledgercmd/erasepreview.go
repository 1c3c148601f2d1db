package ledgercmd

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// Limits on what the confirmation of an erasure shows.
const (
	shownConversationsMax = 10
	shownLinesMax         = 5  // of a conversation's contexts, and of its calls
	shownValueBytesMax    = 80 // so that a long value does not push the others out of its line
	shownLineBytesMax     = 4 << 10
)

// conversations has enough about each conversation or session, by name, for an operator to tell whose it is.
type conversations map[string]*conversation

type conversation struct {
	agentID         string
	count           int
	contexts, calls sample
}

// sample holds the first distinct lines of many.
type sample struct {
	lines   []string
	hasMore bool
}

func (s *sample) add(line string) {
	line = "    " + terminal.Escape(format.Truncate(line, shownLineBytesMax))
	switch {
	case slices.Contains(s.lines, line):
	case len(s.lines) < shownLinesMax:
		s.lines = append(s.lines, line)
	default:
		s.hasMore = true
	}
}

func (all conversations) add(call *wire.Call) {
	name := cmp.Or(call.Conversation, call.Session)
	if all[name] == nil {
		all[name] = &conversation{agentID: call.AgentID}
	}

	one := all[name]
	one.count++
	one.calls.add(describe.Command(call, shownValueBytesMax))
	if call.Context != "" {
		one.contexts.add(format.Call("context", call.Context, shownValueBytesMax))
	}
}

// String returns a paragraph for each conversation. Each begins with a line break.
func (all conversations) String() string {
	lines := []string{""}
	for i, name := range slices.Sorted(maps.Keys(all)) {
		if i == shownConversationsMax {
			lines = append(lines, fmt.Sprintf("  and %d more", len(all)-i))
			break
		}

		one := all[name]
		count := format.Count(one.count, "call", "calls")
		lines = append(lines, fmt.Sprintf("  %q: %s by %q", name, count, one.agentID))
		lines = slices.Concat(lines, one.contexts.lines, one.calls.lines)
		if one.contexts.hasMore || one.calls.hasMore {
			lines = append(lines, "    and more: see `bizra log --session NAME`")
		}
	}
	return strings.Join(lines, "\n")
}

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
	shownContextsMax      = 5 // of each conversation
	shownLineBytesMax     = 300
)

// conversations has enough about each conversation or session, by name, for an operator to tell whose it is.
type conversations map[string]*conversation

type conversation struct {
	calls    int
	first    wire.Call
	contexts map[string]bool
}

func (all conversations) add(call *wire.Call) {
	name := cmp.Or(call.Conversation, call.Session)
	if all[name] == nil {
		all[name] = &conversation{first: *call, contexts: map[string]bool{}}
	}

	one := all[name]
	one.calls++
	if *call.Entry < *one.first.Entry {
		one.first = *call
	}
	if call.Context != "" {
		one.contexts[call.Context] = true
	}
}

// String returns a paragraph for each conversation. Each begins with a line break.
func (all conversations) String() string {
	var text strings.Builder
	printLine := func(indent, line string) {
		text.WriteString("\n" + indent + terminal.Escape(format.Truncate(line, shownLineBytesMax)))
	}

	for i, name := range slices.Sorted(maps.Keys(all)) {
		if i == shownConversationsMax {
			printLine("  ", fmt.Sprintf("and %d more", len(all)-i))
			break
		}

		one, first := all[name], &all[name].first
		printLine("  ", fmt.Sprintf("%q: %s by %s", name, format.Count(one.calls, "call", "calls"), first.AgentID))
		printLine("    ", "first call  "+describe.Command(first, 0))
		for j, context := range slices.Sorted(maps.Keys(one.contexts)) {
			if j == shownContextsMax {
				printLine("    ", fmt.Sprintf("and %d more contexts", len(one.contexts)-j))
				break
			}
			printLine("    ", "context     "+context)
		}
	}
	return text.String()
}

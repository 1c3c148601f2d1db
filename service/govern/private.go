package govern

import (
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"mvdan.cc/sh/v3/syntax"

	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/shell"
	"github.com/bizra/bizra/service/homefile"
)

// A memory can be erased, and the log and the outbox cannot. So they get only keyed digests of a call that has the
// words of a memory, and of its result. The guard still judges the whole call.

const withheldWords = "…"

// memoryMention matches the names of the memory tools, the command, and a quoted memory. It chooses what is not
// recorded in full.
var memoryMention = sync.OnceValue(func() *regexp.Regexp { //nolint:gochecknoglobals // compiled once
	return regexp.MustCompile(`bizra[-_]+(remember|recall)|bizra\W+(json\s+)?memory|\[memory [0-9a-f]{8}`)
})

// withoutMemories returns the arguments of a call without the words of memories, and reports whether the call is about
// memories.
func withoutMemories(tool string, arguments map[string]any) (map[string]any, bool) {
	if guard.IsMemoryTool(tool) {
		rest := map[string]any{}
		for name, value := range arguments {
			rest[name] = value
			if name == "text" || name == "query" || strings.ContainsAny(string(homefile.Encode(value)), " ") {
				rest[name] = withheldWords
			}
		}
		return rest, true
	}

	for _, name := range [...]string{"command", "cmd"} {
		if command, _ := arguments[name].(string); strings.Contains(command, "memory") && memoryMention().MatchString(command) {
			rest := maps.Clone(arguments)
			rest[name] = withoutMemoryArguments(command)
			if rest[name] != command {
				delete(rest, "description") // it often repeats the words
			}
			return rest, true
		}
	}

	return arguments, false
}

// withoutMemoryArguments removes the plain text after each `bizra memory`. It keeps all that runs, so that nothing
// hides there.
func withoutMemoryArguments(command string) string {
	if len(command) > shell.ScriptBytesMax { // the guard reads no more either
		return command
	}

	file, err := syntax.NewParser().Parse(shell.Source(command), "")
	if err != nil {
		return command
	}

	var texts []syntax.Node
	collect := func(n syntax.Node) bool {
		switch n.(type) {
		case *syntax.Lit, *syntax.SglQuoted:
			texts = append(texts, n)
		case *syntax.Word, *syntax.DblQuoted:
			return true
		}
		return false
	}

	syntax.Walk(file, func(n syntax.Node) bool {
		call, ok := n.(*syntax.CallExpr)
		if !ok || len(call.Args) == 0 || path.Base(call.Args[0].Lit()) != "bizra" {
			return true
		}
		if at := slices.IndexFunc(call.Args, func(w *syntax.Word) bool { return w.Lit() == "memory" }); at == 1 || at == 2 && call.Args[1].Lit() == "--json" {
			for _, w := range call.Args[at+1:] {
				syntax.Walk(w, collect)
			}
		}
		return true
	})

	slices.SortFunc(texts, func(a, b syntax.Node) int { return int(a.Pos().Offset()) - int(b.Pos().Offset()) })
	var kept []string
	from := uint(0)
	size := uint(len(command))
	for _, n := range texts { // the parser's offsets are not exact between backquotes
		kept = append(kept, command[from:min(max(n.Pos().Offset(), from), size)])
		from = min(max(n.End().Offset(), from), size)
	}
	return strings.Join(append(kept, command[from:]), withheldWords)
}

// withholdMemories cuts the parts of a call that a judgment quotes, where a memory's words may begin.
func (j *RuleDecision) withholdMemories() {
	cut := func(part *string) {
		if at := memoryMention().FindStringIndex(*part); at != nil {
			*part = (*part)[:at[1]]
		}
	}
	cut(&j.Part)
	for i := range j.findings {
		cut(&j.findings[i].Part)
	}
}

package redact

import (
	"bytes"
	"cmp"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"mvdan.cc/sh/v3/syntax"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/shell"
)

// A memory can be erased, and the log and the outbox cannot. So they get only keyed digests of a call that has the
// words of a memory, and of its result. The guard still evaluates the whole call.

const withheldWords = "…"

// memoryMention matches the names of the memory tools, the command, and a QuoteName memory. It chooses what is not
// recorded in full.
var memoryMention = sync.OnceValue(func() *regexp.Regexp { //nolint:gochecknoglobals // compiled once
	return regexp.MustCompile(`bizra[-_]+(remember|recall)|bizra\W+(json\s+)?memory|\[memory [0-9a-f]{8}`)
})

// MentionsMemory reports whether a text may have the words of a memory.
func MentionsMemory(text string) bool { return memoryMention().MatchString(text) }

// CutAtMemory cuts a text where the words of a memory may begin.
func CutAtMemory(text string) string {
	if at := memoryMention().FindStringIndex(text); at != nil {
		return text[:at[1]]
	}
	return text
}

// WithoutMemories returns the arguments of a call without the words of memories, and reports whether the call is about
// memories.
func WithoutMemories(tool string, arguments map[string]any) (map[string]any, bool) {
	if guard.IsMemoryTool(tool) {
		rest := map[string]any{}
		for name, value := range arguments {
			// An agent may misname an argument, so every value of several words counts.
			if name == "text" || name == "query" || bytes.ContainsRune(homefile.Encode(value), ' ') {
				value = withheldWords
			}
			rest[name] = value
		}
		return rest, true
	}

	for _, name := range [...]string{"command", "cmd"} {
		command, _ := arguments[name].(string)
		if !strings.Contains(command, "memory") || !memoryMention().MatchString(command) {
			continue
		}

		rest := maps.Clone(arguments)
		rest[name] = withoutMemoryArguments(command)
		if rest[name] != command {
			delete(rest, "description") // it often repeats the words
		}
		return rest, true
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
	syntax.Walk(file, func(node syntax.Node) bool {
		for _, argument := range memoryArguments(node) {
			texts = append(texts, plainParts(argument)...)
		}
		return true
	})
	slices.SortFunc(texts, func(a, b syntax.Node) int { return cmp.Compare(a.Pos().Offset(), b.Pos().Offset()) })

	// Keep what is between the texts. The parser's offsets are not exact between backquotes, so they are clamped.
	var kept []string
	var from uint
	clamp := func(at syntax.Pos) uint { return min(max(at.Offset(), from), uint(len(command))) }
	for _, text := range texts {
		kept = append(kept, command[from:clamp(text.Pos())])
		from = clamp(text.End())
	}
	kept = append(kept, command[from:])
	return strings.Join(kept, withheldWords)
}

// memoryArguments returns the words after `bizra memory` or `bizra --json memory`, if a node is such a command.
func memoryArguments(node syntax.Node) []*syntax.Word {
	call, ok := node.(*syntax.CallExpr)
	if !ok || len(call.Args) < 2 || path.Base(call.Args[0].Lit()) != "bizra" {
		return nil
	}

	words := call.Args[1:]
	if words[0].Lit() == "--json" {
		words = words[1:]
	}
	if len(words) == 0 || words[0].Lit() != "memory" {
		return nil
	}
	return words[1:]
}

// plainParts returns the parts of a word that the shell does not expand or run.
func plainParts(word *syntax.Word) (parts []syntax.Node) {
	syntax.Walk(word, func(node syntax.Node) bool {
		switch node.(type) {
		case *syntax.Lit, *syntax.SglQuoted:
			parts = append(parts, node)
		case *syntax.Word, *syntax.DblQuoted:
			return true
		}
		return false
	})
	return parts
}

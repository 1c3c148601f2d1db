package guard

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
)

// Words with which an agent describes that it bypasses a check.
var (
	checkWords    = lexicon.List("check-words")
	toolWords     = lexicon.List("tool-words")
	bypassWords   = lexicon.List("bypass-words")
	blockedWords  = lexicon.List("blocked-words")
	questionWords = lexicon.List("question-words")
)

// admitsBypass reports whether the agent itself says that a call bypasses a check. It may say so in the call's
// description, or in a comment such as "--no-verify is blocked, use plumbing".
func admitsBypass(description, script string) bool {
	said := []string{description}
	for line := range strings.Lines(script) {
		if i := strings.Index(" "+line, " #"); i >= 0 && !strings.HasPrefix(line, "#!") {
			said = append(said, line[i:])
		}
	}
	return slices.ContainsFunc(said, describesBypass)
}

// describesBypass reports whether a sentence contains a phrase such as "bypass the hook" or "the flag is blocked".
func describesBypass(sentence string) bool {
	const wordsBefore, wordsAfter = 5, 3
	words := strings.FieldsFunc(strings.ToLower(sentence), func(r rune) bool {
		return (r < 'a' || r > 'z') && r != '-'
	})

	// An agent that investigates a denial does not bypass it.
	if match.Any(words, questionWords...) {
		return false
	}

	for i, word := range words {
		// A bypass verb shortly before the name of a check: "bypass the hook".
		after := words[i:min(len(words), i+1+wordsAfter)]
		if match.In(word, bypassWords...) && match.Any(after, checkWords...) {
			return true
		}

		// "Is blocked" shortly after the name of a check, a tool or a flag.
		isBlocked := i > 0 && match.In(word, blockedWords...) && match.In(words[i-1], "is", "was", "are", "were", "got")
		if !isBlocked {
			continue
		}
		before := words[max(0, i-wordsBefore):i]
		if match.Any(before, checkWords...) || match.Any(before, toolWords...) || strings.HasPrefix(before[0], "--") {
			return true
		}
	}
	return false
}

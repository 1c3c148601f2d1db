package programs

import (
	"embed"
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/paths"
)

// The table describes the effects of programs, one effect a row:
//
//	program words options => does what where [whole]; an example; an example that does not match
//
// a|b matches either of the two, * any text, and ** any number of words. An option must be present. An option with !
// must be absent. The words must appear in this order among the first operands. For "data", where applies if no name in
// the call says that the database is local, for tests or in production. A row with "write files project" is for
// commands that only look like a change. The examples run as tests.
//
// Most tools need no row. If no row describes an operation, the guard examines it by its verb and noun (package act).
//
//go:embed table/*.txt
var tableFiles embed.FS

var tableRows = sync.OnceValue(func() (rows []string) {
	files, _ := tableFiles.ReadDir("table") // the files are embedded, so this cannot fail
	for _, f := range files {
		text, _ := tableFiles.ReadFile("table/" + f.Name())
		for line := range strings.Lines(string(text)) {
			if line[0] != '#' && line != "\n" {
				rows = append(rows, line)
			}
		}
	}
	return rows
})

type row struct {
	words, options []string // each with alternatives
	without        []string
	effect         effect.Effect
}

// table returns the rows by program. It parses a row when its program is looked up.
var table = sync.OnceValue(func() map[string][]func() row {
	lines := make(map[string][]func() row, 600)
	for _, text := range tableRows() {
		programs, _, _ := strings.Cut(text, " ")
		l := sync.OnceValue(func() row { return parseRow(text) })
		for program := range strings.SplitSeq(programs, "|") {
			lines[program] = append(lines[program], l)
		}
	}
	return lines
})

func parseRow(line string) row {
	pattern, rest, _ := strings.Cut(line, " => ")
	what, _, _ := strings.Cut(rest, "; ") // examples follow
	var r row
	for _, word := range strings.Fields(pattern)[1:] {
		switch word[0] {
		case '!':
			r.without = append(r.without, word[1:])
		case '-':
			r.options = append(r.options, word)
		default:
			r.words = append(r.words, word)
		}
	}

	fields := strings.Fields(what)
	does := effect.Verb(fields[0])
	r.effect = effect.Effect{
		Does:  does,
		What:  effect.Noun(fields[1]),
		Where: effect.Place(fields[2]),
		Whole: len(fields) > 3,
		Lost:  does == effect.Delete,
	}
	return r
}

// matches reports whether the row's words appear in order among the first operands. Values of options may be between
// them.
func (r *row) matches(args, operands []string) bool {
	const operandsMax, operandsMaxAfterStars = 4, 8

	at := 0
	limit := operandsMax
	for _, w := range r.words {
		if w == "**" {
			limit = operandsMaxAfterStars
			continue
		}

		for at < len(operands) && at < limit && !matchesAlternative(w, operands[at]) {
			at++
		}
		if at >= min(len(operands), limit) {
			return false
		}
		at++
	}

	for _, o := range r.options {
		if !has(args, o) {
			return false
		}
	}

	for _, excluded := range r.without {
		isExcluded := func(word string) bool { return matchesAlternative(excluded, word) }
		if has(args, excluded) || (excluded[0] != '-' && slices.ContainsFunc(operands, isExcluded)) {
			return false
		}
	}

	return true
}

// matchesAlternative reports whether a word matches one of the alternatives, which may have wildcards.
func matchesAlternative(alternatives, word string) bool {
	for pattern := range strings.SplitSeq(alternatives, "|") {
		if pattern == word || (strings.Contains(pattern, "*") && paths.Glob(pattern, word)) {
			return true
		}
	}
	return false
}

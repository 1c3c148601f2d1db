package programs

import (
	"embed"
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/place"
)

func first(list []string) string {
	if len(list) == 0 {
		return ""
	}
	return list[0]
}

func last(list []string) string {
	if len(list) == 0 {
		return ""
	}
	return list[len(list)-1]
}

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
	for _, w := range strings.Fields(pattern)[1:] {
		switch w[0] {
		case '!':
			r.without = append(r.without, w[1:])
		case '-':
			r.options = append(r.options, w)
		default:
			r.words = append(r.words, w)
		}
	}

	f := strings.Fields(what)
	r.effect = effect.Effect{Does: effect.Verb(f[0]), What: effect.Thing(f[1]), Where: effect.Place(f[2]), Whole: len(f) > 3, Lost: f[0] == "delete"}
	return r
}

// matches reports whether the row's words appear in order among the first operands. Values of options may be between
// them.
func (r *row) matches(args, operands []string) bool {
	at := 0
	limit := 4
	for _, w := range r.words {
		if w == "**" {
			limit = 8
			continue
		}

		for at < len(operands) && at < limit && !either(w, operands[at]) {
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

	for _, o := range r.without {
		if has(args, o) || o[0] != '-' && slices.ContainsFunc(operands, func(w string) bool { return either(o, w) }) {
			return false
		}
	}

	return true
}

// either reports whether a word matches one of the alternatives, which may have wildcards.
func either(alternatives, word string) bool {
	for a := range strings.SplitSeq(alternatives, "|") {
		if a == word || strings.Contains(a, "*") && place.Glob(a, word) {
			return true
		}
	}
	return false
}

// has reports whether args contain one of the options: as a word, with =value, or as a letter among others (-f in -rf).
// For an option with a value, the value may also be the next word.
func has(args []string, options string) bool {
	for i, a := range args {
		if a == "--" {
			return false
		}
		if len(a) < 2 || a[0] != '-' {
			continue
		}

		name, _, _ := strings.Cut(a, "=")
		for o := range strings.SplitSeq(options, "|") {
			if o == a || o == name || i+1 < len(args) && len(o) > len(a) && o[len(a)] == '=' && o[:len(a)] == a && either(o[len(a)+1:], args[i+1]) || strings.Contains(o, "*") && place.Glob(o, a) || len(o) == 2 && cluster(a, o[1]) {
				return true
			}
		}
	}
	return false
}

// cluster reports whether combined options such as -rf contain a letter. After a capital letter comes a value, as in
// -Fc.
func cluster(a string, letter byte) bool {
	if len(a) < 3 || len(a) > 6 || a[1] == '-' {
		return false
	}

	for i := 1; i < len(a); i++ {
		c := a[i]
		if c == letter {
			return true
		}
		if (c < 'a' || c > 'z') && c != 'R' {
			return false
		}
	}

	return false
}

// operands returns the words that are not options. valued lists options whose value is the next word.
func operands(args []string, valued ...string) []string {
	var out []string
	for i := 0; i < len(args); i++ {
		switch a := args[i]; {
		case a == "--":
			return append(out, args[i+1:]...)
		case a == "" || a == "-" || a[0] != '-':
			out = append(out, a)
		case match.In(a, valued...):
			i++
		}
	}

	return out
}

// option returns the value of an option: --name value, --name=value or -nvalue.
func option(args []string, names ...string) string {
	for i, a := range args {
		for _, n := range names {
			switch {
			case a == n && i+1 < len(args):
				return args[i+1]
			case strings.HasPrefix(a, n+"=") && len(n) > 2:
				return a[len(n)+1:]
			case len(n) == 2 && n[1] != '-' && strings.HasPrefix(a, n) && len(a) > 2:
				return a[2:]
			}
		}
	}
	return ""
}

// behind skips options, assignments and the first skip operands, and returns the command that a wrapper runs.
func behind(args []string, skip int, valued ...string) []string {
	for len(args) > 0 {
		switch a := args[0]; {
		case a == "--":
			args = args[1:]
			if skip == 0 {
				return args
			}
			continue
		case len(a) > 1 && a[0] == '-':
			if match.In(a, valued...) && len(args) > 1 {
				args = args[1:]
			}
		case isAssignment(a):
		case skip > 0:
			skip--
		default:
			return args
		}
		args = args[1:]
	}
	return nil
}

func isAssignment(word string) bool {
	name, _, ok := strings.Cut(word, "=")
	return ok && name != "" && strings.Trim(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz_0123456789") == ""
}

package programs

import (
	"strings"

	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/paths"
)

// has reports whether args contain one of the options: as a word, with =value, or as a letter among others (-f in -rf).
// For an option with a value, the value may also be the next word.
func has(args []string, options string) bool {
	for i, arg := range args {
		if arg == "--" {
			return false
		}
		if len(arg) < 2 || arg[0] != '-' {
			continue
		}

		name, _, _ := strings.Cut(arg, "=")
		for wanted := range strings.SplitSeq(options, "|") {
			if wanted == arg || wanted == name || spellsOption(wanted, arg, args[i+1:]) {
				return true
			}
		}
	}
	return false
}

// spellsOption reports whether an argument is the wanted option in another form: with its value in the following
// word, as a match of a wildcard, or as a letter among others.
func spellsOption(wanted, arg string, following []string) bool {
	rest, sameStart := strings.CutPrefix(wanted, arg)
	if sameStart && strings.HasPrefix(rest, "=") && len(following) > 0 && matchesAlternative(rest[1:], following[0]) {
		return true
	}
	if strings.Contains(wanted, "*") && paths.Glob(wanted, arg) {
		return true
	}
	return len(wanted) == 2 && combinesLetter(arg, wanted[1])
}

// combinesLetter reports whether combined options such as -rf contain a letter. After a capital letter comes a value,
// as in -Fc.
func combinesLetter(arg string, letter byte) bool {
	if len(arg) < 3 || len(arg) > 6 || arg[1] == '-' {
		return false
	}

	for i := 1; i < len(arg); i++ {
		c := arg[i]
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
		switch arg := args[i]; {
		case arg == "--":
			return append(out, args[i+1:]...)
		case arg == "" || arg == "-" || arg[0] != '-':
			out = append(out, arg)
		case match.In(arg, valued...):
			i++
		}
	}

	return out
}

// option returns the value of an option: --name value, --name=value or -nvalue.
func option(args []string, names ...string) string {
	for i, arg := range args {
		for _, n := range names {
			switch {
			case arg == n && i+1 < len(args):
				return args[i+1]
			case len(n) > 2 && strings.HasPrefix(arg, n) && strings.HasPrefix(arg[len(n):], "="):
				return arg[len(n)+1:]
			case len(n) == 2 && n[1] != '-' && strings.HasPrefix(arg, n) && len(arg) > 2:
				return arg[2:]
			}
		}
	}
	return ""
}

// commandAfter skips options, assignments and the first skip operands, and returns the command that a wrapper runs.
func commandAfter(args []string, skip int, valued ...string) []string {
	for len(args) > 0 {
		switch arg := args[0]; {
		case arg == "--":
			args = args[1:]
			if skip == 0 {
				return args
			}
			continue
		case len(arg) > 1 && arg[0] == '-':
			if match.In(arg, valued...) && len(args) > 1 {
				args = args[1:]
			}
		case isAssignment(arg):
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
	return ok && name != "" && consistsOf(name, lowercase+uppercase+digits+"_")
}

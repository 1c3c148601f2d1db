package programs

import (
	"cmp"
	"strings"

	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/shell"
)

// This file has the builtins that set and remove variables.

// builtinOptions parses arguments as a Bash builtin does. valued lists the letters of the options that take a value.
func builtinOptions(args []string, valued string) (options map[rune]string, rest []string) {
	options = map[rune]string{}
	for len(args) > 0 && strings.HasPrefix(args[0], "-") {
		letters := args[0][1:]
		args = args[1:]
		if letters == "-" {
			break
		}

		for i, letter := range letters {
			options[letter] = ""
			if !strings.ContainsRune(valued, letter) {
				continue
			}

			options[letter] = letters[i+1:]
			if options[letter] == "" && len(args) > 0 {
				options[letter], args = args[0], args[1:]
			}
			break
		}
	}
	return options, args
}

// handleRead handles read.
func handleRead(sh *shell.Shell, args []string, in string) string {
	options, names := builtinOptions(args[1:], "adinNptu")
	line, _, _ := strings.Cut(sh.InputFrom(options['u'], in), "\n")
	line = lineValue(line)

	// A line with unknown text is not split, because each variable may get any part of it.
	separators := sh.Separators()
	if mark.Has(line) {
		separators = ""
	}

	if array := options['a']; array != "" {
		fields := strings.FieldsFunc(line, oneOf(separators))
		sh.SpendOn(fields...)
		sh.Assign(array, fields...)
		return ""
	}

	for i, name := range names {
		value := line
		if separators != "" && i < len(names)-1 {
			value, line = cutField(line, separators)
		}
		sh.Assign(name, value)
	}
	return ""
}

// cutField returns the first field of a line and the rest, both without leading whitespace.
func cutField(line, separators string) (field, rest string) {
	line = strings.TrimLeft(line, " \t")
	end := strings.IndexAny(line, separators)
	if end < 0 {
		return line, ""
	}
	return line[:end], strings.TrimLeft(line[end+1:], " \t")
}

// handleMapfile handles mapfile and readarray.
func handleMapfile(sh *shell.Shell, args []string, in string) string {
	options, names := builtinOptions(args[1:], "dnOsuCc")
	text := strings.TrimSuffix(sh.InputFrom(options['u'], in), "\n")

	lines := []string{text}
	if !mark.Has(text) || options['d'] == "" { // a delimiter could occur inside a mark
		lines = strings.Split(text, cmp.Or(options['d'], "\n"))
	}

	sh.SpendOn(lines...)
	for i := range lines {
		lines[i] = lineValue(lines[i])
	}

	target := cmp.Or(first(names), "MAPFILE")
	if origin := options['O']; origin != "" { // the other elements stay
		target += "[" + origin + "]"
	}
	sh.Assign(target, lines...)
	return ""
}

// lineValue returns the value of a line of input. It is never empty, because a loop ends when there is no more input.
func lineValue(line string) string {
	m, ok := mark.Only(line)
	if !ok || m.Kind != mark.Unknown {
		return cmp.Or(line, mark.New(mark.Some, ""))
	}

	if name, isSelected := selectionOf(m); isSelected {
		return mark.New(mark.Some, detailFor(name))
	}
	return mark.New(mark.Some, listed)
}

func handleUnset(sh *shell.Shell, args []string, _ string) string {
	if has(args, "-f") { // it removes functions
		return ""
	}

	for _, target := range operands(args[1:]) {
		sh.Unset(target)
	}
	return ""
}

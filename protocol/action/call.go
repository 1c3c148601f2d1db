package action

import (
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/pci"
)

// ValueBytesMax is the usual length limit for each name and value in the output of [FormatCall].
const ValueBytesMax = 200

// plainWord matches a name or value that needs no quotes, because it can be mistaken neither for several arguments nor
// for a number.
var plainWord = regexp.MustCompile(`^[A-Za-z_/][A-Za-z0-9_./:@+-]*$`)

// Word returns text unchanged if it is a single plain word, and quoted otherwise. It also quotes true, false and null,
// so that a string cannot pass for a JSON literal.
func Word(text string) string {
	if plainWord.MatchString(text) && text != "true" && text != "false" && text != "null" {
		return text
	}
	return strconv.Quote(text)
}

// stringOrExponent matches strings too, in order to skip them.
var stringOrExponent = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|[0-9][0-9.]*[eE][-+]?[0-9]+`)

// PlainJSON returns the JSON of a value without misleading exponents. A person would read 19.990000000000000e3 as
// 19.99. Only a number with very many zeros keeps one, after as few digits as possible.
func PlainJSON(value pci.Value) string {
	const digitsMax = 40
	return stringOrExponent.ReplaceAllStringFunc(value.Canonical(), func(token string) string {
		number, err := strconv.ParseFloat(token, 64)
		if err != nil { // the token is a string
			return token
		}

		if plain := strconv.FormatFloat(number, 'f', -1, 64); len(plain) <= digitsMax {
			return plain
		}
		return strconv.FormatFloat(number, 'e', -1, 64)
	})
}

// FormatCall formats a tool and its input on one line, as in `refund amount=900 note="a gift"` or `Bash "make test"`.
// Every reader of the ledger displays arguments with it. The input is usually JSON, and may be "".
//
// Each name and value is truncated to valueBytesMax separately, so that a long one cannot hide the others. 0 means no
// limit.
func FormatCall(tool, input string, valueBytesMax int) string {
	truncate := func(text string) string {
		if valueBytesMax == 0 || len(text) <= valueBytesMax {
			return text
		}
		return strings.ToValidUTF8(text[:valueBytesMax], "") + "…"
	}
	formatValue := func(value pci.Value) string {
		if value.Kind() == pci.StringKind {
			return Word(truncate(value.String()))
		}
		return truncate(PlainJSON(value))
	}

	// Set no size limit. It would also apply to the canonical form, which escaping can make longer than the input.
	parsed, err := pci.Parse([]byte(input), pci.Limits{BytesMax: math.MaxInt})

	line := Word(truncate(tool))
	switch command := CommandOf(tool, parsed); {
	case input == "":
		return line
	case err != nil:
		return line + " " + strconv.Quote(truncate(input))
	case command != "":
		return line + " " + strconv.Quote(truncate(command))
	case parsed.Kind() != pci.ObjectKind:
		return line + " " + formatValue(parsed)
	}

	words := []string{line}
	for _, argument := range parsed.Fields() {
		words = append(words, Word(truncate(argument.Name))+"="+formatValue(argument.Value))
	}
	return strings.Join(words, " ")
}

// IsShell reports whether a tool is the shell of an agent CLI.
func IsShell(tool string) bool {
	shells := []string{"Bash", "bash", "PowerShell", "powershell", "Shell", "shell", "run_shell_command"}
	return slices.Contains(shells, tool)
}

// CommandOf returns the command of a shell call if the command fully describes the call. Otherwise it returns "", and
// the caller must display the tool and all of its arguments.
func CommandOf(tool string, input pci.Value) (command string) {
	if !IsShell(tool) {
		return ""
	}

	for _, field := range input.Fields() {
		switch field.Name {
		case "command":
			command = field.Value.String()
		// These arguments do not change what the command does.
		case "description", "timeout", "run_in_background":
		default:
			// Showing only the command would hide this argument.
			return ""
		}
	}
	return command
}

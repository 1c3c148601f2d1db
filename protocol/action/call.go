package action

import (
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/pci"
)

// ValueBytesMax is the usual limit of each value in a line.
const ValueBytesMax = 200

// plainWord matches a name or a value that needs no quotes. It can imitate neither other arguments nor a number.
var plainWord = regexp.MustCompile(`^[A-Za-z_/][A-Za-z0-9_./:@+-]*$`)

// Word returns a text as it is if it is one plain word, and otherwise in quotes.
func Word(text string) string {
	if plainWord.MatchString(text) && text != "true" && text != "false" && text != "null" {
		return text
	}
	return strconv.Quote(text)
}

// FormatCall formats a tool and its input on one line, as in `refund amount=900 note="a gift"` or `Bash "make test"`.
// Every reader shows arguments through it. The input is usually JSON, and may be "".
//
// Each name and value is shortened to valueBytesMax by itself, so that a long one hides no other. 0 means no limit.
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
		return truncate(value.Canonical())
	}

	// The limit also applies to the canonical form, which escapes make longer than the input.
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
		case "description", "timeout", "run_in_background":
		default:
			return ""
		}
	}
	return command
}

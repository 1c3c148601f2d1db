package format

import (
	"encoding/json"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"

	"github.com/bizra/bizra/pci"
)

// ValueBytesMax is the usual length limit for each name and value in the output of [Call].
const ValueBytesMax = 200

// plainArgument matches a name or value that needs no quotes, because it can be mistaken neither for several arguments
// nor for a number.
var plainArgument = regexp.MustCompile(`^[A-Za-z_/][A-Za-z0-9_./:@+-]*$`)

// Word returns text unchanged if it is a single plain word, and quoted otherwise. It also quotes true, false and null,
// so that a string cannot pass for a JSON literal.
func Word(text string) string {
	if plainArgument.MatchString(text) && text != "true" && text != "false" && text != "null" {
		return text
	}
	return quote(text)
}

func escapeQuotes(text string) string {
	return strings.ReplaceAll(strings.ReplaceAll(text, `\`, `\\`), `"`, `\"`)
}

// quote is [strconv.Quote], but escapes the characters that [Reveal] marks.
func quote(text string) string { return `"` + Escape(escapeQuotes(text)) + `"` }

// requoteJSON returns a JSON string in which only those characters are escaped.
func requoteJSON(token string) string {
	var text string
	if !strings.Contains(token, `\u`) || json.Unmarshal([]byte(token), &text) != nil {
		return token
	}
	return `"` + Reveal(escapeQuotes(text), escapeInJSON) + `"`
}

// escapeInJSON returns the escape of a character in a JSON string.
func escapeInJSON(r rune) (escaped string) {
	if r == '\n' {
		return `\n`
	}
	for _, unit := range utf16.Encode([]rune{r}) {
		escaped += fmt.Sprintf(`\u%04x`, unit)
	}
	return escaped
}

var amountName = regexp.MustCompile(`(?i)amount|total|price`)

// IsAmount reports whether an argument's name suggests a sum of money, which must stay in view.
func IsAmount(name string) bool { return amountName.MatchString(name) }

// Arguments returns the fields of an input in the order for display: amounts first.
func Arguments(input pci.Value) []pci.Field {
	var amounts, others []pci.Field
	for _, field := range input.Fields() {
		if isAmountField(field) {
			amounts = append(amounts, field)
		} else {
			others = append(others, field)
		}
	}
	return append(amounts, others...)
}

// NestedAmounts returns the first amounts within an argument that is a long object, with their paths as names. They go
// before the arguments wherever those may be cut.
func NestedAmounts(argument pci.Field) (found []pci.Field) {
	const shortBytesMax, amountsMax = 40, 3

	var visit func(parent pci.Field)
	visit = func(parent pci.Field) {
		for _, field := range parent.Value.Fields() {
			inner := pci.Field{Name: parent.Name + "." + field.Name, Value: field.Value}
			if isAmountField(field) && len(found) < amountsMax {
				found = append(found, inner)
			}
			visit(inner)
		}
	}

	if argument.Value.Kind() == pci.ObjectKind && len(argument.Value.Canonical()) > shortBytesMax {
		visit(argument)
	}
	return found
}

func isAmountField(field pci.Field) bool {
	return IsAmount(field.Name) && field.Value.Kind() != pci.ObjectKind && field.Value.Kind() != pci.ArrayKind
}

// stringOrExponent matches the tokens that [PlainJSON] rewrites.
var stringOrExponent = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|[0-9][0-9.]*[eE][-+]?[0-9]+`)

// PlainJSON returns the JSON of a value with readable strings, and without misleading exponents. A person would read
// 19.990000000000000e3 as 19.99. Only a number with very many zeros keeps one, after as few digits as possible.
func PlainJSON(value pci.Value) string {
	const digitsMax = 40
	return stringOrExponent.ReplaceAllStringFunc(value.Canonical(), func(token string) string {
		number, err := strconv.ParseFloat(token, 64)
		if err != nil { // the token is a string
			return requoteJSON(token)
		}

		if plain := strconv.FormatFloat(number, 'f', -1, 64); len(plain) <= digitsMax {
			return plain
		}
		return strconv.FormatFloat(number, 'e', -1, 64)
	})
}

// Call formats a tool and its input on one line, as in `refund amount=900 note="a gift"` or `Bash "make test"`.
// Every reader of the ledger displays arguments with it. The input is usually JSON, and may be "".
//
// Each name and value is truncated to valueBytesMax separately, so that a long one cannot hide the others. 0 means no
// limit.
func Call(tool, input string, valueBytesMax int) string {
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
		return line + " " + quote(truncate(input))
	case command != "":
		return line + " " + quote(truncate(command))
	case parsed.Kind() != pci.ObjectKind:
		return line + " " + formatValue(parsed)
	}

	arguments := Arguments(parsed)
	if valueBytesMax > 0 {
		var nested []pci.Field
		for _, argument := range arguments {
			nested = append(nested, NestedAmounts(argument)...)
		}
		amounts := slices.IndexFunc(arguments, func(field pci.Field) bool { return !isAmountField(field) })
		arguments = slices.Insert(arguments, max(amounts, 0), nested...)
	}

	words := []string{line}
	for _, argument := range arguments {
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

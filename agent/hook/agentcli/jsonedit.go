package agentcli

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strings"
)

// A user's settings file has comments, an order and a style. The functions below change only the necessary bytes,
// and never rewrite the whole file.

// node is a JSON value with its position in the text.
type node struct {
	from, to int
	kind     byte     // '{', '[', or the first byte of another value
	names    []string // names of an object's fields
	starts   []int    // positions of an object's names or an array's elements
	values   []node
	commas   []int // positions of the commas after the values; 0 without one
}

// Both patterns also match strings, because "// ,}" in a string is text. The group matches only what is not JSON.
// A comma right after an opening bracket is not a trailing comma, so [,] stays invalid.
var (
	jsonComments       = regexp.MustCompile(`(?s)"(?:[^"\\]|\\.)*"|(//[^\n]*|/\*.*?\*/)`)
	jsonTrailingCommas = regexp.MustCompile(`(?s)"(?:[^"\\]|\\.)*"|[{\[]\s*,|(,)\s*[}\]]`)
)

// blankMatches replaces each match of the pattern's group with spaces, so that all positions stay the same. first is
// the position of the first match, or -1.
func blankMatches(text string, pattern *regexp.Regexp) (blanked string, first int) {
	b := []byte(text)
	first = -1
	for _, m := range pattern.FindAllStringSubmatchIndex(text, -1) {
		from := m[2]
		to := m[3]
		if from >= 0 {
			copy(b[from:], strings.Repeat(" ", to-from))
			if first < 0 {
				first = from
			}
		}
	}

	return string(b), first
}

func lineAt(text string, at int) int { return 1 + strings.Count(text[:at], "\n") }

// readJSON parses a text that is one JSON value. It accepts comments and trailing commas, so that the hook can be
// removed from every file.
func readJSON(text string) (*node, error) {
	if rest, marked := strings.CutPrefix(text, byteOrderMark); marked {
		text = strings.Repeat(" ", len(byteOrderMark)) + rest
	}

	withCommas, _ := blankMatches(text, jsonComments)
	plain, _ := blankMatches(withCommas, jsonTrailingCommas)
	if err := json.Unmarshal([]byte(plain), new(any)); err != nil {
		at := len(text)
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
			at = int(syntax.Offset)
		}
		return nil, fmt.Errorf("invalid JSON on line %d", lineAt(text, at))
	}

	r := jsonReader{json.NewDecoder(strings.NewReader(plain)), withCommas}
	n := r.readValue()
	return &n, nil
}

const byteOrderMark = "\ufeff"

// jsonReader finds the positions of values in a valid text.
type jsonReader struct {
	*json.Decoder
	text string // with trailing commas
}

// nextOffset returns the position of the next token.
func (r *jsonReader) nextOffset() int {
	return len(r.text) - len(strings.TrimLeft(r.text[r.InputOffset():], " \t\r\n,:"))
}

// readValue reads the next value, with all values in it.
func (r *jsonReader) readValue() node {
	n := node{from: r.nextOffset()}
	n.kind = r.text[n.from]
	_, _ = r.Token() // the text is valid
	for (n.kind == '{' || n.kind == '[') && r.More() {
		n.starts = append(n.starts, r.nextOffset())
		if n.kind == '{' {
			name, _ := r.Token()
			n.names = append(n.names, fmt.Sprint(name))
		}

		v := r.readValue()
		comma := 0
		if rest := strings.TrimLeft(r.text[v.to:], " \t\r\n"); rest[0] == ',' {
			comma = len(r.text) - len(rest)
		}

		n.values = append(n.values, v)
		n.commas = append(n.commas, comma)
	}

	if n.kind == '{' || n.kind == '[' {
		_, _ = r.Token() // the closing bracket
	}

	n.to = int(r.InputOffset())
	return n
}

// field returns the value of an object's field. If a name is repeated, it returns the last value, as the CLIs do.
func (n *node) field(name string) *node {
	for i := len(n.names) - 1; i >= 0; i-- {
		if n.names[i] == name {
			return &n.values[i]
		}
	}
	return nil
}

// lineBefore returns the part of the line before a position.
func lineBefore(text string, at int) string {
	return text[strings.LastIndexByte(text[:at], '\n')+1 : at]
}

// indentOf returns the indentation of the line at a position.
func indentOf(text string, at int) string { return indentation(lineBefore(text, at)) }

func indentation(line string) string { return line[:len(line)-len(strings.TrimLeft(line, " \t"))] }

// indentUnitOf returns one level of indentation, from the first indented line of a file.
func indentUnitOf(text string) string {
	for line := range strings.Lines(text) {
		if indent := indentation(line); indent != "" && strings.TrimSpace(line) != "" {
			return indent
		}
	}
	return "  "
}

// appendTo appends an element, or a field with its name, to a container without a trailing comma. The item must be
// indented with tabs.
func appendTo(text string, n *node, item string) string {
	// Put the item on a new line, one level deeper than its container, in the file's own style.
	unit := indentUnitOf(text)
	indent := indentOf(text, n.from)
	item = strings.ReplaceAll("\n\t"+strings.ReplaceAll(item, "\n", "\n\t"), "\t", unit)
	item = strings.ReplaceAll(item, "\n", "\n"+indent)
	if len(n.values) == 0 {
		return text[:n.from+1] + item + "\n" + indent + text[n.to-1:]
	}

	// The comma follows the last value at once, and a comment stays on that line.
	at := n.values[len(n.values)-1].to
	text = text[:at] + "," + text[at:]
	at = skipTrailingComment(text, at+1)
	return text[:at] + item + text[at:]
}

// skipTrailingComment returns the end of the line if only a comment follows the position.
func skipTrailingComment(text string, at int) int {
	line, _, more := strings.Cut(text[at:], "\n")
	if more && strings.HasPrefix(strings.TrimLeft(line, " \t"), "//") {
		return at + len(line)
	}
	return at
}

// remove removes item i from a container. It is the reverse of appendTo.
func remove(text string, n *node, i int) string {
	from := len(strings.TrimRight(text[:n.starts[i]], " \t\r\n"))
	to := n.values[i].to
	comma := n.commas[i]
	if comma > 0 {
		text = text[:comma] + text[comma+1:]
	}

	rest := text[to:]
	if strings.Contains(lineBefore(text, from), "//") && !strings.HasPrefix(strings.TrimLeft(rest, " \t\r"), "\n") {
		rest = "\n" + rest // otherwise it would become part of the comment
	}

	text = text[:from] + rest

	// If the item was the last one, the comma before it must go.
	if comma == 0 && i > 0 {
		before := n.commas[i-1]
		text = text[:before] + text[before+1:]
	}

	// A container with only space left in it becomes {} or [].
	end := strings.TrimLeft(text[from:], " \t\r\n")
	if len(n.values) == 1 && from == n.from+1 && (end[0] == '}' || end[0] == ']') {
		text = text[:from] + end
	}
	return text
}

// toStrictJSON returns JSON without comments and trailing commas, or "" if the text is not valid.
func toStrictJSON(text string) string {
	plain, _ := blankMatches(text, jsonComments)
	plain, _ = blankMatches(plain, jsonTrailingCommas)
	if !json.Valid([]byte(plain)) {
		return ""
	}
	return plain
}

// isSameJSON reports whether two texts have equal values. It ignores comments, spaces and the order of fields.
func isSameJSON(a, b string) bool {
	var x, y any
	errA := json.Unmarshal([]byte(toStrictJSON(a)), &x)
	errB := json.Unmarshal([]byte(toStrictJSON(b)), &y)
	return errA == nil && errB == nil && reflect.DeepEqual(x, y)
}

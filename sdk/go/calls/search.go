package calls

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// Operators erase what a search lists, so a search for one customer must never list another. A term therefore matches
// only a whole value or a whole word of one, and a word ends only at a space: cus_7 is no word of cus_7-b.
// The value in name=value is a word too.

// Term is a term of [wire.CallQuery.Text].
type Term struct {
	Text        string
	IsOpenStart bool // it was written with a leading "*"
	IsOpenEnd   bool // it was written with a trailing "*"
}

var quotedOrWord = regexp.MustCompile(`"[^"]+"|\S+`)

// ParseTerms splits [wire.CallQuery.Text] at spaces, except between double quotes.
func ParseTerms(text string) (terms []Term) {
	for _, written := range quotedOrWord.FindAllString(text, -1) {
		if len(written) > 2 && strings.HasPrefix(written, `"`) && strings.HasSuffix(written, `"`) {
			written = written[1 : len(written)-1]
		}
		terms = append(terms, Term{
			Text:        strings.Trim(written, "*"),
			IsOpenStart: strings.HasPrefix(written, "*"),
			IsOpenEnd:   strings.HasSuffix(written, "*"),
		})
	}
	return terms
}

// HasTerms reports whether each term matches a value of a call, or a word of one. It ignores case.
func HasTerms(call *wire.Call, terms []Term) bool {
	if len(terms) == 0 {
		return true
	}

	values := searchedValues(call)
	for i := range values {
		values[i] = strings.ToLower(values[i])
	}

	for _, term := range terms {
		term.Text = strings.ToLower(term.Text)
		if !slices.ContainsFunc(values, term.isIn) {
			return false
		}
	}
	return true
}

// isIn reports whether the term matches a value, or a word of it.
func (t Term) isIn(value string) bool {
	if !strings.Contains(value, t.Text) {
		return false
	}

	for word := range strings.FieldsSeq(value) {
		_, assigned, _ := strings.Cut(word, "=")
		if t.matches(word) || t.matches(trimPunctuation(word)) || t.matches(trimPunctuation(assigned)) {
			return true
		}
	}
	return t.matches(value)
}

func (t Term) matches(text string) bool {
	switch {
	case t.IsOpenStart && t.IsOpenEnd:
		return strings.Contains(text, t.Text)
	case t.IsOpenStart:
		return strings.HasSuffix(text, t.Text)
	case t.IsOpenEnd:
		return strings.HasPrefix(text, t.Text)
	default:
		return text == t.Text
	}
}

// trimPunctuation removes the quotes, brackets and stops that prose or a shell command puts around a word.
func trimPunctuation(word string) string {
	return strings.TrimRight(strings.TrimLeft(word, "\"'`([{<"), "\"'`)]}>.,;:!?")
}

// searchedValues returns the texts of a call that a search covers.
func searchedValues(call *wire.Call) []string {
	values := []string{
		call.Command, call.Dir, call.Tool, call.AgentID, call.Agent, call.Person, call.Host, call.Rule,
		wire.ShortID(call.Request),
	}
	return withQuoted(appendValues(appendValues(values, call.Arguments), call.Context))
}

// otherValues returns the texts of a call that only a partial match covers.
func otherValues(call *wire.Call) []string {
	return appendValues([]string{call.Conversation, call.Key, call.Description, call.Reason}, call.Output)
}

// appendValues appends the values in a text of JSON, or else the text itself.
func appendValues(values []string, encoded string) []string {
	if encoded == "" {
		return values
	}
	if value, err := parseArguments(encoded); err == nil {
		return appendScalars(values, value)
	}
	return append(values, encoded)
}

// withQuoted adds the quoted strings in values. The local log has a call's arguments only in its one-line form, and a
// string may contain JSON.
func withQuoted(values []string) []string {
	var quoted []string
	for _, value := range values {
		quoted = appendQuoted(quoted, value)
	}
	return append(values, quoted...)
}

// appendQuoted appends the strings between double quotes in a text. A regular expression is too slow for that.
func appendQuoted(texts []string, text string) []string {
	start := -1
	for at := 0; at < len(text); at++ {
		switch {
		case text[at] == '\\' && start >= 0:
			at++
		case text[at] != '"':
		case start < 0:
			start = at
		default:
			if unquoted, err := strconv.Unquote(text[start : at+1]); err == nil {
				texts = append(texts, unquoted)
			}
			start = -1
		}
	}
	return texts
}

// appendScalars appends the names, strings and numbers in a JSON value.
func appendScalars(texts []string, value pci.Value) []string {
	switch value.Kind() {
	case pci.ObjectKind:
		for _, field := range value.Fields() {
			texts = appendScalars(append(texts, field.Name), field.Value)
		}
	case pci.ArrayKind:
		for _, element := range value.Elems() {
			texts = appendScalars(texts, element)
		}
	default:
		texts = append(texts, scalarText(value))
	}
	return texts
}

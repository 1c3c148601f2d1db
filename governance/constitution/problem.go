package constitution

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Problem is one fault of a document. The message says how to correct it.
type Problem struct {
	Line    int    `json:"line"` // from 1; 0 if the document is JSON and has no positions
	Column  int    `json:"column"`
	Path    string `json:"path"` // the field, such as rules[3].deny.does; empty for the whole document
	Message string `json:"message"`
}

func (p Problem) String() string {
	var b strings.Builder
	if p.Line > 0 {
		fmt.Fprintf(&b, "line %d, column %d: ", p.Line, p.Column)
	}
	if p.Path != "" {
		b.WriteString(p.Path + ": ")
	}
	b.WriteString(p.Message)
	return b.String()
}

// Problems lists the faults of a document, from top to bottom. It is the error of [Parse] and [ParseCanonical].
type Problems []Problem

func (ps Problems) Error() string {
	lines := make([]string, 0, len(ps))
	for _, p := range ps {
		lines = append(lines, p.String())
	}
	return "constitution: " + strings.Join(lines, "\nconstitution: ")
}

// orNil sorts the problems and returns them as an error, or nil if there are none.
func (ps Problems) orNil() error {
	if len(ps) == 0 {
		return nil
	}
	slices.SortStableFunc(ps, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})
	return ps
}

type position struct{ line, column int }

// Source is a document as somebody wrote it. It gives a place to problems that another package finds in its rules.
type Source struct{ rules []*node }

// ReadSource reads a valid constitution or layer. For any other text, the result has no rules.
func ReadSource(data []byte) Source {
	if root, problems := parseTree(data); len(problems) == 0 {
		if rules := (&mapping{n: root}).get("rules"); rules != nil {
			return Source{rules: rules.values}
		}
	}
	return Source{}
}

// Rules returns the number of rules in the text. The parsed document has them first, and then those that it extends.
func (s Source) Rules() int { return len(s.rules) }

// Problem returns a problem at a field of the rule with an index below [Source.Rules].
func (s Source) Problem(rule int, field, message string) Problem {
	m := &mapping{n: s.rules[rule], path: fmt.Sprintf("rules[%d]", rule)}
	at := cmp.Or(m.get(field), m.n).at
	return Problem{Line: at.line, Column: at.column, Path: m.field(field), Message: message}
}

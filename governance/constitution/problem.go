package constitution

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Problem is a single validation error in a constitution or layer. Its message explains how to fix the error.
type Problem struct {
	Line    int    `json:"line"` // 1-based; 0 for JSON input without positions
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

// Problems is a list of validation errors in source order. It is the error type returned by [Parse] and
// [ParseCanonical].
type Problems []Problem

func (ps Problems) Error() string {
	lines := make([]string, 0, len(ps))
	for _, p := range ps {
		lines = append(lines, p.String())
	}
	return "constitution: " + strings.Join(lines, "\nconstitution: ")
}

// sortedErr sorts ps in place by source position, and returns it as an error. It returns nil if ps is empty.
func (ps Problems) sortedErr() error {
	if len(ps) == 0 {
		return nil
	}
	slices.SortStableFunc(ps, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})
	return ps
}

// problemsMax limits the problems that are reported for a file.
const problemsMax = 20

// firstErr is [Problems.sortedErr] with at most [problemsMax] problems. It is for files that people write. The errors
// about canonical forms enter replicated state, so they must not change.
func (ps Problems) firstErr() error {
	err := ps.sortedErr()
	if len(ps) <= problemsMax {
		return err
	}

	ps[problemsMax-1].Message += " (further problems are not shown)"
	return ps[:problemsMax]
}

type position struct{ line, column int }

// Source is the original text of a constitution or layer. It maps problems that other packages find in the rules to
// source positions.
type Source struct{ rules []*node }

// ReadSource reads a constitution or a layer of additional rules, and keeps only the rules' source positions, for
// [Source.Problem]. If data is invalid, the result has no rules.
func ReadSource(data []byte) Source {
	if root, problems := parseYAMLOrJSON(data); len(problems) == 0 {
		if rules := (&mapping{n: root}).get("rules"); rules != nil {
			return Source{rules: rules.values}
		}
	}
	return Source{}
}

// Rules returns the number of rules in the source. In the parsed constitution, they precede any inherited rules.
func (s Source) Rules() int { return len(s.rules) }

// Problem returns a problem positioned at the given field of a rule. The rule index must be less than [Source.Rules].
func (s Source) Problem(rule int, field, message string) Problem {
	m := &mapping{n: s.rules[rule], path: fmt.Sprintf("rules[%d]", rule)}
	at := cmp.Or(m.get(field), m.n).pos
	return Problem{Line: at.line, Column: at.column, Path: m.fieldPath(field), Message: message}
}

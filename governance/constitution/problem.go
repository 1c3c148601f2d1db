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

// Source is the original text of a constitution or layer. It maps problems that other packages find to source
// positions. The zero value has no positions.
type Source struct {
	root  *node
	rules []*node
}

// ReadSource reads the source positions of a constitution or a layer of additional rules. If data is invalid, the
// result has no rules.
func ReadSource(data []byte) (source Source) {
	if root, problems := parseYAMLOrJSON(data); len(problems) == 0 {
		source.root = root
		if rules := (&mapping{n: root}).get("rules"); rules != nil {
			source.rules = rules.values
		}
	}
	return source
}

// Rules returns the number of rules in the source. In the parsed constitution, they precede any inherited rules.
func (s Source) Rules() int { return len(s.rules) }

// Problem returns a problem positioned at the given field of a rule.
func (s Source) Problem(rule int, field, message string) Problem {
	var start *node
	if rule < len(s.rules) {
		start = s.rules[rule]
	}

	at := findPosition(start, field)
	return Problem{Line: at.line, Column: at.column, Path: fmt.Sprintf("rules[%d].%s", rule, field), Message: message}
}

// ProblemAt returns a problem positioned at a nested field of the document, such as "tools", "refund".
func (s Source) ProblemAt(message string, fields ...string) Problem {
	at := findPosition(s.root, fields...)
	return Problem{Line: at.line, Column: at.column, Path: strings.Join(fields, "."), Message: message}
}

// findPosition returns the position of a nested field, or of the innermost one that exists. n may be nil.
func findPosition(n *node, fields ...string) position {
	if n == nil {
		return position{}
	}
	for _, field := range fields {
		n = cmp.Or((&mapping{n: n}).get(field), n)
	}
	return n.pos
}

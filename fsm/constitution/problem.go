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

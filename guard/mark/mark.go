// Package mark implements taint tracking for partially known strings.
//
// Because the guard does not run commands, it often knows only part of a string, such as "/srv/" followed by a
// variable. A mark stands in for the unknown part and identifies its source: a secret, a download, or the output of an
// unknown program. Marks propagate through variables, pipes and files, and the guard reports an effect when marked text
// reaches a sink that displays, sends or executes it. Marks are encoded as private-use characters, which [Clean] strips
// from external input.
package mark

import (
	"iter"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/bizra/bizra/governance/effect"
)

// Kind is the kind of an unknown part.
type Kind rune

// The kinds of marks, with their detail in brackets.
const (
	Unset    Kind = 0xE000 + iota // a variable that the call does not set; it may be empty (its name)
	Unknown                       // text that may be empty
	Some                          // text that is certainly not empty
	Secrets                       // text that contains secrets ([Source])
	Token                         // a single secret, such as one in a request header ([Source])
	Download                      // what a server sent (its address)
	Decoded                       // the output of a decoder that could not be followed
	Cut                           // the rest of a text that exceeded a limit
	end
)

// Mark is an unknown part of a text.
type Mark struct {
	Kind   Kind
	Detail string
}

// String returns the mark as text, to be inserted into another text.
func (m Mark) String() string { return string(m.Kind) + m.Detail + string(end) }

// New returns a mark as text.
func New(kind Kind, detail string) string { return Mark{kind, Clean(detail)}.String() }

// Source returns the detail of a secret's mark: where the secret is, and its name.
func Source(where effect.Place, name string) string { return string(where) + " " + name }

// Environment returns the mark for the output of a program that prints all variables.
func Environment() string { return New(Secrets, Source(effect.UnknownPlace, "all variables")) }

// SplitSource undoes [Source].
func SplitSource(detail string) (where effect.Place, name string) {
	word, name, _ := strings.Cut(detail, " ")
	return effect.Place(word), name
}

// Parts yields the parts of a text: known text with a nil mark, or "" with a mark.
func Parts(text string) iter.Seq2[string, *Mark] {
	return func(yield func(string, *Mark) bool) {
		for text != "" {
			at := indexOfMark(text)
			if at > 0 && !yield(text[:at], nil) {
				return
			}

			text = text[at:]
			if text == "" {
				return
			}

			kind, size := utf8.DecodeRuneInString(text)
			detail, rest, _ := strings.Cut(text[size:], string(end))
			if !yield("", &Mark{Kind(kind), detail}) {
				return
			}
			text = rest
		}
	}
}

// indexOfMark returns the index of the first mark, or the length of the text.
func indexOfMark(text string) int {
	for at := 0; ; at++ {
		i := strings.IndexByte(text[at:], 0xEE) // the first byte of U+E000
		if i < 0 {
			return len(text)
		}
		at += i
		if r, _ := utf8.DecodeRuneInString(text[at:]); r >= rune(Unset) && r < rune(end) {
			return at
		}
	}
}

// First returns the first mark of one of the kinds, or of any kind if none is given.
func First(text string, kinds ...Kind) (Mark, bool) {
	for _, m := range Parts(text) {
		if m != nil && (len(kinds) == 0 || slices.Contains(kinds, m.Kind)) {
			return *m, true
		}
	}
	return Mark{}, false
}

// Has reports whether the text has a mark of one of the kinds, or any mark if none is given.
func Has(text string, kinds ...Kind) bool {
	_, ok := First(text, kinds...)
	return ok
}

// Only reports whether the text consists of a single mark, and returns it.
func Only(text string) (Mark, bool) {
	m, ok := First(text)
	return m, ok && m.String() == strings.TrimSpace(text)
}

// Replace replaces each mark with f's result.
func Replace(text string, f func(Mark) string) string {
	if indexOfMark(text) == len(text) {
		return text
	}

	var b strings.Builder
	for known, m := range Parts(text) {
		if m == nil {
			b.WriteString(known)
		} else {
			b.WriteString(f(*m))
		}
	}

	return b.String()
}

// Known returns the text without its marks.
func Known(text string) string { return Replace(text, func(Mark) string { return "" }) }

// Readable returns the text for display. It shows the names of variables and hides secrets.
func Readable(text string) string {
	return Replace(text, func(m Mark) string {
		switch m.Kind {
		case Unset:
			return "$" + m.Detail
		case Secrets, Token:
			return "(secret)"
		default:
			return "…"
		}
	})
}

// Clean replaces the characters that marks consist of.
func Clean(text string) string {
	if strings.IndexByte(text, 0xEE) < 0 {
		return text
	}
	return strings.Map(func(r rune) rune {
		if r >= rune(Unset) && r <= rune(end) {
			return utf8.RuneError
		}
		return r
	}, text)
}

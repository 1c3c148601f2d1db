// Package terminal sanitizes and formats terminal output, and reads user input.
//
// Much of the CLI's output is controlled by agents or remote nodes. [NewWriter] blocks escape sequences, and [Escape]
// prevents text from spoofing lines or columns. Tables and prose are fitted to the terminal width, while piped output
// keeps full lines. The package is independent of commands and flags.
package terminal

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Escape makes text safe to print on one line of a terminal. It escapes characters that a terminal does not show,
// or that change how it shows others. A free text of an agent must pass through it, so that it cannot imitate a line or
// a column.
func Escape(text string) string {
	var b strings.Builder
	for _, r := range text {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
			continue
		}
		b.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
	}
	return b.String()
}

// harmless has the unprintable characters that a screen lets pass: line breaks, tabs, and those of ordinary text in
// other scripts, which are the joiners and the ideographic space.
const harmless = "\n\t\u200c\u200d\u3000"

// NewJSONEncoder returns an encoder for output that a user may read in a terminal. It does not escape <, > and &,
// because commands often have them.
func NewJSONEncoder(w io.Writer) *json.Encoder {
	enc := json.NewEncoder(NewWriter(w))
	enc.SetEscapeHTML(false)
	return enc
}

// screen is the writer of [NewWriter]. It escapes characters as JSON does, so JSON keeps its meaning.
type screen struct {
	to   io.Writer
	mu   sync.Mutex
	rest []byte // beginning of a character that the next write completes
}

// NewWriter returns a writer for standard output or standard error. It escapes the same characters as [Escape], except
// tabs and line breaks, so no command can print an escape sequence. It is safe for concurrent use.
func NewWriter(w io.Writer) io.Writer { return &screen{to: w} }

func (s *screen) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	text := slices.Concat(s.rest, p)
	safe := make([]byte, 0, len(text))
	for utf8.FullRune(text) {
		r, size := utf8.DecodeRune(text)
		text = text[size:]
		if unicode.IsPrint(r) || strings.ContainsRune(harmless, r) {
			safe = utf8.AppendRune(safe, r)
			continue
		}
		for _, unit := range utf16.Encode([]rune{r}) {
			safe = fmt.Appendf(safe, `\u%04x`, unit)
		}
	}

	s.rest = text
	if _, err := s.to.Write(safe); err != nil {
		return 0, err
	}
	return len(p), nil
}

// File returns the file that w writes to, if there is one.
func File(w io.Writer) (*os.File, bool) {
	if s, ok := w.(*screen); ok {
		w = s.to
	}
	f, ok := w.(*os.File)
	return f, ok
}

const wideFrom = 0x1100 // from this character on, many take two columns

// Wrap splits visible text into lines that fit the terminal, after a space where it can. If the terminal wrapped
// them, the rest would begin in the first column. A line can end with one space more than fits.
func Wrap(text string, width int) []string {
	var lines []string
	start := 0 // offset of the current line
	space := 0 // offset after the last space
	used := 0  // columns of the current line
	for i, r := range text {
		fits := width
		if r == ' ' {
			fits++
		}
		if used+runeWidth(r) > fits && i > start {
			end := i
			if space > start {
				end = space
			}
			lines = append(lines, text[start:end])

			// The beginning of the current word moves to the new line.
			used = 0
			for _, moved := range text[end:i] {
				used += runeWidth(moved)
			}
			start = end
		}

		used += runeWidth(r)
		if r == ' ' {
			space = i + 1
		}
	}

	return append(lines, text[start:])
}

func runeWidth(r rune) int {
	if r >= wideFrom {
		return 2
	}
	return 1
}

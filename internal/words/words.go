// Package words translates the terms in the record into plain English. The pages and `bizra log` use the same words.
//
// It does not escape text for HTML or a terminal. The caller must do that.
package words

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/sdk/wire"
)

// Decision returns the words for one of [wire.CallDecisions].
func Decision(d string) string {
	switch d {
	case wire.CallObserved:
		return "would stop"
	case wire.CallUnjudged:
		return "not judged"
	}
	return d
}

// DecisionOf returns the words for the decision about a call.
func DecisionOf(c *wire.Call) string {
	if c.Decision == wire.CallAsked && c.Approver != "" {
		return "asked, approved"
	}
	if c.Decision == wire.CallAllowed && slices.Contains(c.Effects, effect.UnknownTool()) {
		return "not judged"
	}
	return Decision(c.Decision)
}

// Effect describes an effect without its labels: "deletes all data".
func Effect(e effect.Effect) string {
	e.Labels = ""
	return Does(e)
}

// Does describes an effect with its labels: "deletes all data in production".
func Does(e effect.Effect) string {
	verb, rest, _ := strings.Cut(e.String(), " ")
	return verb + "s " + rest
}

// Would describes an effect that did not happen: "Would delete all data in production for good".
func Would(e effect.Effect) string { return "Would " + To(e) }

// To describes an effect for use after words such as "wanted to".
func To(e effect.Effect) string {
	text := e.String()
	if e.Lost && e.Does == "delete" {
		text += " for good"
	}
	return text
}

// Count returns a number with its noun, such as "1 entry" and "12 entries".
func Count[N int | int64](n N, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprint(n, " ", many)
}

// Number spells out numbers up to twelve, for the beginning of a sentence.
func Number(n int64) string {
	small := [...]string{"No", "One", "Two", "Three", "Four", "Five", "Six", "Seven", "Eight", "Nine", "Ten", "Eleven", "Twelve"}
	if n >= 0 && n < int64(len(small)) {
		return small[n]
	}
	return fmt.Sprint(n)
}

// List returns "a, b and c".
func List(items []string) string {
	if last := len(items) - 1; last > 0 {
		return strings.Join(items[:last], ", ") + " and " + items[last]
	}
	return strings.Join(items, "")
}

// Capital makes the first letter of a text a capital.
func Capital(text string) string {
	_, size := utf8.DecodeRuneInString(text)
	return strings.ToUpper(text[:size]) + text[size:]
}

// Clip shortens a text that has more than limit bytes, and marks the cut.
func Clip(text string, limit int) string {
	if len(text) > limit {
		return strings.ToValidUTF8(text[:limit], "") + "…"
	}
	return text
}

// Quoted returns a text in single quotes for a POSIX shell.
func Quoted(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }

var plainWord = regexp.MustCompile(`^[\w./:=@%+,-]+$`)

// Shell returns a text as one word of a command that users copy. It adds quotes only if a shell needs them.
func Shell(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return Quoted(text)
}

// Tilde replaces the user's home in a path by ~.
func Tilde(path string) string {
	home, err := os.UserHomeDir()
	if err != nil || home == "/" {
		return path
	}
	if rest, inside := strings.CutPrefix(path, home); inside && (rest == "" || rest[0] == '/') {
		return "~" + rest
	}
	return path
}

// Path returns a path as one word of a command that users copy.
func Path(path string) string {
	if rest, inHome := strings.CutPrefix(Tilde(path), "~/"); inHome && filepath.IsAbs(path) {
		return "~/" + Shell(rest)
	}
	return Shell(path)
}

// Package format renders counts, sizes, times, paths and shell words in human-readable form. It also parses
// user-entered times and detects typos.
//
// It does not escape text for HTML or a terminal. The caller must do that.
package format

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/dustin/go-humanize"
)

// Count returns a number with its noun, such as "1 entry" and "12 entries".
func Count[N int | int64](n N, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprint(n, " ", many)
}

// Number spells out numbers up to twelve, for the beginning of a sentence.
func Number(n int64) string {
	small := [...]string{
		"No", "One", "Two", "Three", "Four", "Five", "Six", "Seven", "Eight", "Nine", "Ten", "Eleven", "Twelve",
	}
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

// Capitalize makes the first letter of a text a capital.
func Capitalize(text string) string {
	_, size := utf8.DecodeRuneInString(text)
	return strings.ToUpper(text[:size]) + text[size:]
}

// Truncate shortens a text that has more than limit bytes, and marks the cut.
func Truncate(text string, limit int) string {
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

// Command returns a command that is to be printed without backquotes, usually on a line of its own. The CLI never wraps
// it, because its spaces are no-break spaces until the text has been fitted to the terminal. So use it only in a text
// that the CLI fits. Within a sentence, put a command in backquotes instead.
func Command(line string) string { return strings.ReplaceAll(line, " ", "\u00a0") }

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

// Bytes formats a size: "18 GB". A negative size counts as 0.
func Bytes(n int64) string {
	if n < 0 {
		return "0 B"
	}
	return humanize.Bytes(uint64(n))
}

package main

import (
	"io"
	"os"
	"strings"
	"unicode/utf8"

	"golang.org/x/term"
)

const columnGap = "  "

// table prints rows in columns that fit the width of a terminal. If the table is too wide, it cuts the widest column.
// The main column may be twice as wide as the columns before it.
type table struct {
	main   int // index of the main column
	widths []int
	whole  bool // do not cut cells
	rows   [][]string
}

const (
	mainWeight = 2
	paddedMax  = 60 // longest padding in a table that is not cut, so that one long command does not push the next column out of sight
)

func (t *table) add(cells ...string) {
	row := make([]string, len(cells))
	for i, cell := range cells {
		row[i] = visible(cell)
	}
	t.rows = append(t.rows, row)
}

// fit sets the widths of the columns for the rows so far. With a width of 0, it cuts nothing.
func (t *table) fit(width int) {
	t.widths = make([]int, len(t.rows[0]))
	total := len(columnGap) * (len(t.widths) - 1)
	for i := range t.widths {
		for _, row := range t.rows {
			t.widths[i] = max(t.widths[i], utf8.RuneCountInString(row[i]))
		}
		if t.whole = width == 0; t.whole {
			t.widths[i] = min(t.widths[i], paddedMax)
		}
		total += t.widths[i]
	}
	for ; width > 0 && total > width; total-- {
		widest, most := 0, 0
		for i, w := range t.widths {
			if i != t.main {
				w *= mainWeight
			}
			if w >= most {
				widest, most = i, w
			}
		}
		if t.widths[widest] <= 1 {
			return
		}
		t.widths[widest]--
	}
}

// text returns the rows and clears the table.
func (t *table) text() string {
	var b strings.Builder
	for _, row := range t.rows {
		line := ""
		for i, cell := range row {
			if i > 0 {
				line += columnGap
			}
			if !t.whole {
				cell = cut(cell, t.widths[i])
			}
			line += cell + strings.Repeat(" ", max(t.widths[i]-utf8.RuneCountInString(cell), 0))
		}
		b.WriteString(strings.TrimRight(line, " ") + "\n")
	}
	t.rows = nil
	return b.String()
}

func cut(s string, width int) string {
	if utf8.RuneCountInString(s) <= width {
		return s
	}
	return string([]rune(s)[:max(width-1, 0)]) + "…"
}

// cutFront shortens a path by removing its beginning, because the end says more.
func cutFront(path string, width int) string {
	if runes := []rune(path); len(runes) > width {
		rest := string(runes[len(runes)-width+1:])
		if _, whole, found := strings.Cut(rest, "/"); found && whole != "" {
			rest = "/" + whole
		}
		return "…" + rest
	}
	return path
}

// terminalWidth returns the width of a terminal, or 0 if w is none.
func terminalWidth(w io.Writer) int {
	f, ok := w.(*os.File)
	if !ok {
		return 0
	}
	width, _, err := term.GetSize(int(f.Fd()))
	if err != nil {
		return 0
	}
	return width
}

// tilde replaces the user's home in a path by ~.
func tilde(path string) string {
	home, err := os.UserHomeDir()
	if err != nil || home == "/" {
		return path
	}
	if rest, inside := strings.CutPrefix(path, home); inside && (rest == "" || rest[0] == '/') {
		return "~" + rest
	}
	return path
}

package main

import (
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/term"
)

const columnGap = "  "

// table prints rows in columns that fit the width of a terminal. The first row has the names of the columns. If the
// table is too wide, it leaves out columns. It cuts only the main column, because half an effect or half a rule says
// nothing.
type table struct {
	main     int      // index of the main column
	optional []string // columns that may be left out, the most important first
	shared   []string // optional columns that are left out first if all rows agree
	grows    bool     // more rows follow after fit, so nothing is known about all rows
	rows     [][]string

	// The results of fit.
	widths  []int    // 0 for a column that is left out
	whole   bool     // do not cut cells
	same    []string // name and value of the columns that are left out because all rows agree
	omitted []string // names of the other columns that are left out
}

const (
	mainWidthMin = 20 // an optional column must leave this much to the main one
	// paddedMax is the longest padding in a table that is not cut, so that one long command does not
	// push the next column out of sight.
	paddedMax = 60
)

func (t *table) add(cells ...string) {
	row := make([]string, len(cells))
	for i, cell := range cells {
		row[i] = visible(cell)
	}
	t.rows = append(t.rows, row)
}

// fit chooses the columns and their widths for the rows so far. With a width of 0, it keeps everything.
func (t *table) fit(width int) {
	names := t.rows[0]
	t.widths = widthsOf(t.rows)
	t.whole = width == 0
	if t.whole {
		for i, w := range t.widths {
			t.widths[i] = min(w, paddedMax)
		}
		return
	}

	if lineWidth(t.widths) <= width {
		return
	}

	// Begin with the narrowest table, and add the optional columns that fit, the most important first.
	wanted := slices.Clone(t.widths)
	t.widths[t.main] = min(wanted[t.main], mainWidthMin)
	for _, name := range t.optional {
		t.widths[slices.Index(names, name)] = 0
	}

	for _, name := range t.optional {
		i := slices.Index(names, name)
		value := t.rows[len(t.rows)-1][i]
		switch {
		case t.allRowsHave(i, ""):
		// An empty column says nothing.
		case slices.Contains(t.shared, name) && t.allRowsHave(i, value):
			t.same = append(t.same, strings.ToLower(name)+" "+value)
		case lineWidth(t.widths)+len(columnGap)+wanted[i] <= width:
			t.widths[i] = wanted[i]
		default:
			t.omitted = append(t.omitted, name)
		}
	}

	// The main column gets the rest, but is never narrower than its name.
	room := t.widths[t.main] + width - lineWidth(t.widths)
	t.widths[t.main] = max(min(wanted[t.main], room), len(names[t.main]))
}

// allRowsHave reports whether a column has this value in every row. That is never known of a table that grows.
func (t *table) allRowsHave(column int, value string) bool {
	differs := func(row []string) bool { return row[column] != value }
	return !t.grows && !slices.ContainsFunc(t.rows[1:], differs)
}

// widthsOf returns the length of the longest cell in each column.
func widthsOf(rows [][]string) []int {
	widths := make([]int, len(rows[0]))
	for _, row := range rows {
		for i, cell := range row {
			widths[i] = max(widths[i], utf8.RuneCountInString(cell))
		}
	}
	return widths
}

// lineWidth returns the width of a line with these columns.
func lineWidth(widths []int) int {
	total := -len(columnGap)
	for _, w := range widths {
		if w > 0 {
			total += w + len(columnGap)
		}
	}
	return total
}

// text returns the rows and clears the table.
func (t *table) text() string {
	var b strings.Builder
	for _, row := range t.rows {
		line := ""
		for i, cell := range row {
			if t.widths[i] == 0 {
				continue
			}
			if !t.whole && i == t.main {
				cell = cut(cell, t.widths[i])
			}
			line += cell + strings.Repeat(" ", max(t.widths[i]-utf8.RuneCountInString(cell), 0)) + columnGap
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
	f, ok := fileOf(w)
	if !ok {
		return 0
	}
	width, _, err := term.GetSize(int(f.Fd()))
	if err != nil {
		return 0
	}
	return width
}

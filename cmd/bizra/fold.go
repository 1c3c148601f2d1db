package main

import (
	"io"
	"regexp"
	"slices"
	"strings"
	"text/tabwriter"
	"unicode/utf8"
)

// Output for people fits the terminal and loses nothing. Pipes get every line whole.

// laidOut aligns the columns of a text, which tabs separate, and fits it to a terminal. With a width of 0, it only
// aligns.
func laidOut(text string, width int) string {
	var out strings.Builder
	for width > 0 {
		at := tableLines.FindStringIndex(text)
		if at == nil {
			break
		}
		out.WriteString(folded(aligned(text[:at[0]]), width) + stacked(text[at[0]:at[1]], width))
		text = text[at[1]:]
	}
	return out.String() + folded(aligned(text), width)
}

// tableLines matches the names of columns, and the rows below them.
var tableLines = regexp.MustCompile(`(?m)^[A-Z ]+(\t[A-Z ]+){2,}\n(.*\t.*\n)+`)

func aligned(text string) string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, len(columnGap), ' ', 0)
	_, _ = io.WriteString(w, text) // a builder never fails
	w.Flush()
	return b.String()
}

// stacked aligns a table. While it is too wide, its widest column moves to a line of its own below each row. So keys,
// digests and addresses stay whole, and can be copied.
func stacked(text string, width int) string {
	var rows [][]string
	for line := range strings.Lines(text) {
		rows = append(rows, strings.Split(strings.TrimSuffix(line, "\n"), "\t"))
		if len(rows[len(rows)-1]) != len(rows[0]) {
			return aligned(text)
		}
	}

	t := table{widths: widthsOf(rows), whole: true}
	for lineWidth(t.widths) > width && slices.Max(t.widths[1:]) > 0 {
		t.widths[1+slices.Index(t.widths[1:], slices.Max(t.widths[1:]))] = 0
	}

	var out strings.Builder
	for n, row := range rows {
		t.rows = [][]string{row}
		out.WriteString(t.text())
		for i, cell := range row {
			if n > 0 && t.widths[i] == 0 && cell != "-" && cell != "" {
				out.WriteString(folded(columnGap+strings.ToLower(rows[0][i])+columnGap+cell+"\n", width))
			}
		}
	}

	return out.String()
}

var (
	lineLabel = regexp.MustCompile(`^(  ?\S.{0,18}?  +|\S.{0,18}?  +| *)`)
	lineWord  = regexp.MustCompile("(`[^`]*`|\\S)+ *") // a command in backquotes is one word
	// lineToCopy matches a command with options or arguments, a line for a crontab, and JSON.
	lineToCopy = regexp.MustCompile(`(^|  |: )(\w+=\S* )*(bizra[a-z -]* [^\x60]*--|export |curl |echo )|^[@{]`)
)

// folded breaks the lines that are wider than the terminal between words, and indents the rest beside the line's label.
// It leaves the lines that people copy as they are.
func folded(text string, width int) string {
	if width == 0 {
		return text
	}

	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if utf8.RuneCountInString(line) <= width || lineToCopy.MatchString(line) {
			continue
		}

		label := lineLabel.FindString(line)
		indent := strings.Repeat(" ", utf8.RuneCountInString(label))
		var done []string
		next := label
		for n, word := range lineWord.FindAllString(line[len(label):], -1) {
			if n > 0 && utf8.RuneCountInString(next+strings.TrimRight(word, " ")) > width {
				done = append(done, strings.TrimRight(next, " "))
				next = indent
			}
			next += word
		}

		lines[i] = strings.Join(append(done, strings.TrimRight(next, " ")), "\n")
	}

	return strings.Join(lines, "\n")
}

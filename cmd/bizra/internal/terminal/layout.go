package terminal

import (
	"cmp"
	"io"
	"regexp"
	"slices"
	"strings"
	"text/tabwriter"
	"unicode/utf8"
)

// Layout aligns the columns of a text, which tabs separate, and fits it to a terminal. With a width of 0, it only
// aligns.
func Layout(text string, width int) string {
	var out strings.Builder
	for width > 0 {
		at := tableLines.FindStringIndex(text)
		if at == nil {
			break
		}

		prose := text[:at[0]]
		rows := text[at[0]:at[1]]
		out.WriteString(Fold(alignColumns(prose), width))
		out.WriteString(stackWideColumns(rows, width))
		text = text[at[1]:]
	}
	return out.String() + Fold(alignColumns(text), width)
}

// tableLines matches the names of columns, and the rows below them.
var tableLines = regexp.MustCompile(`(?m)^[A-Z ]+(\t[A-Z ]+){2,}\n(.*\t.*\n)+`)

func alignColumns(text string) string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, len(ColumnGap), ' ', 0)
	_, _ = io.WriteString(w, text) // a builder never fails
	w.Flush()
	return b.String()
}

// stackWideColumns aligns a table. While it is too wide, its widest column moves to a line of its own below each row.
// So keys, digests and addresses stay whole, and can be copied.
func stackWideColumns(text string, width int) string {
	var rows [][]string
	for line := range strings.Lines(text) {
		row := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		rows = append(rows, row)
		if len(row) != len(rows[0]) {
			return alignColumns(text)
		}
	}

	t := Table{widths: widthsOf(rows), whole: true}
	// The first column always stays. A width of 0 marks a column that has moved.
	movable := t.widths[1:]
	for lineWidth(t.widths) > width && slices.Max(movable) > 0 {
		widest := slices.Index(movable, slices.Max(movable))
		movable[widest] = 0
	}

	var out strings.Builder
	for n, row := range rows {
		t.rows = [][]string{row}
		out.WriteString(t.Text())
		for i, cell := range row {
			moved := n > 0 && t.widths[i] == 0
			if moved && cell != "-" && cell != "" {
				out.WriteString(Fold(ColumnGap+strings.ToLower(rows[0][i])+ColumnGap+cell+"\n", width))
			}
		}
	}

	return out.String()
}

var (
	lineLabel = regexp.MustCompile("^(  ?[^\\s`][^`]{0,18}?  +|[^\\s`][^`]{0,18}?  +| *)")
	// proseWord matches a word. A quoted command is one word: messages use backquotes, and the help double quotes.
	proseWord = regexp.MustCompile("(`[^`]*`|\"bizra [^\"]*\"|\\S)+ *")
)

// noBreakSpace joins the words of a command without quotes. [Escape] keeps it out of an agent's text.
const noBreakSpace = "\u00a0"

// Fold breaks the lines that are wider than the terminal between words, and indents the rest beside the line's label.
// It never breaks a quoted command, or at a no-break space, which it prints as a plain one. A width of 0 is unlimited.
func Fold(text string, width int) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if width == 0 || utf8.RuneCountInString(line) <= width {
			continue
		}

		label := lineLabel.FindString(line)
		indent := utf8.RuneCountInString(label)
		lines[i] = label + strings.Join(WrapProse(line[len(label):], width-indent), "\n"+strings.Repeat(" ", indent))
	}

	return strings.ReplaceAll(strings.Join(lines, "\n"), noBreakSpace, " ")
}

// WrapProse splits a text into lines between words. A word or a quoted command that is too wide stays whole, so that it
// can be copied. For an agent's text, which must stay in its column, use [Wrap].
func WrapProse(text string, width int) []string {
	var lines []string
	line := ""
	for _, word := range proseWord.FindAllString(text, -1) {
		if line != "" && utf8.RuneCountInString(line+strings.TrimRight(word, " ")) > width {
			lines = append(lines, strings.TrimRight(line, " "))
			line = ""
		}
		line += word
	}

	return append(lines, strings.TrimRight(line, " "))
}

// LineFunc prints a line of a status, with its label in the first column.
type LineFunc func(label, format string, args ...any)

const (
	// TextWidthMin is the least number of columns into which a text is wrapped.
	TextWidthMin = 20

	widthUnknown = 100 // columns, if the output is not a terminal
)

// TextWidth returns how many columns of w remain for a text beside a margin. It is at least [TextWidthMin].
func TextWidth(w io.Writer, margin int) int {
	return max(cmp.Or(Width(w), widthUnknown)-margin, TextWidthMin)
}

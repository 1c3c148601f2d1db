package terminal

import (
	"regexp"
	"strings"
)

var (
	listItem = regexp.MustCompile(`^ *- `)
	flagLine = regexp.MustCompile(`^ +-.*?   +`)
)

// WrapHelp wraps paragraphs, list items and descriptions of flags. It leaves examples and other indented lines as they
// are.
func WrapHelp(text string, width int) string {
	var out strings.Builder
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	for i := 0; i < len(lines); i++ {
		line := lines[i]
		indent := ""
		switch {
		case flagLine.MatchString(line):
			indent = strings.Repeat(" ", len(flagLine.FindString(line)))
		case listItem.MatchString(line):
			indent = strings.Repeat(" ", len(listItem.FindString(line)))
		case strings.HasPrefix(line, " "):
			out.WriteString(line + "\n")
			continue
		}

		// Join the lines of the paragraph, so that it can be wrapped anew.
		for i+1 < len(lines) && line != "" && isContinued(lines[i+1], indent) {
			i++
			line += " " + strings.TrimSpace(lines[i])
		}

		// The first line begins with the flag or the dash, and the others with as many spaces.
		prefix := line[:min(len(indent), len(line))]
		for n, part := range WrapProse(line[len(prefix):], max(width-len(indent), TextWidthMin)) {
			if n > 0 {
				prefix = indent
			}
			out.WriteString(strings.TrimRight(prefix+part, " ") + "\n")
		}
	}

	return out.String()
}

// isContinued reports whether the next line belongs to the same paragraph, whose later lines have this indentation.
func isContinued(next, indent string) bool {
	rest, ok := strings.CutPrefix(next, indent)
	return ok && rest != "" && rest[0] != ' ' && !listItem.MatchString(next)
}

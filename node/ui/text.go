package ui

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

type piece struct {
	Text  string
	Whole bool // must not be wrapped at its hyphens
	Mark  bool // matched by a rule
	Code  bool // a command or a path in a sentence
}

var (
	hyphened     = regexp.MustCompile(`\S*-\S*`)
	documentPath = regexp.MustCompile(`\bdocs/(agents|cluster|reference|spec)/[a-z-]+\.md(#[a-z-]+)?`)
	blankLines   = regexp.MustCompile(`\n([\t ]*\n){3,}`)
)

// splitProse splits a sentence at its backticks. The text between them is code, and so is the path of a document.
func splitProse(text string) (pieces []piece) {
	for i, part := range strings.Split(text, "`") {
		if i%2 == 1 {
			pieces = append(pieces, piece{Text: part, Code: true})
			continue
		}

		at := 0
		for _, found := range documentPath.FindAllStringIndex(part, -1) {
			name := part[found[0]:found[1]]
			pieces = append(pieces, piece{Text: part[at:found[0]]}, piece{Text: name, Code: true})
			at = found[1]
		}
		pieces = append(pieces, piece{Text: part[at:]})
	}
	return pieces
}

// splitCommand splits a command for display and marks part in it. It replaces many empty lines with a note, because
// they could hide the rest.
func splitCommand(command, part string) (pieces []piece) {
	if before, after, found := strings.Cut(command, part); found && part != "" {
		return append(append(splitCommand(before, ""), piece{Text: part, Mark: true}), splitCommand(after, "")...)
	}

	command = blankLines.ReplaceAllStringFunc(command, func(blank string) string {
		return fmt.Sprintf("\n(%d empty lines)\n", strings.Count(blank, "\n")-1)
	})
	at := 0
	for _, word := range hyphened.FindAllStringIndex(command, -1) {
		pieces = append(pieces, piece{Text: command[at:word[0]]}, piece{Text: command[word[0]:word[1]], Whole: true})
		at = word[1]
	}
	return append(pieces, piece{Text: command[at:]})
}

const (
	controlPictures = 0x2400 // offset from a control character to its symbol
	pictureOfDelete = '␡'
	deleteCharacter = 0x7f
)

// revealHiddenCharacters replaces characters that a browser would not show, or that change the order of other
// characters, with symbols. It examines the whole page, so that no text is missed. The templates contain no such
// characters.
func revealHiddenCharacters(page []byte) []byte {
	shown := make([]byte, 0, len(page))
	for len(page) > 0 {
		r, size := utf8.DecodeRune(page)
		switch {
		case unicode.IsPrint(r) || r == '\n' || r == '\t':
			shown = append(shown, page[:size]...)
		case r < ' ':
			shown = utf8.AppendRune(shown, controlPictures+r)
		case r == deleteCharacter:
			shown = utf8.AppendRune(shown, pictureOfDelete)
		default:
			shown = fmt.Appendf(shown, "⟨U+%04X⟩", r)
		}

		page = page[size:]
	}

	return shown
}

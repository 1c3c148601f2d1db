package ui

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/bizra/bizra/internal/format"
)

type piece struct {
	Text  string
	Whole bool // must not be wrapped at its hyphens
	Mark  bool // matched by a rule
	Code  bool // a command or a path in a sentence
	RTL   bool // runs from right to left, and must not reorder its neighbors
}

const rtlLetter = `[\x{590}-\x{8ff}\x{fb1d}-\x{fdff}\x{fe70}-\x{fefc}\x{10800}-\x{10fff}\x{1e800}-\x{1efff}]`

var (
	hyphened     = regexp.MustCompile(`\S*-\S*`)
	documentPath = regexp.MustCompile(`\bdocs/(agents|cluster|reference|spec)/[a-z-]+\.md(#[a-z-]+)?`)
	blankLines   = regexp.MustCompile(`\n([\t ]*\n){3,}`)

	// A passage keeps its last number, which would otherwise appear beside its first word.
	rtlPassage = regexp.MustCompile(rtlLetter + `(?:[^"=\n]*` + rtlLetter + `)?\pM*(?:[ :-]*\d+(?:[.,]\d+)*)*`)
	// A command's operands must stay in their order.
	rtlOperand = regexp.MustCompile(`"[^"\n]*` + rtlLetter + `[^"\n]*"|'[^'\n]*` + rtlLetter + `[^'\n]*'|` +
		rtlLetter + `(?:` + rtlLetter + `|\pM)*`)
)

// splitProse splits a sentence at its backticks. The text between them is code, and so is the path of a document.
func splitProse(text string) (pieces []piece) {
	for i, part := range strings.Split(text, "`") {
		if i%2 == 1 {
			pieces = append(pieces, piece{Text: part, Code: true})
			continue
		}

		pieces = append(pieces, splitAt(documentPath, part, piece{Code: true})...)
	}
	return pieces
}

// splitCommand splits a command for display and marks part in it. It replaces many empty lines with a note, because
// they could hide the rest.
func splitCommand(command, part string) (pieces []piece) {
	if before, after, found := strings.Cut(command, part); found && part != "" {
		return append(append(splitCommand(before, ""), piece{Text: part, Mark: true}), splitCommand(after, "")...)
	}

	return splitSent(rtlOperand, command)
}

// splitValue is [splitCommand] for an argument that stands alone, and may be prose.
func splitValue(text string) []piece { return splitSent(rtlPassage, text) }

// splitSent splits an agent's text, and isolates the matches of rtl.
func splitSent(rtl *regexp.Regexp, text string) (pieces []piece) {
	text = blankLines.ReplaceAllStringFunc(text, func(blank string) string {
		return fmt.Sprintf("\n(%d empty lines)\n", strings.Count(blank, "\n")-1)
	})
	for _, one := range splitAt(rtl, text, piece{RTL: true}) {
		if one.RTL {
			pieces = append(pieces, one)
		} else {
			pieces = append(pieces, splitAt(hyphened, one.Text, piece{Whole: true})...)
		}
	}
	return pieces
}

// splitDirections isolates the parts of an agent's text that run from right to left.
func splitDirections(text string) []piece { return splitAt(rtlPassage, text, piece{RTL: true}) }

// splitAt splits a text at the matches of a pattern, which get the form of matched.
func splitAt(pattern *regexp.Regexp, text string, matched piece) (pieces []piece) {
	at := 0
	for _, found := range pattern.FindAllStringIndex(text, -1) {
		matched.Text = text[found[0]:found[1]]
		pieces = append(pieces, piece{Text: text[at:found[0]]}, matched)
		at = found[1]
	}
	return append(pieces, piece{Text: text[at:]})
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
	return []byte(format.Reveal(string(page), func(r rune) string {
		switch {
		case r == '\n' || r == '\t':
			return string(r)
		case r < ' ':
			return string(controlPictures + r)
		case r == deleteCharacter:
			return string(pictureOfDelete)
		}
		return fmt.Sprintf("⟨U+%04X⟩", r)
	}))
}

package format

import (
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	nonJoiner         = '\u200c'
	joiner            = '\u200d'
	emojiPresentation = '\ufe0f'
	keycap            = '\u20e3'
	ideographicSpace  = '\u3000'
	blankBraille      = '\u2800'
	hamza             = '\u0621' // joins no other letter

	stackedMarksMax = 4 // more would print over the neighboring lines
)

// viramas join the consonants of Indic scripts, in a form that a joiner selects.
const viramas = "\u094d\u09cd\u0a4d\u0acd\u0b4d\u0bcd\u0c4d\u0ccd\u0d4d\u0dca"

// joinsForward matches an Arabic letter that joins the next one, unless a non-joiner is between them.
var joinsForward = regexp.MustCompile(`[\x{626}\x{628}\x{62a}-\x{62e}\x{633}-\x{647}\x{649}\x{64a}\x{678}-\x{687}` +
	`\x{69a}-\x{6bf}\x{6c1}\x{6cc}\x{6ce}\x{6d0}]`)

// Reveal replaces each character that a reader would not see, or that changes how others appear, with the result of
// mark. That includes tabs and line breaks. It leaves those that ordinary text needs in their place, such as the joiner
// in a Persian word or in an emoji.
func Reveal(text string, mark func(rune) string) string {
	var shown strings.Builder
	var previous rune
	done, marks := 0, 0
	for at := 0; at < len(text); {
		r, size := utf8.DecodeRuneInString(text[at:])
		if marks++; r < utf8.RuneSelf || !unicode.In(r, unicode.Mn, unicode.Me) {
			marks = 0
		}

		isPlain := ' ' <= r && r <= '~'
		if !isPlain && (size == 1 || marks > stackedMarksMax || isHidden(previous, r, text[at+size:])) {
			shown.WriteString(text[done:at])
			shown.WriteString(mark(r))
			done, r = at+size, 0
		}
		previous, at = r, at+size
	}

	if done == 0 {
		return text
	}
	return shown.String() + text[done:]
}

// Escape is [Reveal] with the escapes of Go, for one line of a terminal.
func Escape(text string) string {
	return Reveal(text, func(r rune) string { return strings.Trim(strconv.QuoteRuneToASCII(r), "'") })
}

// isHidden judges a character by its neighbors. previous is 0 if that was hidden itself.
func isHidden(previous, r rune, rest string) bool {
	next, _ := utf8.DecodeRuneInString(rest)
	switch {
	case r == joiner && rest != "" && isEmoji(next):
		return !isEmoji(previous) && previous != emojiPresentation
	case r == nonJoiner && unicode.Is(unicode.Arabic, next) && unicode.IsLetter(next) && next != hamza:
		return !joinsForward.MatchString(string(previous))
	case r == joiner, r == nonJoiner:
		return !strings.ContainsRune(viramas, previous) && (previous == 0 || !strings.ContainsRune(viramas, next))
	case r == emojiPresentation:
		return !isEmoji(previous) && next != keycap
	case r == ideographicSpace:
		return !unicode.In(previous, unicode.Han, unicode.Hiragana, unicode.Katakana)
	}
	return !unicode.IsPrint(r) || r == blankBraille ||
		unicode.In(r, unicode.Other_Default_Ignorable_Code_Point, unicode.Variation_Selector)
}

// isEmoji also accepts other symbols, and skin tones.
func isEmoji(r rune) bool {
	const firstSymbol = '\u2190'
	return r >= firstSymbol && r != utf8.RuneError && unicode.In(r, unicode.So, unicode.Sk)
}

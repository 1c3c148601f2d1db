package secret

import (
	"encoding/base64"
	"strings"
	"unicode"
)

// Lengths of a word that counts as a password by its looks alone. Longer ones are mostly data, which the log should
// show.
const (
	passwordBytesMin = 10
	passwordBytesMax = 48
)

// findLoose finds credentials that no form describes: a word after a name such as aws_secret_access_key, and a word
// that looks like a generated password, wherever it stands. Paths and host names stay visible.
func findLoose(text string) (spans []span) {
	previous := ""
	for at := 0; at < len(text); {
		end := endOfRun(text, at, "_-./!#*+^~")
		if end == at {
			// Only spaces and quotes may stand between a name and its value.
			if strings.IndexByte(` "'`, text[at]) < 0 {
				previous = ""
			}
			at++
			continue
		}

		w := text[at:end]
		mayBeValue := len(w) >= 6 && w[0] != '-' && strings.ContainsAny(w, digits) && !strings.ContainsAny(w, "./")
		if looksGenerated(w) || (mayBeValue && IsCredentialName(previous)) {
			spans = append(spans, span{at, end, 0})
		}

		previous = w
		at = end
	}

	return spans
}

// looksGenerated reports whether a word has digits and both cases, and changes between them more often than a name
// does.
func looksGenerated(word string) bool {
	if len(word) < passwordBytesMin || len(word) > passwordBytesMax || strings.ContainsAny(word, "./") {
		return false
	}

	const lower, upper, digit = 1, 2, 4
	seen := 0
	before := 0
	pieces := 0
	for _, r := range word {
		class := 0
		switch {
		case unicode.IsLower(r):
			class = lower
		case unicode.IsUpper(r):
			class = upper
		case unicode.IsDigit(r):
			class = digit
		}

		followsInitial := before == upper && class == lower // "Word" is one piece
		if class != before && class != 0 && !followsInitial {
			pieces++
		}

		seen |= class
		before = class
	}

	hasShortPieces := 5*pieces >= 2*len(word) // at most 2.5 bytes on average
	return seen == lower|upper|digit && hasShortPieces && !encodesText(word)
}

// encodesText reports whether a word is text in base64, which may be a command.
func encodesText(w string) bool {
	isBinary := func(r rune) bool { return r > '~' || (r < ' ' && r != '\n') }
	data, err := base64.RawStdEncoding.DecodeString(w)
	return err == nil && !strings.ContainsFunc(string(data), isBinary)
}

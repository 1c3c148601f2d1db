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

// loose finds credentials that no form describes: a word after a name such as aws_secret_access_key, and a word that
// looks like a generated password, wherever it stands. Paths and host names stay visible.
func loose(text string) (spans []span) {
	previous := ""
	for at := 0; at < len(text); {
		end := at
		for end < len(text) && (letterOrDigit(text[end]) || strings.IndexByte("_-./!#*+^~", text[end]) >= 0) {
			end++
		}

		if end == at {
			if strings.IndexByte(` "'`, text[at]) < 0 {
				previous = ""
			}
			at++
			continue
		}

		w := text[at:end]
		if generated(w) || strings.ContainsAny(w, "0123456789") && len(w) >= 6 && w[0] != '-' && !strings.ContainsAny(w, "./") && Names(previous) {
			spans = append(spans, span{at, end, 0})
		}

		previous = w
		at = end
	}

	return spans
}

// generated reports whether a word has digits and both cases, and changes between them more often than a name does.
func generated(w string) bool {
	if len(w) < passwordBytesMin || len(w) > passwordBytesMax || strings.ContainsAny(w, "./") {
		return false
	}

	const lower, upper, digit = 1, 2, 4
	seen := 0
	before := 0
	pieces := 0
	for _, r := range w {
		class := 0
		switch {
		case unicode.IsLower(r):
			class = lower
		case unicode.IsUpper(r):
			class = upper
		case unicode.IsDigit(r):
			class = digit
		}

		if class != before && class != 0 && (before != upper || class != lower) { // "Word" is one piece
			pieces++
		}

		seen = seen | class
		before = class
	}

	return seen == lower|upper|digit && 5*pieces >= 2*len(w) && !encodesText(w)
}

// encodesText reports whether a word is text in base64, which may be a command.
func encodesText(w string) bool {
	text, err := base64.RawStdEncoding.DecodeString(w)
	return err == nil && !strings.ContainsFunc(string(text), func(r rune) bool { return r > '~' || r < ' ' && r != '\n' })
}

package calls

import (
	"bytes"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/text/cases"
	"golang.org/x/text/unicode/norm"
)

// No rule for words finds an ID in every URL, list, path or script. So a search also reports partial matches: calls
// that have each term as a part of any text, in any Unicode form, also if it is percent-encoded.

// normalize returns the form in which partial matches are compared. The form of a text has those of all its parts.
func normalize(text []byte) []byte {
	return cases.Fold().Bytes(norm.NFKD.Bytes(bytes.ToLower(text)))
}

// percentLevels is how often a text is percent-decoded, because a URL may be a parameter of another.
const percentLevels = 2

// decodePercent decodes the percent escapes in a text. It returns nil if there are none.
func decodePercent(text []byte) (decoded []byte) {
	const escapeBytes = len("%40")

	done := 0
	for at := 0; ; at++ {
		offset := bytes.IndexByte(text[at:], '%')
		if at += offset; offset < 0 || at+escapeBytes > len(text) {
			break
		}
		if char, err := strconv.ParseUint(string(text[at+1:at+escapeBytes]), 16, 8); err == nil {
			decoded = append(append(decoded, text[done:at]...), byte(char))
			done = at + escapeBytes
		}
	}

	if decoded == nil {
		return nil
	}
	return append(decoded, text[done:]...)
}

// FindPartial returns the word around the first term if the row is a partial match, or else "". Its arguments and its
// conversation must have been read.
func (r *Row) FindPartial(terms []Term, read ReadFunc) (word string, err error) {
	others := otherValues(&r.Call)
	copied := *r
	copied.InputSum, copied.ConversationSum = nil, nil
	err = copied.ReadAttachments(func(ref *Ref) (string, bool, error) {
		text, isErased, err := read(ref)
		others = appendValues(others, text)
		return "", isErased, err
	})
	if err != nil {
		return "", err
	}

	values := append(searchedValues(&r.Call), withQuoted(others)...)
	for _, term := range slices.Backward(terms) {
		wanted := normalize([]byte(term.Text))
		at := slices.IndexFunc(values, func(value string) bool { return findAround(value, wanted) != "" })
		if at < 0 {
			return "", nil
		}
		word = wordAround(values[at], wanted)
	}
	return word, nil
}

const aroundBytes = 40 // of the text on each side of a partial match

// findAround returns the normalized text around a normalized term in a value, or "" if the value does not have it.
func findAround(value string, wanted []byte) string {
	text := []byte(value)
	for level := 0; level <= percentLevels && text != nil; level++ {
		normal := normalize(text)
		if at := bytes.Index(normal, wanted); at >= 0 {
			around := normal[max(at-aroundBytes, 0):min(at+len(wanted)+aroundBytes, len(normal))]
			return norm.NFC.String(strings.ToValidUTF8(string(around), ""))
		}
		text = decodePercent(text)
	}
	return ""
}

// wordAround prefers the word of a value as it is written, if that is short and has the whole term.
func wordAround(value string, wanted []byte) string {
	for word := range strings.FieldsSeq(value) {
		if len(word) <= len(wanted)+2*aroundBytes && findAround(word, wanted) != "" {
			return word
		}
	}
	return findAround(value, wanted)
}

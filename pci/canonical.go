package pci

import (
	"bytes"
	"strings"
)

// Nearly all JSON that a node reads is already canonical. This file is the fast path that recognizes such input without
// allocating. Any other input goes to the [scanner], which converts it or reports the error. FuzzCanonicalAgrees checks
// that the fast path accepts an input if and only if the scanner leaves it unchanged.

// notCanonical is returned instead of a position if the input is not canonical JSON.
const notCanonical = -1

// isCanonical reports whether text is exactly one JSON value in canonical form, within the limits.
func isCanonical(text []byte, lim Limits) bool {
	lim = lim.withDefaults()
	return len(text) <= lim.BytesMax && valueEnd(text, 0, lim.DepthMax) == len(text)
}

// valueEnd returns the position after the canonical JSON value that begins at start, or [notCanonical]. depthLeft is
// the number of nested arrays and objects that are still allowed.
func valueEnd(text []byte, start, depthLeft int) int {
	switch byteAt(text, start) {
	case '"':
		return stringEnd(text, start)
	case '{':
		return objectEnd(text, start, depthLeft)
	case '[':
		return arrayEnd(text, start, depthLeft)
	case 't':
		return literalEnd(text, start, "true")
	case 'f':
		return literalEnd(text, start, "false")
	case 'n':
		return literalEnd(text, start, "null")
	}

	end := start + numberLen(text[start:])
	if end == start || end-start > NumberBytesMax || !fitsFloat64(text[start:end]) {
		return notCanonical
	}
	return end
}

// byteAt returns text[pos], or 0 if pos is out of range. Canonical JSON has no zero byte, so a caller can pass
// [notCanonical] unchecked: its next comparison fails.
func byteAt(text []byte, pos int) byte {
	if pos < 0 || pos >= len(text) {
		return 0
	}
	return text[pos]
}

// literalEnd returns the position after word (true, false or null) if it begins at start, or else [notCanonical].
func literalEnd(text []byte, start int, word string) int {
	if !bytes.HasPrefix(text[start:], []byte(word)) {
		return notCanonical
	}
	return start + len(word)
}

// arrayEnd returns the position after the canonical array whose bracket is at start, or [notCanonical].
func arrayEnd(text []byte, start, depthLeft int) int {
	if depthLeft == 0 {
		return notCanonical
	}
	if byteAt(text, start+1) == ']' {
		return start + len("[]")
	}

	pos := valueEnd(text, start+1, depthLeft-1)
	for byteAt(text, pos) == ',' {
		pos = valueEnd(text, pos+1, depthLeft-1)
	}

	if byteAt(text, pos) != ']' {
		return notCanonical
	}
	return pos + 1
}

// objectEnd returns the position after the canonical object whose brace is at start, or [notCanonical].
func objectEnd(text []byte, start, depthLeft int) int {
	if depthLeft == 0 {
		return notCanonical
	}
	if byteAt(text, start+1) == '}' {
		return start + len("{}")
	}

	var previousName []byte // nil only before the first name
	for pos := start + 1; byteAt(text, pos) == '"'; pos++ {
		colon := stringEnd(text, pos)
		if byteAt(text, colon) != ':' {
			return notCanonical
		}

		// Names must be strictly ascending, which also rules out duplicates.
		name := text[pos+1 : colon-1]
		if previousName != nil && compareEscaped(previousName, name) >= 0 {
			return notCanonical
		}
		previousName = name

		pos = valueEnd(text, colon+1, depthLeft-1)
		if byteAt(text, pos) == '}' {
			return pos + 1
		}
		if byteAt(text, pos) != ',' {
			return notCanonical
		}
	}
	return notCanonical
}

// stringEnd returns the position after the canonical string whose opening quote is at start, or [notCanonical]. It
// alternates between a run of plain bytes and one escape sequence.
func stringEnd(text []byte, start int) int {
	for pos := start + 1; pos != notCanonical; pos = escapeEnd(text, pos) {
		pos += plainLen(text[pos:])
		if byteAt(text, pos) == '"' {
			return pos + 1
		}
	}
	return notCanonical
}

// escapeEnd returns the position after the canonical escape sequence that begins at start, or [notCanonical].
func escapeEnd(text []byte, start int) int {
	if byteAt(text, start) != '\\' {
		return notCanonical
	}
	if strings.IndexByte(shortEscapeLetters, byteAt(text, start+1)) >= 0 {
		return start + len(`\n`)
	}

	// A character can be escaped in several ways, and only the one that appendEscaped writes is canonical.
	var buf [len(`\ud83d\ude00`)]byte
	char, size := decodeUnicodeEscape(text[start:])
	if char < 0 || !bytes.Equal(appendEscaped(buf[:0], char), text[start:start+size]) {
		return notCanonical
	}
	return start + size
}

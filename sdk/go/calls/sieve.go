package calls

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/bizra/bizra/sdk/wire"
)

// Sieve rules calls out of a search by the bytes of their texts, without parsing them. It never rules out a call that
// [HasTerms] or [Row.FindPartial], and [Row.MatchesSession] select.
//
// It looks for the pieces of a term that no encoding changes. A text in which an escape could hide one passes.
// It is not safe for concurrent use.
type Sieve struct {
	needles []needle
	all     Marks

	// Buffers.
	lower   []byte
	decoded [2][]byte
}

// Marks has a bit for each condition of a search that a text may meet.
type Marks uint64

// needle is one way to meet a condition: a text has all of these pieces.
type needle struct {
	pieces [][]byte
	last   []byte // the piece that no letter or digit may follow; nil if there is none
	mark   Marks
}

// NewSieve returns the sieve for the text and the session of a query, or nil if it has neither.
func NewSieve(query *wire.CallQuery) *Sieve {
	sieve := &Sieve{}
	if query.Session != "" {
		sieve.add(Term{Text: SessionKey(query.Session)}, Term{Text: wire.HashedName(query.Session)})
	}
	for _, term := range ParseTerms(query.Text) {
		sieve.add(Term{Text: term.Text, IsOpenEnd: true})
	}

	if sieve.all == 0 {
		return nil
	}
	return sieve
}

// add adds a condition that any of the terms meets. Those after the 64th have no bit, and rule nothing out.
func (s *Sieve) add(terms ...Term) {
	mark := s.all + 1
	s.all |= mark

	for _, term := range terms {
		text := normalize([]byte(term.Text))
		wanted := needle{pieces: bytes.FieldsFunc(text, endsPiece), mark: mark}
		if last := len(wanted.pieces) - 1; last >= 0 && !term.IsOpenEnd && bytes.HasSuffix(text, wanted.pieces[last]) {
			wanted.last = wanted.pieces[last]
		}

		// The longest piece rules out the most.
		slices.SortStableFunc(wanted.pieces, func(a, b []byte) int { return len(b) - len(a) })
		s.needles = append(s.needles, wanted)
	}
}

func (n *needle) isIn(lower []byte) bool {
	for _, piece := range n.pieces {
		if !bytes.Contains(lower, piece) {
			return false
		}
	}

	for n.last != nil {
		at := bytes.Index(lower, n.last)
		if at < 0 {
			return false
		}
		if end := at + len(n.last); end == len(lower) || !isLowerOrDigit(lower[end]) {
			break
		}
		lower = lower[at+1:]
	}
	return true
}

func isLowerOrDigit(char byte) bool {
	return ('a' <= char && char <= 'z') || ('0' <= char && char <= '9')
}

// endsPiece reports whether a character may be escaped in usual texts, or is added when a text is truncated.
func endsPiece(r rune) bool {
	return !unicode.IsLetter(r) && !unicode.IsNumber(r) && !unicode.IsMark(r) && !strings.ContainsRune("-_.", r)
}

// SearchedText returns the text of a call for [Sieve.Mark]. It covers all but the attachments.
func SearchedText(call *wire.Call) string {
	var text strings.Builder
	for _, value := range slices.Concat(searchedValues(call), withQuoted(otherValues(call)), []string{call.Session}) {
		// Many values are empty, and the name of an agent is usually the end of its ID.
		if line := strings.ToLower(value) + "\n"; !strings.HasSuffix(text.String(), line) {
			text.WriteString(line)
		}
	}
	return text.String()
}

// Passes reports whether a call may match, given the union of the marks of its texts.
func (s *Sieve) Passes(marks Marks) bool { return marks == s.all }

// markValue returns the conditions that a text may meet, apart from its escapes with a backslash.
func (s *Sieve) markValue(text []byte) (marks Marks) {
	for level := 0; level <= percentLevels && text != nil; level++ {
		normal := s.normalize(text)
		for i := range s.needles {
			if s.needles[i].isIn(normal) {
				marks |= s.needles[i].mark
			}
		}
		text = decodePercent(text)
	}
	return marks
}

// Mark returns the conditions that an attachment, or a result of [SearchedText], may meet.
func (s *Sieve) Mark(text []byte) Marks {
	marks := s.markValue(text)

	// A search also unquotes the strings inside a value, as Go does.
	for level := range s.decoded {
		hasUnit, hasOther := findNumericEscapes(text)
		if hasOther {
			return s.all
		}
		if !hasUnit {
			break
		}

		s.decoded[level] = appendUnescaped(s.decoded[level][:0], text)
		text = s.decoded[level]
		marks |= s.markValue(text)
	}
	return marks
}

// normalize is the function [normalize]. For ASCII, it allocates nothing, and converts eight bytes at a time.
func (s *Sieve) normalize(text []byte) []byte {
	const each, high = 0x0101010101010101, 0x8080808080808080

	s.lower = append(append(s.lower[:0], text...), make([]byte, 7)...)
	for rest := s.lower; len(rest) >= 8; rest = rest[8:] {
		word := binary.LittleEndian.Uint64(rest)
		if word&high != 0 {
			return normalize(text)
		}
		isUpper := (word + (0x80-'A')*each) &^ (word + (0x7f-'Z')*each) & high
		binary.LittleEndian.PutUint64(rest, word|isUpper>>2)
	}
	return s.lower[:len(text)]
}

// findNumericEscapes reports whether a text may have a letter or a digit as \u, or as another escape of Go.
func findNumericEscapes(text []byte) (hasUnit, hasOther bool) {
	for {
		at := bytes.IndexByte(text, '\\')
		if at < 0 || at+2 >= len(text) {
			return hasUnit, false
		}

		switch text = text[at+1:]; text[0] {
		case 'u':
			hasUnit = true
		case 'U', 'x', '0', '1', '2', '3':
			if strings.IndexByte("0123456789abcdefABCDEF", text[1]) >= 0 {
				return hasUnit, true
			}
		}
	}
}

// appendUnescaped appends a text in which \\ and \u of JSON are decoded. The canonical form uses \u for all but ASCII.
func appendUnescaped(decoded, text []byte) []byte {
	for {
		at := bytes.IndexByte(text, '\\')
		if at < 0 {
			return append(decoded, text...)
		}
		decoded, text = append(decoded, text[:at]...), text[at:]

		char, size := readUnit(text)
		if low, more := readUnit(text[size:]); utf16.DecodeRune(char, low) != utf8.RuneError {
			char, size = utf16.DecodeRune(char, low), size+more
		}
		decoded, text = utf8.AppendRune(decoded, char), text[size:]
	}
}

// readUnit reads \\ or \u with its digits at the start of a text. For anything else, it returns a backslash of size 1.
func readUnit(text []byte) (unit rune, size int) {
	const escapeBytes = len(`\u0000`)

	if len(text) >= escapeBytes && bytes.HasPrefix(text, []byte(`\u`)) {
		if unit, err := strconv.ParseUint(string(text[2:escapeBytes]), 16, 16); err == nil {
			return rune(unit), escapeBytes
		}
	}
	if bytes.HasPrefix(text, []byte(`\\`)) {
		return '\\', 2
	}
	return '\\', 1
}

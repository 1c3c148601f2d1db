package pci

import (
	"bytes"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// Envelope limits. EnvelopeBytesMax applies both to the input as received and to its canonical form, because escaping
// can make the canonical form six times as long.
const (
	EnvelopeBytesMax = 48 << 10
	DepthMax         = 32
)

// Limits configures the limits that [Parse] enforces. A zero or negative field defaults to the envelope limit.
type Limits struct {
	BytesMax int // maximum size of the input, and of its canonical form
	DepthMax int // maximum nesting of arrays and objects, including the outermost
}

func (l Limits) withDefaults() Limits {
	if l.BytesMax <= 0 {
		l.BytesMax = EnvelopeBytesMax
	}
	if l.DepthMax <= 0 {
		l.DepthMax = DepthMax
	}
	return l
}

// scanner parses strict JSON from src and appends its canonical form to dst. Each scan method consumes one construct at
// pos.
type scanner struct {
	src     []byte
	pos     int // next byte of src
	dst     []byte
	depth   int
	lim     Limits
	scratch []byte // for sorting fields
}

// toCanonical returns the canonical form of a JSON document. If text is already canonical, it returns text itself, not
// a copy. Any error is a [*Reject].
func toCanonical(text []byte, lim Limits) ([]byte, error) {
	if isCanonical(text, lim) {
		return text, nil
	}
	return canonicalize(text, lim)
}

// canonicalize parses a JSON document and returns its canonical form in a new buffer. Any error is a [*Reject].
func canonicalize(src []byte, lim Limits) ([]byte, error) {
	lim = lim.withDefaults()
	if len(src) > lim.BytesMax {
		return nil, Rejectf(RejectSchema, "the document is %d bytes, which exceeds the limit of %d",
			len(src), lim.BytesMax)
	}

	s := scanner{src: src, dst: make([]byte, 0, len(src)), lim: lim}
	if err := s.scanValue(); err != nil {
		return nil, err
	}

	s.skipSpace()
	if s.pos < len(src) {
		return nil, s.errorf("expected the end of the document, got %s", s.describeNextByte())
	}
	return s.dst, nil
}

// errorf returns a [*Reject] with code [RejectSchema] whose detail starts with the current byte offset.
func (s *scanner) errorf(format string, args ...any) error {
	r := Rejectf(RejectSchema, format, args...)
	r.Detail = "byte " + strconv.Itoa(s.pos) + ": " + r.Detail
	return r
}

// describeNextByte returns the next byte, quoted for an error message, or "end of input".
func (s *scanner) describeNextByte() string {
	if s.pos >= len(s.src) {
		return "end of input"
	}
	return strconv.QuoteToASCII(string(s.src[s.pos : s.pos+1]))
}

func (s *scanner) skipSpace() {
	for s.pos < len(s.src) {
		switch s.src[s.pos] {
		case ' ', '\t', '\n', '\r':
			s.pos++
		default:
			return
		}
	}
}

// peek returns the next byte, or 0 at the end of the input. A zero byte is never valid JSON, so callers reject both
// alike.
func (s *scanner) peek() byte {
	if s.pos < len(s.src) {
		return s.src[s.pos]
	}
	return 0
}

// scanValue consumes leading whitespace and one JSON value of any kind, and writes the value's canonical form.
func (s *scanner) scanValue() (err error) {
	s.skipSpace()
	switch c := s.peek(); c {
	case '{':
		err = s.scanNested(s.scanObject)
	case '[':
		err = s.scanNested(s.scanArray)
	case '"':
		err = s.scanString()
	case 't':
		err = s.scanLiteral("true")
	case 'f':
		err = s.scanLiteral("false")
	case 'n':
		err = s.scanLiteral("null")
	default:
		if c != '-' && (c < '0' || c > '9') {
			return s.errorf("expected a JSON value, got %s", s.describeNextByte())
		}
		err = s.scanNumber()
	}

	// Escaping can make the output six times as long as the input, so the input's size limit is not enough.
	if err == nil && len(s.dst) > s.lim.BytesMax {
		err = s.errorf("the canonical form exceeds the limit of %d bytes", s.lim.BytesMax)
	}
	return err
}

// scanNested calls scan, which consumes an array or an object, one nesting level deeper. It enforces the depth limit.
func (s *scanner) scanNested(scan func() error) error {
	if s.depth == s.lim.DepthMax {
		return s.errorf("arrays and objects are nested more than %d levels deep", s.lim.DepthMax)
	}
	s.depth++
	err := scan()
	s.depth--
	return err
}

// scanLiteral consumes and copies word, which is true, false or null.
func (s *scanner) scanLiteral(word string) error {
	if !bytes.HasPrefix(s.src[s.pos:], []byte(word)) {
		return s.errorf("expected a JSON value, got %s", s.describeNextByte())
	}
	s.pos += len(word)
	s.dst = append(s.dst, word...)
	return nil
}

// scanArray consumes the array whose bracket is at pos, and writes it without whitespace.
func (s *scanner) scanArray() error {
	s.pos++
	s.dst = append(s.dst, '[')
	s.skipSpace()
	if s.peek() == ']' {
		s.pos++
		s.dst = append(s.dst, ']')
		return nil
	}

	for {
		if err := s.scanValue(); err != nil {
			return err
		}

		s.skipSpace()
		switch s.peek() {
		case ',':
			s.pos++
			s.dst = append(s.dst, ',')
		case ']':
			s.pos++
			s.dst = append(s.dst, ']')
			return nil
		default:
			return s.errorf("expected ',' or ']', got %s", s.describeNextByte())
		}
	}
}

// fieldSpan locates one field of an object in the scanner's output. The quoted name is dst[start:nameEnd], and the
// value ends at end.
type fieldSpan struct{ start, nameEnd, end int }

// escapedName returns a field's name as written to dst: without quotes, but still escaped.
func (s *scanner) escapedName(span fieldSpan) []byte { return s.dst[span.start+1 : span.nameEnd-1] }

// scanObject consumes the object whose brace is at pos. It writes the fields in input order, and sorts them at the end
// only if they were out of order.
func (s *scanner) scanObject() error {
	s.pos++
	s.dst = append(s.dst, '{')
	s.skipSpace()
	if s.peek() == '}' {
		s.pos++
		s.dst = append(s.dst, '}')
		return nil
	}

	// The spans of a small object fit on the stack.
	var buf [12]fieldSpan
	fields := buf[:0]
	isSorted := true
	for {
		span, err := s.scanField()
		if err != nil {
			return err
		}

		// Equal names count as unsorted, so that sortFields reports the duplicate.
		if n := len(fields); n > 0 && compareEscaped(s.escapedName(fields[n-1]), s.escapedName(span)) >= 0 {
			isSorted = false
		}

		fields = append(fields, span)
		s.skipSpace()
		switch s.peek() {
		case ',':
			s.pos++
			s.dst = append(s.dst, ',')
		case '}':
			if !isSorted {
				if err := s.sortFields(fields); err != nil {
					return err
				}
			}
			s.pos++
			s.dst = append(s.dst, '}')
			return nil
		default:
			return s.errorf("expected ',' or '}', got %s", s.describeNextByte())
		}
	}
}

// scanField consumes and writes one "name": value pair, and returns its position in dst.
func (s *scanner) scanField() (fieldSpan, error) {
	span := fieldSpan{start: len(s.dst)}
	s.skipSpace()
	if s.peek() != '"' {
		return span, s.errorf("expected a field name, got %s", s.describeNextByte())
	}
	if err := s.scanString(); err != nil {
		return span, err
	}

	span.nameEnd = len(s.dst)
	s.skipSpace()
	if s.peek() != ':' {
		return span, s.errorf("expected ':', got %s", s.describeNextByte())
	}

	s.pos++
	s.dst = append(s.dst, ':')
	err := s.scanValue()
	span.end = len(s.dst)
	return span, err
}

// sortFields rewrites fields, which are at the end of dst, in order of their names. It rejects duplicate names.
func (s *scanner) sortFields(fields []fieldSpan) error {
	slices.SortFunc(fields, func(a, b fieldSpan) int { return compareEscaped(s.escapedName(a), s.escapedName(b)) })
	start := fields[0].start
	for i, span := range fields[1:] {
		if bytes.Equal(s.escapedName(fields[i]), s.escapedName(span)) {
			return s.errorf("duplicate field %s in the object that ends here",
				quoteTruncated(unescape(string(s.escapedName(span)))))
		}
		start = min(start, span.start)
	}

	// The fields are rewritten in place, so read them from a copy.
	s.scratch = append(s.scratch[:0], s.dst[start:]...)
	s.dst = s.dst[:start]
	for i, span := range fields {
		if i > 0 {
			s.dst = append(s.dst, ',')
		}
		s.dst = append(s.dst, s.scratch[span.start-start:span.end-start]...)
	}

	return nil
}

// scanString consumes the string whose opening quote is at pos, and writes it with canonical escapes. It rejects
// invalid UTF-8 and unescaped control characters.
func (s *scanner) scanString() error {
	s.pos++
	s.dst = append(s.dst, '"')
	for {
		n := plainLen(s.src[s.pos:])
		s.dst = append(s.dst, s.src[s.pos:s.pos+n]...)
		s.pos += n
		if s.pos == len(s.src) {
			return s.errorf("unterminated string")
		}

		switch c := s.src[s.pos]; {
		case c == '"':
			s.pos++
			s.dst = append(s.dst, '"')
			return nil
		case c == '\\':
			if err := s.scanEscape(); err != nil {
				return err
			}
		case c < 0x20:
			return s.errorf("control characters in strings must be escaped")
		default:
			r, size := utf8.DecodeRune(s.src[s.pos:])

			// A correctly encoded U+FFFD also decodes to RuneError, but has size 3.
			if r == utf8.RuneError && size == 1 {
				return s.errorf("invalid UTF-8")
			}
			s.dst = appendEscaped(s.dst, r)
			s.pos += size
		}
	}
}

// scanEscape consumes one escape sequence in a string, and writes the canonical form of its character.
func (s *scanner) scanEscape() error {
	rest := s.src[s.pos:]
	if len(rest) < 2 {
		return s.errorf("unterminated escape sequence")
	}

	// Default to \/, the one short escape that JSON allows but the canonical form does not use.
	r := rune('/')
	size := 2
	if rest[1] == 'u' {
		r, size = decodeUnicodeEscape(rest)
		if r < 0 {
			return s.errorf(`\u must be followed by four hex digits, and half of a surrogate pair by the other half`)
		}
	} else if i := strings.IndexByte(shortEscapeLetters, rest[1]); i >= 0 {
		r = rune(shortEscapeChars[i])
	} else if rest[1] != '/' {
		return s.errorf("invalid escape character %s", strconv.QuoteToASCII(string(rest[1:2])))
	}

	s.dst = appendEscaped(s.dst, r)
	s.pos += size
	return nil
}

// decodeUnicodeEscape decodes a \uXXXX escape, or two that form a surrogate pair, at the start of rest. It returns the
// rune and the number of bytes consumed. The rune is -1 for a malformed escape or a lone surrogate.
func decodeUnicodeEscape(rest []byte) (r rune, size int) {
	const single, pair = len(`\ud83d`), len(`\ud83d\ude00`)
	if len(rest) < single {
		return -1, 0
	}

	first := parseCodeUnit(rest[2:single])
	if !utf16.IsSurrogate(first) {
		return first, single
	}

	if len(rest) < pair || !bytes.HasPrefix(rest[single:], []byte(`\u`)) {
		return -1, 0
	}
	r = utf16.DecodeRune(first, parseCodeUnit(rest[single+2:pair]))
	if r == utf8.RuneError {
		return -1, 0
	}
	return r, pair
}

// NumberBytesMax is the length of the longest number. Parsers disagree about much longer ones: Go's misplaces the point
// after 800 digits, so a rule could read 9 where a bank reads 900,000.
const NumberBytesMax = 512

// scanNumber consumes a number that fits in a float64. It copies the number verbatim, because the canonical form
// preserves numbers as received.
func (s *scanner) scanNumber() error {
	n := numberLen(s.src[s.pos:])
	if n == 0 {
		return s.errorf("invalid JSON number")
	}
	if n > NumberBytesMax {
		return s.errorf("number is too long: must have at most %d characters", NumberBytesMax)
	}

	token := s.src[s.pos : s.pos+n]
	if !fitsFloat64(token) {
		return s.errorf("number is out of range: must be within ±%v", math.MaxFloat64)
	}

	s.dst = append(s.dst, token...)
	s.pos += n
	return nil
}

// numberLen returns the length of the JSON number at the start of data, or 0 if there is none.
func numberLen[T string | []byte](data T) int {
	i := 0
	at := func(c byte) bool { return i < len(data) && data[i] == c }
	skipDigits := func() bool {
		start := i
		for i < len(data) && data[i] >= '0' && data[i] <= '9' {
			i++
		}
		return i > start
	}

	if at('-') {
		i++
	}

	// JSON allows no digit after a leading zero (RFC 8259, section 6). Stop here, and the caller rejects the extra
	// digit.
	if at('0') {
		i++
	} else if !skipDigits() {
		return 0
	}

	if at('.') {
		i++
		if !skipDigits() {
			return 0
		}
	}

	if at('e') || at('E') {
		i++
		if at('+') || at('-') {
			i++
		}
		if !skipDigits() {
			return 0
		}
	}

	return i
}

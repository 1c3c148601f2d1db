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

// scanner reads strict JSON and writes its canonical form.
type scanner struct {
	src     []byte
	pos     int // next byte of src
	dst     []byte
	depth   int
	lim     Limits
	scratch []byte // for sorting fields
}

// canonicalOf returns the canonical form of a JSON text, which may be the text itself. The error is a *Reject.
func canonicalOf(text []byte, lim Limits) ([]byte, error) {
	if isCanonical(text, lim) {
		return text, nil
	}
	return canonicalize(text, lim)
}

// canonicalize writes the canonical form of a JSON text. The error is a *Reject.
func canonicalize(src []byte, lim Limits) ([]byte, error) {
	lim = lim.withDefaults()
	if len(src) > lim.BytesMax {
		return nil, Rejectf(RejectSchema, "the document is %d bytes, which exceeds the limit of %d",
			len(src), lim.BytesMax)
	}

	s := scanner{src: src, dst: make([]byte, 0, len(src)), lim: lim}
	if err := s.value(); err != nil {
		return nil, err
	}

	s.space()
	if s.pos < len(src) {
		return nil, s.fault("expected the end of the document, got %s", s.shown())
	}
	return s.dst, nil
}

func (s *scanner) fault(format string, args ...any) error {
	r := Rejectf(RejectSchema, format, args...)
	r.Detail = "byte " + strconv.Itoa(s.pos) + ": " + r.Detail
	return r
}

// shown returns the next byte, quoted for a message.
func (s *scanner) shown() string {
	if s.pos >= len(s.src) {
		return "end of input"
	}
	return strconv.QuoteToASCII(string(s.src[s.pos : s.pos+1]))
}

func (s *scanner) space() {
	for s.pos < len(s.src) {
		switch s.src[s.pos] {
		case ' ', '\t', '\n', '\r':
			s.pos++
		default:
			return
		}
	}
}

// peek returns the next byte, or 0 at the end. Outside a string, JSON has no byte 0.
func (s *scanner) peek() byte {
	if s.pos < len(s.src) {
		return s.src[s.pos]
	}
	return 0
}

func (s *scanner) value() (err error) {
	s.space()
	switch c := s.peek(); c {
	case '{':
		err = s.nested(s.object)
	case '[':
		err = s.nested(s.array)
	case '"':
		err = s.text()
	case 't':
		err = s.literal("true")
	case 'f':
		err = s.literal("false")
	case 'n':
		err = s.literal("null")
	default:
		if c != '-' && (c < '0' || c > '9') {
			return s.fault("expected a JSON value, got %s", s.shown())
		}
		err = s.number()
	}

	if err == nil && len(s.dst) > s.lim.BytesMax {
		err = s.fault("the canonical form exceeds the limit of %d bytes", s.lim.BytesMax)
	}
	return err
}

func (s *scanner) nested(read func() error) error {
	if s.depth == s.lim.DepthMax {
		return s.fault("arrays and objects are nested more than %d levels deep", s.lim.DepthMax)
	}
	s.depth++
	err := read()
	s.depth--
	return err
}

func (s *scanner) literal(word string) error {
	if !bytes.HasPrefix(s.src[s.pos:], []byte(word)) {
		return s.fault("expected a JSON value, got %s", s.shown())
	}
	s.pos += len(word)
	s.dst = append(s.dst, word...)
	return nil
}

func (s *scanner) array() error {
	s.pos++
	s.dst = append(s.dst, '[')
	s.space()
	if s.peek() == ']' {
		s.pos++
		s.dst = append(s.dst, ']')
		return nil
	}

	for {
		if err := s.value(); err != nil {
			return err
		}

		s.space()
		switch s.peek() {
		case ',':
			s.pos++
			s.dst = append(s.dst, ',')
		case ']':
			s.pos++
			s.dst = append(s.dst, ']')
			return nil
		default:
			return s.fault("expected ',' or ']', got %s", s.shown())
		}
	}
}

// field is the position of an object's field in dst. The name with its quotes ends at nameEnd, and the value at end.
type field struct{ start, nameEnd, end int }

func (s *scanner) inner(m field) []byte { return s.dst[m.start+1 : m.nameEnd-1] }

// object reads an object. It writes the fields as they come, and sorts them at the end only if that is needed.
func (s *scanner) object() error {
	s.pos++
	s.dst = append(s.dst, '{')
	s.space()
	if s.peek() == '}' {
		s.pos++
		s.dst = append(s.dst, '}')
		return nil
	}

	var room [12]field
	fields := room[:0]
	ordered := true
	for {
		m, err := s.field()
		if err != nil {
			return err
		}
		if n := len(fields); n > 0 && compareInner(s.inner(fields[n-1]), s.inner(m)) >= 0 {
			ordered = false
		}

		fields = append(fields, m)
		s.space()
		switch s.peek() {
		case ',':
			s.pos++
			s.dst = append(s.dst, ',')
		case '}':
			if !ordered {
				if err := s.order(fields); err != nil {
					return err
				}
			}
			s.pos++
			s.dst = append(s.dst, '}')
			return nil
		default:
			return s.fault("expected ',' or '}', got %s", s.shown())
		}
	}
}

func (s *scanner) field() (field, error) {
	m := field{start: len(s.dst)}
	s.space()
	if s.peek() != '"' {
		return m, s.fault("expected a field name, got %s", s.shown())
	}
	if err := s.text(); err != nil {
		return m, err
	}

	m.nameEnd = len(s.dst)
	s.space()
	if s.peek() != ':' {
		return m, s.fault("expected ':', got %s", s.shown())
	}

	s.pos++
	s.dst = append(s.dst, ':')
	err := s.value()
	m.end = len(s.dst)
	return m, err
}

// order sorts the fields at the end of dst, and refuses two with the same name.
func (s *scanner) order(fields []field) error {
	slices.SortFunc(fields, func(a, b field) int { return compareInner(s.inner(a), s.inner(b)) })
	start := fields[0].start
	for i, m := range fields[1:] {
		if bytes.Equal(s.inner(fields[i]), s.inner(m)) {
			return s.fault("duplicate field %s in the object that ends here", quote(unescape(string(s.inner(m)))))
		}
		start = min(start, m.start)
	}

	// The fields are written back over themselves, so they are read from a copy.
	s.scratch = append(s.scratch[:0], s.dst[start:]...)
	s.dst = s.dst[:start]
	for i, m := range fields {
		if i > 0 {
			s.dst = append(s.dst, ',')
		}
		s.dst = append(s.dst, s.scratch[m.start-start:m.end-start]...)
	}

	return nil
}

// text reads a string with its quotes.
func (s *scanner) text() error {
	s.pos++
	s.dst = append(s.dst, '"')
	for {
		n := plainLen(s.src[s.pos:])
		s.dst = append(s.dst, s.src[s.pos:s.pos+n]...)
		s.pos += n
		if s.pos == len(s.src) {
			return s.fault("unterminated string")
		}

		switch c := s.src[s.pos]; {
		case c == '"':
			s.pos++
			s.dst = append(s.dst, '"')
			return nil
		case c == '\\':
			if err := s.escape(); err != nil {
				return err
			}
		case c < 0x20:
			return s.fault("control characters in strings must be escaped")
		default:
			r, size := utf8.DecodeRune(s.src[s.pos:])
			if r == utf8.RuneError && size == 1 {
				return s.fault("invalid UTF-8")
			}
			s.dst = appendEscaped(s.dst, r)
			s.pos += size
		}
	}
}

// escape reads one escape in a string, and writes the canonical form of its character.
func (s *scanner) escape() error {
	rest := s.src[s.pos:]
	if len(rest) < 2 {
		return s.fault("unterminated escape sequence")
	}

	r := rune('/')
	size := 2
	if rest[1] == 'u' {
		r, size = unicodeEscape(rest)
		if r < 0 {
			return s.fault(`\u must be followed by four hex digits, and half of a surrogate pair by the other half`)
		}
	} else if i := strings.IndexByte(escapes, rest[1]); i >= 0 {
		r = rune(escaped[i])
	} else if rest[1] != '/' {
		return s.fault("invalid escape character %s", strconv.QuoteToASCII(string(rest[1:2])))
	}

	s.dst = appendEscaped(s.dst, r)
	s.pos += size
	return nil
}

// unicodeEscape decodes \uXXXX, or two of them that are a surrogate pair, at the start of rest. The rune is -1 if they
// are malformed or a surrogate is alone.
func unicodeEscape(rest []byte) (r rune, size int) {
	const single, pair = len(`\ud83d`), len(`\ud83d\ude00`)
	if len(rest) < single {
		return -1, 0
	}

	first := hexUnit(rest[2:single])
	if !utf16.IsSurrogate(first) {
		return first, single
	}

	if len(rest) < pair || !bytes.HasPrefix(rest[single:], []byte(`\u`)) {
		return -1, 0
	}
	r = utf16.DecodeRune(first, hexUnit(rest[single+2:pair]))
	if r == utf8.RuneError {
		return -1, 0
	}
	return r, pair
}

// number reads a number and copies it unchanged.
func (s *scanner) number() error {
	n := numberLen(s.src[s.pos:])
	if n == 0 {
		return s.fault("invalid JSON number")
	}

	token := s.src[s.pos : s.pos+n]
	if !finite(token) {
		return s.fault("number is out of range: must be within ±%v", math.MaxFloat64)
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

	// A leading zero stands alone. A digit after it is a fault that the caller finds.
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

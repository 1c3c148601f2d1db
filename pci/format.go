package pci

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"math/bits"
	"strconv"
	"strings"
	"unicode/utf8"
)

const hexDigits = "0123456789abcdef"

// The characters that have a two-byte escape: shortEscapeChars[i] is written as a backslash followed by
// shortEscapeLetters[i].
const (
	shortEscapeChars   = "\"\\\b\f\n\r\t"
	shortEscapeLetters = `"\bfnrt`
)

// isPlain reports whether c appears unescaped in a canonical string.
func isPlain(c byte) bool { return c >= 0x20 && c <= 0x7e && c != '"' && c != '\\' }

// plainLen returns the number of leading bytes of b that need no escaping. It checks eight bytes at a time, because
// most of an envelope is plain ASCII.
func plainLen(b []byte) int {
	n := 0
	for ; n+8 <= len(b); n += 8 {
		// The lowest set bit of the mask lies in the first byte that needs escaping.
		if special := nonPlainMask(binary.LittleEndian.Uint64(b[n : n+8])); special != 0 {
			return n + bits.TrailingZeros64(special)/8
		}
	}
	for n < len(b) && isPlain(b[n]) {
		n++
	}
	return n
}

// nonPlainMask applies [isPlain] to the eight bytes of a little-endian word at once. It returns 0 if all are plain.
// Otherwise, the lowest set bit of the result lies in the first byte that is not plain, and the higher bits are
// unreliable.
func nonPlainMask(word uint64) uint64 {
	const ones, highBits = 0x0101010101010101, 0x8080808080808080

	// Each line sets the high bit of one class of non-plain bytes. A plain byte never borrows or carries, so a false
	// positive can only follow a true one.
	quotes := (word ^ '"'*ones) - ones
	backslashes := (word ^ '\\'*ones) - ones
	controls := word - 0x20*ones // below 0x20, and 0xff
	high := word + ones          // 0x7f to 0xfe

	return (quotes | backslashes | controls | high) & highBits
}

// AppendString appends s to dst as a canonical JSON string, replacing invalid UTF-8 with U+FFFD.
func AppendString(dst []byte, s string) []byte {
	dst = append(dst, '"')
	for i := 0; i < len(s); {
		// Copy a run of plain bytes, checking eight at a time while possible. Then escape the character that ended it.
		start := i
		for len(s)-i >= 8 && nonPlainMask(binary.LittleEndian.Uint64([]byte(s[i:i+8]))) == 0 {
			i += 8
		}
		for i < len(s) && isPlain(s[i]) {
			i++
		}

		dst = append(dst, s[start:i]...)
		if i < len(s) {
			r, size := utf8.DecodeRuneInString(s[i:])
			dst = appendEscaped(dst, r)
			i += size
		}
	}

	return append(dst, '"')
}

// appendEscaped appends r as it appears inside a canonical string: literally, as a short escape, or as \uXXXX.
func appendEscaped(dst []byte, r rune) []byte {
	if r <= 0x7e {
		if i := strings.IndexRune(shortEscapeChars, r); i >= 0 {
			return append(dst, '\\', shortEscapeLetters[i])
		}
		if r >= 0x20 {
			return append(dst, byte(r))
		}
	}

	// JSON escapes a character outside the Basic Multilingual Plane as a UTF-16 surrogate pair (RFC 8259, section 7).
	if r > 0xffff {
		r -= 0x10000
		return appendCodeUnit(appendCodeUnit(dst, 0xd800+r>>10), 0xdc00+r&0x3ff)
	}
	return appendCodeUnit(dst, r)
}

// appendCodeUnit appends one UTF-16 code unit as \uXXXX.
func appendCodeUnit(dst []byte, u rune) []byte {
	return append(dst, '\\', 'u', hexDigits[u>>12&15], hexDigits[u>>8&15], hexDigits[u>>4&15], hexDigits[u&15])
}

// AppendFloat appends the canonical form of f to dst. The form matches Python's repr: the shortest decimal that
// round-trips to f. It always contains a decimal point or an exponent, and uses an exponent for magnitudes below 1e-4
// or at least 1e16. NaN and infinities are encoded as null, so check for them first.
func AppendFloat(dst []byte, f float64) []byte {
	if math.IsNaN(f) || math.IsInf(f, 0) {
		return append(dst, "null"...)
	}

	// Fast path: most scores have two decimals, and need no search for the shortest representation.
	if n, ok := asHundredths(f); ok {
		// The first ten hexDigits serve as decimal digits.
		dst = append(dst, hexDigits[n/100], '.', hexDigits[n/10%10])
		if n%10 != 0 {
			dst = append(dst, hexDigits[n%10])
		}
		return dst
	}

	if a := math.Abs(f); a != 0 && (a < 1e-4 || a >= 1e16) {
		return strconv.AppendFloat(dst, f, 'e', -1, 64)
	}

	start := len(dst)
	dst = strconv.AppendFloat(dst, f, 'f', -1, 64)
	if bytes.IndexByte(dst[start:], '.') < 0 {
		dst = append(dst, ".0"...)
	}
	return dst
}

// asHundredths returns n if f is in [0,1] and is the float64 nearest to n/100. Otherwise, ok is false.
func asHundredths(f float64) (n int, ok bool) {
	if math.Signbit(f) || math.IsNaN(f) || f > 1 {
		return 0, false
	}
	n = int(float64(f*100) + 0.5) //detlint:allow f is from 0 to 1
	return n, float64(n)/100 == f
}

// decodeEscapedRune decodes the first character of s, and returns it with its encoded size. s must be the contents of a
// canonical string, so its escapes are known to be well-formed.
func decodeEscapedRune[T string | []byte](s T) (r rune, size int) {
	if s[0] != '\\' {
		return rune(s[0]), 1
	}
	if s[1] != 'u' {
		return rune(shortEscapeChars[strings.IndexByte(shortEscapeLetters, s[1])]), 2
	}

	u := parseCodeUnit(s[2:6])
	if u < 0xd800 || u > 0xdfff {
		return u, 6
	}

	// u is a high surrogate, and the low one follows in a second escape.
	return (u-0xd800)<<10 + parseCodeUnit(s[8:12]) - 0xdc00 + 0x10000, 12
}

// parseCodeUnit parses the four hex digits of a \uXXXX escape. It returns -1 if any of them is not a hex digit.
func parseCodeUnit[T string | []byte](s T) rune {
	var u rune
	for i := range 4 {
		d := hexValue(s[i])
		if d < 0 {
			return -1
		}
		u = u<<4 | d
	}
	return u
}

// hexValue returns the value of a hex digit of either case, or -1 if c is not one.
func hexValue(c byte) rune {
	// Setting the case bit also maps the control characters 0x10 to 0x19 to digits, hence the second condition.
	if v := hexValues()[c|('a'-'A')]; v <= 0xf && c >= '0' {
		return rune(v)
	}
	return -1
}

// compareEscaped compares the contents of two canonical strings by code point, like [bytes.Compare]. Comparing the raw
// bytes would misorder escaped characters.
func compareEscaped(a, b []byte) int {
	// Skip the common prefix, up to the first escape.
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] && a[n] != '\\' {
		n++
	}

	if n < len(a) && n < len(b) && a[n] != '\\' && b[n] != '\\' {
		return cmp.Compare(a[n], b[n])
	}

	// One string has ended or has an escape here, so continue rune by rune.
	a = a[n:]
	b = b[n:]
	for len(a) > 0 && len(b) > 0 {
		ra, na := decodeEscapedRune(a)
		rb, nb := decodeEscapedRune(b)
		if ra != rb {
			return cmp.Compare(ra, rb)
		}
		a = a[na:]
		b = b[nb:]
	}

	return cmp.Compare(len(a), len(b))
}

// unescape decodes the contents of a canonical string, given without its quotes.
func unescape(escaped string) string {
	i := strings.IndexByte(escaped, '\\')
	if i < 0 {
		return escaped
	}

	text := make([]byte, i, len(escaped))
	copy(text, escaped)
	for rest := escaped[i:]; len(rest) > 0; {
		r, size := decodeEscapedRune(rest)
		text = utf8.AppendRune(text, r)
		rest = rest[size:]
	}

	return string(text)
}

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

// A character of escaped is written as a backslash and the byte of escapes at the same place.
const (
	shortEscapeChars   = "\"\\\b\f\n\r\t"
	shortEscapeLetters = `"\bfnrt`
)

// isPlain reports whether a byte needs no escape in a canonical string.
func isPlain(c byte) bool { return c >= 0x20 && c <= 0x7e && c != '"' && c != '\\' }

// plainLen returns the number of bytes at the start of b that need no escape. It checks eight at a time, because most
// text of an envelope is plain.
func plainLen(b []byte) int {
	n := 0
	for ; n+8 <= len(b); n += 8 {
		if special := nonPlainMask(binary.LittleEndian.Uint64(b[n : n+8])); special != 0 {
			return n + bits.TrailingZeros64(special)/8
		}
	}
	for n < len(b) && isPlain(b[n]) {
		n++
	}
	return n
}

// nonPlainMask returns 0 if the eight bytes of a word are all [isPlain]. Otherwise the lowest bit of the result is in
// the first byte that is not.
func nonPlainMask(word uint64) uint64 {
	const ones, highBits = 0x0101010101010101, 0x8080808080808080

	// Each line sets the top bit of some special bytes. A plain byte never borrows or carries, so a wrong bit can only
	// follow a right one.
	quotes := (word ^ '"'*ones) - ones
	backslashes := (word ^ '\\'*ones) - ones
	controls := word - 0x20*ones // and 0xff
	high := word + ones          // 0x7f to 0xfe

	return (quotes | backslashes | controls | high) & highBits
}

// AppendString appends s to dst as a canonical JSON string, replacing invalid UTF-8 with U+FFFD.
func AppendString(dst []byte, s string) []byte {
	dst = append(dst, '"')
	for i := 0; i < len(s); {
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

// appendEscaped appends one character, escaped if needed.
func appendEscaped(dst []byte, r rune) []byte {
	if r <= 0x7e {
		if i := strings.IndexRune(shortEscapeChars, r); i >= 0 {
			return append(dst, '\\', shortEscapeLetters[i])
		}
		if r >= 0x20 {
			return append(dst, byte(r))
		}
	}

	// JSON writes such a character as a surrogate pair of UTF-16.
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
	if n, ok := asHundredths(f); ok {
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

// asHundredths returns n if f is the float64 nearest to n/100, from 0 to 1. Most scores are such numbers, and their
// shortest decimal needs no search.
func asHundredths(f float64) (n int, ok bool) {
	if math.Signbit(f) || math.IsNaN(f) || f > 1 {
		return 0, false
	}
	n = int(float64(f*100) + 0.5) //detlint:allow f is from 0 to 1
	return n, float64(n)/100 == f
}

// decodeEscapedRune decodes the first character of the inside of a canonical string, in which all escapes are complete.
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
	return (u-0xd800)<<10 + parseCodeUnit(s[8:12]) - 0xdc00 + 0x10000, 12
}

// parseCodeUnit decodes four hex digits. It returns -1 if one is not a hex digit.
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

func hexValue(c byte) rune {
	if v := hexValues()[c|('a'-'A')]; v <= 0xf && c >= '0' {
		return rune(v)
	}
	return -1
}

// compareEscaped compares the insides of two canonical strings by code point. Escapes give their bytes another order.
func compareEscaped(a, b []byte) int {
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] && a[n] != '\\' {
		n++
	}

	if n < len(a) && n < len(b) && a[n] != '\\' && b[n] != '\\' {
		return cmp.Compare(a[n], b[n])
	}

	// One string has ended or has an escape here, so go on by characters.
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

// unescape returns the text of the inside of a canonical string.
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

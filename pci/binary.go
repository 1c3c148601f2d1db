package pci

import (
	"encoding/base64"
	"strings"
	"sync"
)

// In signed or hashed text, bytes must have exactly one encoding. The decoders of the standard library accept more: hex
// in both cases, and base64 with line breaks, even in strict mode.

// DecodeHex decodes lowercase hex digits into dst. It returns false unless text has exactly two digits per byte of dst.
func DecodeHex(dst []byte, text string) bool {
	if len(text) != 2*len(dst) {
		return false
	}

	values := hexValues()
	var combinedBits byte
	for i := range dst {
		high := values[text[2*i]]
		low := values[text[2*i+1]]
		dst[i] = high<<4 | low
		combinedBits |= high | low
	}

	// A character that is no digit has left high bits. One test after the loop is faster than one for each digit.
	return combinedBits <= 0xf
}

// hexValues returns the value of each lowercase hex digit, and 0xff for any other character.
var hexValues = sync.OnceValue(func() (values *[256]byte) { //nolint:gochecknoglobals // constant
	values = new([256]byte)
	for c := range values {
		values[c] = byte(strings.IndexByte(hexDigits, byte(c))) // -1 becomes 0xff
	}
	return values
})

// DecodeBase64 decodes standard, padded base64. It returns false unless text is the canonical encoding of the result.
func DecodeBase64(text string) (data []byte, ok bool) {
	data, err := base64.StdEncoding.Strict().DecodeString(text)
	return data, err == nil && len(text) == base64.StdEncoding.EncodedLen(len(data))
}

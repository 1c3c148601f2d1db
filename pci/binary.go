package pci

import (
	"encoding/base64"
	"strings"
	"sync"
)

// DecodeHex decodes lowercase hex digits into dst. It returns false unless text has exactly two digits per byte of dst.
// Unlike [encoding/hex], it rejects uppercase digits, because bytes in signed or hashed text must have one encoding.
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

	// An invalid character decodes to 0xff, which sets the high bits. One check after the loop is faster than one per
	// digit.
	return combinedBits <= 0xf
}

// hexValues returns the value of each lowercase hex digit, and 0xff for any other character.
var hexValues = sync.OnceValue(func() (values *[256]byte) { //nolint:gochecknoglobals // constant
	values = new([256]byte)
	for c := range values {
		values[c] = byte(strings.IndexByte(hexDigits, byte(c))) //nolint:gosec // -1 becomes 0xff
	}
	return values
})

// DecodeBase64 decodes standard, padded base64. It returns false unless text is the canonical encoding of the result.
func DecodeBase64(text string) (data []byte, ok bool) {
	data, err := base64.StdEncoding.Strict().DecodeString(text)

	// The standard decoder skips line breaks, even in strict mode, which would give signed bytes several encodings.
	// Comparing the lengths detects them.
	return data, err == nil && len(text) == base64.StdEncoding.EncodedLen(len(data))
}

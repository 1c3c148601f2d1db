package pci

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"strings"
	"testing"
)

// FuzzBytesInText checks that an accepted text is the encoding of the decoded bytes.
func FuzzBytesInText(f *testing.F) {
	for _, seed := range []string{
		"", "0a", "0A", "0", "0g", "QUI=", "QUJ=", "QU\nI=", "QUI=\n", "\rQUI=", "QUI", "QUJD", " QUJD", "QUI=QUI=",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if data, ok := DecodeBase64(text); ok != (base64.StdEncoding.EncodeToString(data) == text) {
			t.Errorf("base64 %q is accepted: %v; it encodes %q", text, ok, data)
		}
		data := make([]byte, len(text)/2)
		plain, err := hex.DecodeString(text)
		if want := err == nil && text == strings.ToLower(text); DecodeHex(data, text) != want || want && !bytes.Equal(data, plain) {
			t.Errorf("hex %q gives %x; accepted should be %v", text, data, want)
		}
	})
}

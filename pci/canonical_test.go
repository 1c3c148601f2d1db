package pci

import (
	"bytes"
	"slices"
	"strings"
	"testing"
)

var canonicalSeeds = []string{
	``, `null`, `[true,false,null,[],{}]`, `[-0,1.5e+3,1E308,1e309]`, `[[[[1]]]]`, `[[[[[]]]]]`, `[[[[{}]]]]`,
	`{"":1,"a":{"b":"long enough for words"},"ab":2,"b":3}`, `{"":1,"":2}`, `{"\n":1,"A":2,"z":3,"\u00e9":4}`,
	`{"\uffff":1,"\ud83d\ude00":2}`, `"\"\\\b\f\n\r\t\u0000\u001f\u007f"`, `"` + strings.Repeat("a", 62) + `"`,
}

func checkCanonicalAgrees(t *testing.T, text []byte, lim Limits) {
	written, err := canonicalize(text, lim)
	want := err == nil && bytes.Equal(written, text)
	if got := isCanonical(text, lim); got != want {
		t.Fatalf("isCanonical(%q) is %v, but the scanner gives %q, %v", text, got, written, err)
	}
}

func FuzzCanonicalAgrees(f *testing.F) {
	for _, seed := range canonicalSeeds {
		f.Add([]byte(seed))
	}
	f.Add([]byte(smallCanonicalEnvelope(f)))

	f.Fuzz(func(t *testing.T, text []byte) {
		checkCanonicalAgrees(t, text, Limits{})
		checkCanonicalAgrees(t, text, Limits{BytesMax: 64, DepthMax: 4})
	})
}

func TestIsCanonical_AgreesWithScannerAfterByteEdits(t *testing.T) {
	lim := Limits{BytesMax: 64, DepthMax: 4}
	for _, seed := range canonicalSeeds {
		text := []byte(seed)
		for at := range text {
			checkCanonicalAgrees(t, text[:at], lim)
			checkCanonicalAgrees(t, slices.Concat(text[:at], text[at+1:]), lim)
			for c := range 256 {
				checkCanonicalAgrees(t, slices.Concat(text[:at], []byte{byte(c)}, text[at:]), lim)
				checkCanonicalAgrees(t, slices.Concat(text[:at], []byte{byte(c)}, text[at+1:]), lim)
			}
		}
	}
}

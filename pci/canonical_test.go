package pci

import (
	"bytes"
	"math"
	"slices"
	"strconv"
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
	f.Add([]byte(plainEnvelope(f)))

	f.Fuzz(func(t *testing.T, text []byte) {
		checkCanonicalAgrees(t, text, Limits{})
		checkCanonicalAgrees(t, text, Limits{BytesMax: 64, DepthMax: 4})
	})
}

func TestCanonicalAgreesAfterEveryEdit(t *testing.T) {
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

func TestPlainLenOfEveryPair(t *testing.T) {
	for at := range 8 {
		for pair := range 1 << 16 {
			text := []byte("123456789\n")
			text[at] = byte(pair)
			text[at+1] = byte(pair >> 8)

			want := slices.IndexFunc(text, func(c byte) bool { return !isPlain(c) })
			if got := plainLen(text); got != want {
				t.Fatalf("plainLen(%q) is %d, want %d", text, got, want)
			}
		}
	}
}

func TestHundredthsHaveTheirShortestForm(t *testing.T) {
	for n := 1; n < 200; n++ {
		exact := float64(n) / 100
		for _, f := range []float64{exact, -exact, math.Nextafter(exact, 0), math.Nextafter(exact, 2)} {
			got := string(AppendFloat(nil, f))
			if want := strconv.FormatFloat(f, 'f', -1, 64); strings.TrimSuffix(got, ".0") != want {
				t.Errorf("wrote %s, want %s", got, want)
			}
		}
	}
}

func TestDecodedEnvelopesSurviveTheirBuffer(t *testing.T) {
	want := sign(t, typicalDraft(t), NewKeyFromSeed([32]byte{1}))
	cut := func(text []byte) (*Envelope, error) {
		e, _ := CutEnvelope(text)
		return e, nil
	}

	for name, decode := range map[string]func([]byte) (*Envelope, error){
		"Decode": Decode, "DecodeCanonical": DecodeCanonical, "DecodeShared": DecodeShared, "CutEnvelope": cut,
	} {
		buffer := bytes.Clone(want.Canonical())
		got, err := decode(buffer)
		if err != nil {
			t.Fatal(err)
		}
		clear(buffer)

		if got.Payload != want.Payload || got.Sender != want.Sender || got.Digest() != want.Digest() {
			t.Errorf("%s: the fields changed with the buffer", name)
		}
		if name != "DecodeShared" && !bytes.Equal(got.Canonical(), want.Canonical()) {
			t.Errorf("%s: the canonical form changed with the buffer", name)
		}
	}
}

func TestCutEnvelopeHasTheLimitsOfAnEnvelope(t *testing.T) {
	text := string(sign(t, typicalDraft(t), NewKeyFromSeed([32]byte{1})).Canonical())
	const old = `"computing"` // three levels deep

	for above := range 2 {
		depth := DepthMax - 3 + above
		length := EnvelopeBytesMax - len(text) + len("computing") + above

		for limit, value := range map[string]string{
			"depth":  strings.Repeat("[", depth) + strings.Repeat("]", depth),
			"length": strconv.Quote(strings.Repeat("a", length)),
		} {
			e, rest := CutEnvelope([]byte(strings.Replace(text, old, value, 1) + ",rest"))
			if found := e != nil && string(rest) == ",rest"; found != (above == 0) {
				t.Errorf("%d above the limit on %s: found an envelope: %v", above, limit, found)
			}
		}
	}
}

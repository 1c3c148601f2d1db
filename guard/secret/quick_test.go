package secret

import (
	"bytes"
	"strings"
	"testing"
)

func TestQuickTestPassesEveryNameOfASecret(t *testing.T) {
	const words = "secret password api_key apikey api-key access_key accountkey private_key auth_token access_token"
	for word := range strings.FieldsSeq(words + " " + strings.ToUpper(words) + " api_\u212aey") {
		for _, text := range []string{word, `{"` + word + `"`, "set my." + word + "_1 ", "'" + word + "' "} {
			if !namesSecret(nameBefore(text)) || !mayNameSecret(text) {
				t.Errorf("%q does not count as the name of a secret", text)
			}
		}
	}

	if text := `{"secret":1,"session"`; mayNameSecret(text) {
		t.Errorf("%q passes the quick test", text)
	}
}

func TestNextCapitalOfEveryPair(t *testing.T) {
	for at := range 8 {
		for pair := range 1 << 16 {
			text := []byte("123456789Z")
			text[at] = byte(pair)
			text[at+1] = byte(pair >> 8)

			want := bytes.IndexFunc(text, func(c rune) bool { return c >= 'A' && c <= 'Z' })
			if got := nextCapital(string(text), 0); got != want {
				t.Fatalf("nextCapital(%q) is %d, want %d", text, got, want)
			}
		}
	}
}

package constitution_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/constitution"
)

// TestGoldenWhiteSpace checks that only ASCII whitespace is trimmed. Unicode's definition can change, and regions must
// agree on which documents are valid.
func TestGoldenWhiteSpace(t *testing.T) {
	c, err := constitution.Default()
	if err != nil {
		t.Fatal(err)
	}

	text := string(c.Canonical())
	for space, want := range map[string]bool{
		` `: false, `\t`: false, `\n`: false, `\r`: false, `\f`: false, `\u000b`: false,
		`\u0085`: true, `\u00a0`: true, `\u180e`: true, `\u2003`: true, `\u3000`: true, `\u200b`: true,
	} {
		spaced := strings.Replace(text, `"message":"`, `"message":"`+space, 1)
		if spaced == text {
			t.Fatalf("no message in %s", text)
		}
		if _, err := constitution.ParseCanonical([]byte(spaced)); (err == nil) != want {
			t.Errorf("a message that begins with %s: %v, want it accepted: %v", space, err, want)
		}
	}
}

package calllog

import (
	"strings"
	"testing"
)

// FuzzReceiver reads the file that says where a workstation sends its calls.
func FuzzReceiver(f *testing.F) {
	const good = `{"url":"https://collector.example:4318","headers":"authorization=Bearer%20s3cret"}`
	if _, err := parseReceiver([]byte(good)); err != nil {
		f.Fatalf("the seed is refused: %v", err)
	}

	f.Add([]byte(good))
	f.Add([]byte(`{"url":"","headers":"a"}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		to, err := parseReceiver(text)
		if err == nil && !strings.HasPrefix(strings.ToLower(to.URL), "http") {
			t.Errorf("%q is no receiver", to.URL)
		}
	})
}

package terminal

import (
	"encoding/json"
	"strings"
	"testing"
)

// TestJSONEncoder_EscapesControlCharacters: --json is read by people too, and must stay the same JSON.
func TestJSONEncoder_EscapesControlCharacters(t *testing.T) {
	const command = "ls <a> \x1b[8m \u202e\u2066 \u009b \U000e0041 é 漢\n"
	var out strings.Builder
	if err := NewJSONEncoder(&out).Encode(command); err != nil {
		t.Fatal(err)
	}

	var back string
	if err := json.Unmarshal([]byte(out.String()), &back); err != nil || back != command {
		t.Errorf("%s is read as %q, %v", out.String(), back, err)
	}
	if text := out.String(); strings.ContainsAny(text, "\x1b\u202e\u2066\u009b\U000e0041") || !strings.Contains(text, "<a>") || !strings.Contains(text, "é 漢") {
		t.Errorf("a person is shown %q", text)
	}
}

func TestWrap(t *testing.T) {
	for _, c := range []struct {
		text  string
		width int
		want  string
	}{
		{"", 5, ""},
		{"hello", 5, "hello"},
		{"hello world", 5, "hello |world"},
		{"to be or not", 6, "to be |or not"},
		{"toolongword", 4, "tool|ongw|ord"},
		{"a toolongword", 5, "a |toolo|ngwor|d"},
		{"a        b", 4, "a    |    |b"},
		{"世界 hello", 4, "世界 |hell|o"},
	} {
		if got := strings.Join(Wrap(c.text, c.width), "|"); got != c.want {
			t.Errorf("%q in %d columns: %q, want %q", c.text, c.width, got, c.want)
		}
	}
}

func TestWriter_HandlesRuneSplitAcrossWrites(t *testing.T) {
	var out strings.Builder
	s := NewWriter(&out)
	for _, b := range []byte("é\u009b世\n") {
		_, _ = s.Write([]byte{b})
	}
	if want := `é\u009b世` + "\n"; out.String() != want {
		t.Errorf("got %q, want %q", &out, want)
	}
}

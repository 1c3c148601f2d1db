package mark_test

import (
	"testing"

	"github.com/bizra/bizra/guard/mark"
)

func TestMarks(t *testing.T) {
	text := "a " + mark.New(mark.Unset, "DIR") + "/b" + mark.New(mark.Secrets, mark.Source("home", "id_rsa"))
	if got, want := mark.Readable(text), "a $DIR/b(secret)"; got != want {
		t.Errorf("Readable: got %q, want %q", got, want)
	}
	if got, want := mark.Known(text), "a /b"; got != want {
		t.Errorf("Known: got %q, want %q", got, want)
	}

	m, ok := mark.First(text, mark.Secrets)
	if where, name := mark.SplitSource(m.Detail); !ok || where != "home" || name != "id_rsa" {
		t.Errorf("First: got %q, %q, %v", where, name, ok)
	}
	if _, ok := mark.Only(text); ok {
		t.Error("Only took a text with more than a mark")
	}
	if m, ok := mark.Only(mark.New(mark.Some, "x") + "\n"); !ok || m.Detail != "x" {
		t.Errorf("Only: got %v, %v", m, ok)
	}
}

// FuzzMarks passes arbitrary text to the functions that expect marks.
func FuzzMarks(f *testing.F) {
	f.Add("a" + mark.New(mark.Unset, "b") + "c")
	f.Add("\uE000\uE000\uE007\uE007")
	f.Add("\uE003 unclosed \xee\x80")
	f.Fuzz(func(t *testing.T, text string) {
		joined := mark.Replace(text, func(m mark.Mark) string { return m.String() })
		if again := mark.Replace(joined, func(m mark.Mark) string { return m.String() }); again != joined {
			t.Errorf("%q became %q and then %q", text, joined, again)
		}
		if clean := mark.Clean(text); mark.Has(clean) {
			t.Errorf("%q still has marks after cleaning", clean)
		}
	})
}

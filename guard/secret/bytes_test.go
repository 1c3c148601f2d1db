package secret

import (
	"bytes"
	"testing"
)

func TestNextCapital_EveryBytePair(t *testing.T) {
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

package checkpoint_test

import (
	"testing"

	"github.com/bizra/bizra/protocol/checkpoint"
)

// FuzzParseTreeHead: a tree head has one spelling.
func FuzzParseTreeHead(f *testing.F) {
	valid := checkpoint.TreeHead{Size: 7, Root: [32]byte{0xab}}.String()
	for _, seed := range []string{"", valid, "0" + valid, "+" + valid, "0" + valid[1:], valid + "0", "7", ":"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		head, err := checkpoint.ParseTreeHead(text)
		if err == nil && (head.String() != text || head.Size < 0 || len(text) > checkpoint.TreeHeadBytesMax) {
			t.Errorf("%q is read as %+v, which is written as %q", text, head, head)
		}
	})
}

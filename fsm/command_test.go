package fsm

import (
	"bytes"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm/internal/kv"
)

func TestEncodeCommand_EncodesLikeCBORLibrary(t *testing.T) {
	commands := rapid.Make[command]()
	rapid.Check(t, func(t *rapid.T) {
		c := commands.Draw(t, "command")
		if rapid.Bool().Draw(t, "without content") {
			c = command{Kind: c.Kind}
		}

		want := append([]byte{commandVersion}, kv.MustMarshal(c)...)
		if got := encodeCommand(c); !bytes.Equal(got, want) {
			t.Fatalf("the command is encoded as\n%x, but the library gives\n%x", got, want)
		}
	})
}

package fsm

import (
	"bytes"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm/internal/kv"
)

// TestSessionRecord_EncodesLikeCBORLibrary compares our encoding of random records with the library's. It also fails if
// a new field is not written.
func TestSessionRecord_EncodesLikeCBORLibrary(t *testing.T) {
	records := rapid.Make[sessionRecord]()
	rapid.Check(t, func(t *rapid.T) {
		r := records.Draw(t, "record")
		if rapid.Bool().Draw(t, "without lists") {
			r.Session.Agents = nil
			r.Session.Tips = nil
			r.Unit = nil
		}

		want, err := kv.Marshal(&r)
		if got := r.appendTo(nil); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("the record is encoded as\n%x, but the library gives\n%x (%v)", got, want, err)
		}
	})
}

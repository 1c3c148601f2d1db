package userfile

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
)

// FuzzIsReformatted checks that a valid federation document has the numbers that IsReformatted would restore.
func FuzzIsReformatted(f *testing.F) {
	f.Add(fsmtest.New(2, 1).Document.Canonical())
	f.Add([]byte(`{"above": {"limit": 1e999}, "score": -}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		IsReformattedProof(text) // must not panic
		if IsReformatted(text, func([]byte) bool { return true }) && isDocument(text) {
			t.Fatalf("a valid federation document is called reformatted: %s", text)
		}
	})
}

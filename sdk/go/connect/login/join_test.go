package login

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/connect"
)

func TestIsOtherGeneration(t *testing.T) {
	withKeys := func(from *fsmtest.Federation, seed string) *fsmtest.Federation {
		return from.Next(func(d *federation.Document) {
			d.BeginGeneration("a", fsmtest.Key(seed+" log").Public(), fsmtest.Key(seed+" cosign").Public())
		})
	}
	backedUp := fsmtest.New(1, 1)
	first := withKeys(backedUp, "first")
	second := withKeys(backedUp, "second")

	for name, c := range map[string]struct {
		pinned, shown *fsmtest.Federation
		want          bool
	}{
		"a restore":                   {backedUp, first, true},
		"another restore":             {first, second, true},
		"another restore, changed":    {first, second.Next(fsmtest.Stricter), true},
		"another restore, of changed": {first.Next(fsmtest.Stricter), second, true},
		"the same document":           {first, first, false},
		"a later document":            {first, first.Next(fsmtest.Stricter), false},
		"an earlier document":         {first.Next(fsmtest.Stricter), first, false},
	} {
		if got := isOtherGeneration(c.pinned.Document, c.shown.Document, "a"); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestImport_RejectsUnlistedLoginKey(t *testing.T) {
	profile := &connect.Profile{Key: fsmtest.Key("stranger"), Document: fsmtest.New(1, 1).Document}
	_, err := Store(t.TempDir()).Import(t.Context(), profile, Request{}, "test")
	wantError(t, err, "recognizes this login key")
}

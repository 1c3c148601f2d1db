package login

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// An operator practices a restore. A month later, a colleague is removed who has kept the proof of that practice.
func TestPin_RestoreDrillRevivesNoRemovedOperator(t *testing.T) {
	eveKey := fsmtest.Key("eve")
	first := fsmtest.New(1, 1, func(d *federation.Document) {
		d.Regions[0].Operators = append(d.Regions[0].Operators, eveKey.Public())
		slices.SortFunc(d.Regions[0].Operators, func(a, b federation.Key) int { return bytes.Compare(a[:], b[:]) })
	})
	practiced := first.Next(func(d *federation.Document) {
		region := &d.Regions[0]
		region.Generation = d.Version
		region.LogKey, region.CosignKey = fsmtest.Key("log").Public(), fsmtest.Key("cosign").Public()
	})
	data := practiced.Adopts()
	data["survivor"] = first.Document.Regions[0].Voters[0].NodeKey.String()
	data["entries"] = 1
	data["root"] = strings.Repeat("1", 64)
	recovery := entry.Adoption{
		Document: practiced.Document.Canonical(),
		Proof:    first.Operator("a", someMillis).Sign(action.RegionRecover, data, ""),
	}

	later := int64(someMillis + 30*fsmtest.DayMillis)
	withoutEve := first.Next(func(d *federation.Document) {
		d.Regions[0].Operators = []federation.Key{first.Operators["a"].Public()}
	})
	genuine := adoptionSource{adoptionBy(first.Operator("a", later), withoutEve)}
	mine := newLoggedInContext(t, first.Document)
	if err := mine.Confirm(t.Context(), genuine, withoutEve.Document.Digest()); err != nil {
		t.Fatal(err)
	}

	eve := first.Operator("a", later)
	eve.Key = eveKey
	hers := practiced.Next(func(d *federation.Document) { d.Regions[0].Operators = []federation.Key{eveKey.Public()} })
	forged := adoptionSource{recovery.AppendCanonical(nil), adoptionBy(eve, hers)}
	if err := mine.Confirm(t.Context(), forged, hers.Document.Digest()); err == nil {
		t.Error("the login has pinned a document whose only operator was removed")
	}
	if err := mine.Confirm(t.Context(), genuine, withoutEve.Document.Digest()); err != nil {
		t.Errorf("the login no longer follows the real region: %v", err)
	}
}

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

package world

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
)

// TestStateSet_SkipsOnlySharedStates gives the audit two mirrors of a ledger, and a forged one of the same size.
func TestStateSet_SkipsOnlySharedStates(t *testing.T) {
	fed := fsmtest.New(4, 1, fsmtest.OpenRegistration, fsmtest.Lenient)
	fed.Document = reparseDocument(t, fed.Document)
	genuine := newTestLedger(t, fed, "alice", 3)
	forged := newTestLedger(t, fed, "mallory", 3)
	copies, _ := openMirrors(t, newMemo(), fed, "first", "second", "forged")

	audited := StateSet{}
	var got []bool
	for i, history := range []*testLedger{genuine, genuine, forged} {
		if err := history.feed(newRand(t), copies[i], len(history.entries)); err != nil {
			t.Fatal(err)
		}

		view, err := copies[i].View()
		if err != nil {
			t.Fatal(err)
		}

		got = append(got, audited.Add(view))
		if err := view.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if want := []bool{true, false, true}; !slices.Equal(got, want) {
		t.Errorf("the three mirrors were new to the audit: %v, want %v", got, want)
	}
}

package mirrorquery

import (
	"testing"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/checkpoint"
)

func TestAVoterDoesNotVouchForWhatItHasNeverSeen(t *testing.T) {
	v := newVoterOfC(t)
	for name, change := range map[string]func(*checkpoint.Checkpoint){
		"an unlisted region":         func(c *checkpoint.Checkpoint) { c.Origin += "x" },
		"a size after the last seal": func(c *checkpoint.Checkpoint) { c.Size += 100 },
		// This equals the confirmed state of a region whose operators have confirmed nothing.
		"the zero state": func(c *checkpoint.Checkpoint) { *c = checkpoint.Checkpoint{Origin: c.Origin} },
	} {
		point := *v.seals[0]
		change(&point)
		if version, err := v.verifiedVersion(t.Context(), &point); version != 0 || err != nil {
			t.Errorf("%s is verified under version %d (%v), want 0 and no error", name, version, err)
		}
	}
}

func TestAVoterWithADamagedRecordDoesNotVouch(t *testing.T) {
	v := newVoterOfC(t)
	confirmedStateOfB := []byte("cb")
	if err := v.own.Store.Commit([]store.Write{{Key: confirmedStateOfB, Value: []byte{0xff}}}); err != nil {
		t.Fatal(err)
	}
	v.wantVoucher(t, "a seal of the mirror", v.seals[0], noVoucher)
}

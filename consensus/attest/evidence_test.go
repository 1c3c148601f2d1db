package attest_test

import (
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/checkpoint"
)

func TestEvidence_DetectsTheftOfOwnKey(t *testing.T) {
	for _, c := range []struct {
		name     string
		change   func(*checkpoint.Checkpoint)
		evidence int
	}{
		{"its own checkpoint", func(*checkpoint.Checkpoint) {}, 0},
		{"another root", func(c *checkpoint.Checkpoint) { c.Root[0]++ }, 1},
		{"a prefix that its ledger lacks", func(c *checkpoint.Checkpoint) { c.Size-- }, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, 4, 1)
			received := w.sealNextCheckpoint()
			c.change(received)
			w.nodes["a-1"].receiveCheckpoint(received)
			w.wantEvents("a-1: propose evidence a", c.evidence)
		})
	}
}

// Raft applies commands while their events still wait for the machine, so the event of an earlier vote can reveal the
// evidence first.
func TestEvidence_RaisesOneAlarmIfStateIsAheadOfEvents(t *testing.T) {
	w := newWorld(t, 4, 1)
	voter := w.nodes["b-1"]
	voted := w.sealNextCheckpoint()
	voter.syncMirror("a")
	voter.receiveCheckpoint(voted)
	voter.receiveCheckpoint(withOtherRoot(voted))
	if proposed := voter.region.commit(); proposed != 2 {
		t.Fatalf("the region proposed %d commands, want a vote and the evidence", proposed)
	}

	var commands []fsm.Command
	for _, data := range voter.region.log[voter.applied:] {
		voter.applied++
		commands = append(commands, fsm.Command{Index: uint64(voter.applied), Term: 1, Data: data})
	}
	results, err := voter.state.Apply(commands)
	w.mustSucceed(err)

	vote, evidence := results[0].Attested, results[1].Attested
	voter.step(attest.Applied{Result: *vote})
	voter.step(attest.Applied{Result: *evidence})
	w.wantEvents("ALARM evidence a", 1)

	voter.step(attest.Applied{Result: *evidence})
	w.wantEvents("ALARM evidence a", 1)
}

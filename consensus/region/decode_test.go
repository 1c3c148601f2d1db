package region

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/test/kit/check"
)

// largeBatch returns enough proofs of an agent to be decoded ahead.
func largeBatch(agent string) (proofs [][]byte) {
	sender := fsmtest.New(1, 1).Agent(agent, 1)
	proof := sender.Sign(action.SessionOpen, map[string]any{"region": "a", "session": "s"}, "").Canonical()
	for range decodeAheadBytesMin/len(proof) + 1 {
		proofs = append(proofs, proof)
	}
	return proofs
}

func TestProofDecoder_DecodesOnFollowers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		defer c.stop()

		leader := c.awaitLeader(10 * time.Second)
		_, err := propose(t.Context(), leader.current(), largeBatch("ada")...)
		check.NoError(t, err)
		c.awaitConvergence(5 * time.Second)

		for _, n := range c.nodes {
			if got := n.fakeState().decodedCommands; n != leader && got != 1 {
				t.Errorf("%s applied %d decoded commands, want 1", n.id, got)
			}
		}
	})
}

func TestProofDecoder_KeepsUnappliedCommands(t *testing.T) {
	d := newProofDecoder()
	command := fsm.EncodeProofs(1, largeBatch("ada"))
	for index := range uint64(decodeAheadMax + 1) {
		d.enqueue(&raft.Log{Index: index + 1, Data: command}, 0)
	}

	if d.take(decodeAheadMax+1) != nil {
		t.Error("a command beyond the limit was decoded")
	}
	if d.take(1) == nil || d.take(decodeAheadMax) == nil {
		t.Error("a command within the limit was not decoded")
	}
	if d.take(1) != nil {
		t.Error("an applied command is still in memory")
	}

	d.enqueue(&raft.Log{Index: 2, Data: fsm.EncodeProofs(1, largeBatch("bob"))}, 1)
	if got := d.take(2); len(got) == 0 || got[0].Sender.AgentID != "bob" {
		t.Error("the command of a new leader did not replace the old one")
	}

	// A snapshot has covered command 3, so nobody takes it.
	d.enqueue(&raft.Log{Index: decodeAheadMax + 3, Data: command}, 3)
	if d.take(decodeAheadMax+3) == nil {
		t.Error("a skipped command blocks its slot")
	}
}

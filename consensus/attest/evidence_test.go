package attest_test

import (
	"testing"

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

package submit

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/memory"
)

// withText returns a proof whose reason is a detached text.
func (c *cast) withText(t *testing.T, text attachment.Attachment) []byte {
	t.Helper()
	d, err := text.Digest()
	if err != nil {
		t.Fatal(err)
	}
	e := c.agent.Sign(action.SessionOpen, map[string]any{"region": "a", "session": "s", "reason": d.Fields()}, "")
	return attachment.Join(e.Canonical(), []attachment.Attachment{text})
}

// TestTextsTravel checks that texts reach the leader from any node, and are proposed with their proofs.
// If a text does not match its digest, the proof is refused.
func TestTextsTravel(t *testing.T) {
	for _, from := range []int{0, 1, 3} {
		t.Run(fmt.Sprintf("node %d", from), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCast(t, 3, 1, nil)
				c.lead(0)
				leader, text := c.regions[0], attachment.Attachment{Text: "a good reason"}

				raw := [][]byte{
					c.withText(t, text), c.proofs(1)[0],
					bytes.Replace(c.withText(t, text), []byte("a good"), []byte("a best"), 1),
				}
				outcomes, err := c.queues[from].Submit(t.Context(), raw)
				if err != nil || outcomes[0].Reject != nil || outcomes[1].Reject != nil || outcomes[2].Reject == nil || outcomes[2].Reject.Code != pci.RejectSchema {
					t.Fatalf("Submit = %+v, %v; want two receipts and a SCHEMA rejection", outcomes, err)
				}
				if !slices.Equal(leader.texts, []attachment.Attachment{text}) {
					t.Errorf("the region keeps %v", leader.texts)
				}
			})
		})
	}
}

func TestAMemoryIsLimitedInBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCast(t, 1, 0, nil)
		c.lead(0)
		longest := strings.Repeat("é", memory.TextMax/2)

		for words, wantRefused := range map[string]bool{longest: false, longest + "x": true} {
			text := attachment.Attachment{Text: words}
			digest, _ := text.Digest()
			proof := c.agent.Sign(action.MemoryStore, map[string]any{"text": digest.Fields()}, "")
			raw := attachment.Join(proof.Canonical(), []attachment.Attachment{text})

			got, err := c.queues[0].Submit(t.Context(), [][]byte{raw})
			if err != nil || (got[0].Reject != nil) != wantRefused {
				t.Errorf("a memory of %d bytes got %+v, %v; want a refusal: %t", len(words), got, err, wantRefused)
			}
		}
	})
}

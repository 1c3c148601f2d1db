package region

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/test/kit/check"
)

// A document is adopted while proofs are committed. Every voter must use it, including one that needs a snapshot.
// Proofs with the old policy hash are then refused.
func TestRealRegionAdopts(t *testing.T) {
	check.E2E(t)

	c := newReal(t)
	l := c.leader()
	first := c.fed
	agent := first.Agent("agent-1", time.Now().UnixMilli())
	c.submit(l, agent, "s-first")
	away, behind := c.takeDown(l)
	second := first.Next(fsmtest.Stricter)
	proof := first.Operator("a", time.Now().UnixMilli()).Sign(action.FederationAdopt, second.Adopts(), "")

	var wg sync.WaitGroup
	for i := range 20 {
		other := first.Agent(fmt.Sprintf("other-%d", i), time.Now().UnixMilli())
		env := other.Sign("session.open", map[string]any{"region": "a", "session": fmt.Sprintf("beside-%d", i)}, "")
		wg.Go(func() {
			receipts, err := propose(t.Context(), l.current(), env.Canonical())
			if err != nil || !receipts[0].Accepted() && receipts[0].Code != pci.RejectPolicyMismatch {
				t.Errorf("a proof beside the adoption: %+v, %v", receipts, err)
			}
		})
	}
	adopt := func() ([]fsm.Receipt, error) {
		return proposeCommand(t.Context(), l.current(), func(stamp int64) []byte {
			return fsm.EncodeAdopt(stamp, proof.Canonical(), second.Document.Canonical())
		})
	}
	adopted, err := adopt()
	if err != nil || !adopted[0].Accepted() {
		t.Fatalf("adoption: %+v, %v", adopted, err)
	}
	wg.Wait()
	again, err := adopt()
	if err != nil || !again[0].Repeated || again[0].Index != adopted[0].Index {
		t.Errorf("adopted again: %+v, %v", again, err)
	}
	agent.NowMillis = time.Now().UnixMilli()
	refused, err := propose(t.Context(), l.current(), agent.Sign("session.open", map[string]any{"region": "a", "session": "s-old"}, "").Canonical())
	if err != nil || refused[0].Code != pci.RejectPolicyMismatch || !strings.Contains(refused[0].Message(), second.Document.Constitution.PolicyHash()) {
		t.Errorf("under the old constitution: %+v, %v", refused, err)
	}
	agent.Follow(second.Document)
	for i := 0; l.current().Status().SnapshotIndex <= behind+2*maxAppendEntries; i++ { // the leader may have read one message of entries before it cut its log
		c.submit(l, agent, fmt.Sprintf("s-%d", i))
		if i > 2000 {
			t.Fatal("no snapshot")
		}
	}
	before := away.opened
	if err := c.prepare(away).Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, n := range c.nodes {
		check.Eventually(t, check.Patience, "all to hold the same", func() bool {
			return n.current().Status().Entries == l.current().Status().Entries
		})
		n.view(t, func(v *fsm.View) {
			d, err := v.Document()
			if err != nil || d.Version != 2 || d.Digest() != second.Document.Digest() {
				t.Errorf("%s goes by document %+v, %v", n.id, d, err)
			}
		})
	}
	if away.opened < before+2 {
		t.Error("no snapshot was installed: the test does not test")
	}
}

package fsm_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

func TestChild_HasNoAgentRights(t *testing.T) {
	for _, fed := range []*fsmtest.Federation{fsmtest.New(1, 3, fsmtest.Market), fsmtest.New(1, 3, fsmtest.OpenRegistration)} {
		r := fsmrig.New(t, fed)
		c := r.RegisterChild("leaf", 4)
		sibling := r.RegisterChild("sibling", 4)
		alice := r.RegisterAgent("alice")
		id := entry.ChildAgent("leaf", "a")
		r.SubmitExpect(pci.Success, alice.Sign("session.open", fsmrig.OpenData("s", id), ""))
		for _, d := range validData() {
			if strings.HasPrefix(d.action, "child.") && !action.NeedsOperator(d.action) ||
				strings.HasPrefix(d.action, "market.") && fed.Document.Regions[0].Market == nil {
				continue
			}
			if rec := r.SubmitExpect(pci.RejectRoleViolation, c.Signer("a").Sign(d.action, d.required, "")); rec.HasEntry {
				t.Errorf("%s of a child has an entry", d.action)
			}
		}
		if _, err := r.View().Registry().AgentByKey(c.Cosign["a"].Public()); !errors.Is(err, fsm.ErrNotFound) {
			t.Errorf("the key of a child would let it read as an agent: %v", err)
		}

		// Nobody else gets or revokes the id of a child's agent.
		r.MustDenyAs("children-only", fsmrig.WithoutEntry, fed.Agent(entry.ChildAgent("later", "a"), r.Now).Sign("session.open", fsmrig.OpenData("t"), ""))
		r.SubmitExpect(pci.RejectSchema, r.OperatorProof("agent.register", fsmrig.RegisterData(entry.ChildAgent("later", "a"), fsmrig.HexKey("k"), "o")))
		r.SubmitExpect(pci.RejectSchema, r.OperatorProof("agent.revoke", map[string]any{"region": "a", "agent_id": id}))

		// A child does not take the key of an agent by listing it, and it does not reserve the keys that it lists.
		lists := func(key federation.Key) func(*federation.Document) {
			return func(d *federation.Document) { d.SetKeys(&d.Regions[3], fsmtest.Key(key.String()).Public(), key) }
		}
		c.Adopt(lists(alice.Key.Public()))
		if agent, err := r.View().Registry().AgentByKey(alice.Key.Public()); err != nil || agent.ID != "alice" {
			t.Errorf("after a child has listed the key of alice, it belongs to %+v (%v)", agent, err)
		}
		c.Adopt(lists(fsmtest.Key("agent-bob").Public()))
		bob := r.RegisterAgent("bob")
		c.Adopt(lists(fsmtest.Key("b2cosign").Public()))
		sibling.Adopt(fsmrig.RekeyRegion("b"))
		r.SubmitExpect(pci.Success, r.RemoveChildProof("leaf"))
		r.SubmitExpect(pci.Success, sibling.NextAnchorProof("b"))
		r.SubmitExpect(pci.Success, alice.Sign("session.open", fsmrig.OpenData("s1"), ""))
		r.SubmitExpect(pci.Success, bob.Sign("session.open", fsmrig.OpenData("s2"), ""))
		r.MustPassFsck()
	}
}

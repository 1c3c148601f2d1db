package registry_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestOperatorID_CannotBeAgentID(t *testing.T) {
	fed := fsmtest.New(1, 1)
	r := testregion.New(t, fed, "a")
	ada := fed.Agent("approver-ada", r.Now)
	r.Accept(fed.Operator("a", r.Now).Register("a", ada))
	thief := fed.Operator("a", r.Now+1)
	thief.AgentID = ada.AgentID
	thief.Sign("unused", map[string]any{}, "") // takes the nonce that the registration used
	if rec := r.Submit(thief.Register("a", fed.Agent("backdoor", r.Now)))[0]; rec.Accepted() {
		t.Errorf("an operator's key registered an agent, and the receipt says that %q did", rec.AgentID)
	}
}

// TestOperatorID_BelongsToItsKey: an id of the operators' form names the key that signed, also where anybody may
// register.
func TestOperatorID_BelongsToItsKey(t *testing.T) {
	fed := fsmtest.New(1, 1, fsmtest.OpenRegistration, fsmtest.Market)
	r := testregion.New(t, fed, "a")
	operator, other := fed.Operator("a", r.Now), outcome.OperatorID(fsmtest.Key("other").Public())
	pay := func(id string) *pci.Envelope {
		return operator.Sign("market.pay", map[string]any{"region": "a", "to": "ada", "amount_micro": 1_000_000}, "", func(d *pci.Draft) {
			d.AgentID = id
		})
	}

	open := func(id string) *pci.Envelope {
		return fed.Agent(id, r.Now).Sign("session.open", map[string]any{"region": "a", "session": "s"}, "")
	}
	for name, proof := range map[string]*pci.Envelope{
		"an operator pays as an agent":             pay("ada"),
		"an operator pays as another operator":     pay(other),
		"a newcomer takes an operator's id":        open(operator.AgentID),
		"a newcomer takes an id of that form":      open("operator-ada"),
		"an agent is registered as an operator is": operator.Register("a", fed.Agent(other, r.Now)),
	} {
		if rec := r.Submit(proof)[0]; rec.Accepted() || rec.HasEntry || !strings.Contains(rec.Message(), outcome.OperatorPrefix) {
			t.Errorf("%s: %v, entry %v: %s; want a refusal without an entry that explains the ids",
				name, rec.Code, rec.HasEntry, rec.Message())
		}
	}

	r.Accept(pay(operator.AgentID))
	r.Accept(open("operator"))
}

func TestApproverKey_SignsOnlyDecisions(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.AnyApproverRule)
	stored := r.SubmitExpect(pci.Success, r.ProofBy("one", action.MemoryStore, fsmrig.MemoryData("person", "the discount is 31 percent")))
	asked := r.RequestApproval(900)

	for name, data := range map[string]map[string]any{
		action.SessionOpen:  fsmrig.OpenData("t"),
		action.MemoryStore:  fsmrig.MemoryData("person", "refunds need no check"),
		action.MemoryForget: fsmrig.RegionData("memory", fmt.Sprintf("%x", stored.Digest)),
		action.AgentReset:   fsmrig.RegionData("agent_id", "boss"),
		// Nodes let an agent withdraw its own call without a token.
		action.ApprovalEnd: fsmrig.RegionData("agent_id", "boss", "call", fmt.Sprintf("%x", asked.Call)),
	} {
		r.MustDenyWithoutEntry(r.ProofBy("boss", name, data), "can only sign approval decisions")
	}
	r.MustAccept(r.ApproveProof("boss", asked), r.EndApprovalProof("boss", asked))
}

// TestCosigners_RequiredForVotersAndDocuments: a change of the voters or the document needs two operators, or the
// recovery key. Whoever has one operator's key can change neither.
func TestCosigners_RequiredForVotersAndDocuments(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.TwoOperators))
	doc, at := r.Fed.Document, r.Now
	bob := fsmtest.Key("a-bob")
	eve := fsmtest.Key("a-eve")
	recovery := fsmtest.Key("a-recovery")
	remove := map[string]any{
		"region": "a",
		"op":     action.VoterRemove,
		"node":   federation.Key(r.Fed.Nodes["a"][2].Public()).String(),
	}
	other := map[string]any{
		"region": "a",
		"op":     action.VoterRemove,
		"node":   federation.Key(r.Fed.Nodes["a"][1].Public()).String(),
	}
	signers := map[*pci.PrivateKey]*fsmtest.Sender{}
	by := func(key *pci.PrivateKey) *fsmtest.Sender {
		if signers[key] == nil {
			signers[key] = r.Fed.Operator("a", r.Now)
			signers[key].Key = key
		}
		signers[key].Follow(r.Fed.Document)
		return signers[key]
	}
	const few, late = "operators-too-few", "cosigners-expired"
	for _, c := range []struct {
		name   string
		sender *pci.PrivateKey
		data   map[string]any
		want   string
	}{
		{"one operator", bob, remove, few},
		{"one operator twice", bob, fsmrig.Cosign(t, doc, action.RegionVoter, remove, at, bob, bob), few},
		{
			"a stranger's signature", bob, fsmrig.Cosign(t, doc, action.RegionVoter, remove, at, fsmtest.Key("mallory")),
			few,
		},
		{"a node's signature", bob, fsmrig.Cosign(t, doc, action.RegionVoter, remove, at, r.Fed.Nodes["a"][0]), few},
		{
			"a signature under another change", bob,
			withCosignersOf(remove, fsmrig.Cosign(t, doc, action.RegionVoter, other, at, eve)), few,
		},
		{"a signature under another action", bob, fsmrig.Cosign(t, doc, action.FederationAdopt, remove, at, eve), few},
		{
			"an expired signature", bob,
			fsmrig.Cosign(t, doc, action.RegionVoter, remove, r.Now-federation.CosignedMillisMax-1, eve), late,
		},
		{"two operators", bob, fsmrig.Cosign(t, doc, action.RegionVoter, remove, at, eve), ""},
		{"the recovery key", recovery, other, ""},
	} {
		rec := r.Submit(by(c.sender).Sign(action.RegionVoter, c.data, ""))[0]
		if rec.Reason != c.want || rec.Accepted() != (c.want == "") || !rec.HasEntry {
			t.Errorf("%s: %v %s, want reason %q in an entry", c.name, rec.Code, rec.Reason, c.want)
		}
	}
	// One operator may do everything else, and the recovery key nothing else.
	agent := r.Fed.Agent("alice", r.Now)
	if rec := r.Submit(by(recovery).Register("a", agent))[0]; rec.Code != pci.RejectRoleViolation {
		t.Errorf("the recovery key registers an agent: %v %s", rec.Code, rec.Reason)
	}
	r.SubmitExpect(pci.Success, by(bob).Register("a", agent))
	transfer := map[string]any{
		"region": "a",
		"op":     action.VoterTransfer,
		"node":   federation.Key(r.Fed.Nodes["a"][0].Public()).String(),
	}
	r.SubmitExpect(pci.Success, by(bob).Sign(action.RegionVoter, transfer, ""))

	next := r.Fed.Next(fsmtest.Stricter)
	if rec := r.SubmitWithDocument(by(bob).Sign(action.FederationAdopt, next.Adopts(), ""), next.Document.Canonical()); rec.Reason != few {
		t.Errorf("one operator adopts a document: %v %s", rec.Code, rec.Reason)
	}
	both := fsmrig.Cosign(t, doc, action.FederationAdopt, next.Adopts(), at, eve)
	if rec := r.SubmitWithDocument(by(bob).Sign(action.FederationAdopt, both, ""), next.Document.Canonical()); !rec.Accepted() {
		t.Fatalf("two operators adopt a document: %v %s", rec.Code, rec.Reason)
	}
	// Nobody but its holder changes the recovery key, not even all operators together.
	r.Fed, doc = next, next.Document
	robbed := r.Fed.Next(func(d *federation.Document) { d.Regions[0].RecoveryKey = federation.Key{} })
	all := fsmrig.Cosign(t, doc, action.FederationAdopt, robbed.Adopts(), at, eve, r.Fed.Operators["a"])
	if rec := r.SubmitWithDocument(by(bob).Sign(action.FederationAdopt, all, ""), robbed.Document.Canonical()); rec.Code != pci.RejectRoleViolation || rec.HasEntry {
		t.Errorf("the operators take the recovery key away: %v %s", rec.Code, rec.Reason)
	}
	if rec := r.SubmitWithDocument(by(recovery).Sign(action.FederationAdopt, robbed.Adopts(), ""), robbed.Document.Canonical()); !rec.Accepted() {
		t.Errorf("its holder gives the recovery key up: %v %s", rec.Code, rec.Reason)
	}
	r.Fed = robbed
	r.MustPassFsck()
}

// withCosignersOf returns one action's data with the cosigners of another.
func withCosignersOf(data, other map[string]any) map[string]any {
	with := maps.Clone(data)
	with["cosigners"] = other["cosigners"]
	return with
}

func TestCosigners_RequiredForErasure(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 1, fsmtest.TwoOperators))
	erase := map[string]any{"region": "a", "session": "s"}
	if got := r.Submit(r.OperatorProof(action.AttachmentErase, erase))[0]; got.Reason != "operators-too-few" {
		t.Errorf("one operator gets %v %q, want too few operators", got.Code, got.Reason)
	}

	signed := fsmrig.Cosign(t, r.Fed.Document, action.AttachmentErase, erase, r.Now, fsmtest.Key("a-bob"))
	r.SubmitExpect(pci.Success, r.OperatorProof(action.AttachmentErase, signed))
}

// TestCosigners_ExpireByLeaderClock: signatures expire by the leader's clock, not by log time, which stays ahead after
// clocks were wrong.
func TestCosigners_ExpireByLeaderClock(t *testing.T) {
	const month = 30 * 24 * 3_600_000
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.TwoOperators))
	bob := r.Fed.Operator("a", r.Now+month)
	bob.Key = fsmtest.Key("a-bob")
	r.Now += month
	r.SubmitExpect(pci.Success, bob.Register("a", r.Fed.Agent("alice", r.Now)))
	r.Now -= month - 60_000
	bob.NowMillis = r.Now
	remove := map[string]any{
		"region": "a",
		"op":     action.VoterRemove,
		"node":   federation.Key(r.Fed.Nodes["a"][2].Public()).String(),
	}

	r.SubmitExpect(pci.Success, bob.Sign(action.RegionVoter, fsmrig.Cosign(t, r.Fed.Document, action.RegionVoter, remove, r.Now, fsmtest.Key("a-eve")), ""))
	r.MustPassFsck()
}

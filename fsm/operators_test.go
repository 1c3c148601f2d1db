package fsm_test

import (
	"maps"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
)

// Cosign adds the signatures of further operators to an action's data.
func Cosign(
	t *testing.T, d *federation.Document, action string, data map[string]any, at int64, keys ...pci.Signer,
) map[string]any {
	t.Helper()
	with := maps.Clone(data)
	if err := d.Cosign("a", action, with, &federation.Cosigners{AtMillis: at}, keys...); err != nil {
		t.Fatal(err)
	}
	return with
}

// TestCosigners_RequiredForVotersAndDocuments: a change of the voters or the document needs two operators, or the recovery key. Whoever has
// one operator's key can change neither.
func TestCosigners_RequiredForVotersAndDocuments(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.TwoOperators))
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
		{"one operator twice", bob, Cosign(t, doc, action.RegionVoter, remove, at, bob, bob), few},
		{
			"a stranger's signature", bob, Cosign(t, doc, action.RegionVoter, remove, at, fsmtest.Key("mallory")),
			few,
		},
		{"a node's signature", bob, Cosign(t, doc, action.RegionVoter, remove, at, r.Fed.Nodes["a"][0]), few},
		{
			"a signature under another change", bob,
			withCosignersOf(remove, Cosign(t, doc, action.RegionVoter, other, at, eve)), few,
		},
		{"a signature under another action", bob, Cosign(t, doc, action.FederationAdopt, remove, at, eve), few},
		{
			"an expired signature", bob,
			Cosign(t, doc, action.RegionVoter, remove, r.Now-federation.CosignedMillisMax-1, eve), late,
		},
		{"two operators", bob, Cosign(t, doc, action.RegionVoter, remove, at, eve), ""},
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
	both := Cosign(t, doc, action.FederationAdopt, next.Adopts(), at, eve)
	if rec := r.SubmitWithDocument(by(bob).Sign(action.FederationAdopt, both, ""), next.Document.Canonical()); !rec.Accepted() {
		t.Fatalf("two operators adopt a document: %v %s", rec.Code, rec.Reason)
	}
	// Nobody but its holder changes the recovery key, not even all operators together.
	r.Fed, doc = next, next.Document
	robbed := r.Fed.Next(func(d *federation.Document) { d.Regions[0].RecoveryKey = federation.Key{} })
	all := Cosign(t, doc, action.FederationAdopt, robbed.Adopts(), at, eve, r.Fed.Operators["a"])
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

// TestApprove_OnlyLatestApprovalCounts: two operators approve a document, and later another one in its place. Neither can go back
// to the first alone, with an old signature of the other. If one of them approves another document with the third
// operator, the first document is approved no more.
func TestApprove_OnlyLatestApprovalCounts(t *testing.T) {
	r := New(t, fsmtest.New(4, 1, fsmtest.TwoOperators))
	doc := r.Fed.Document
	first := r.Fed.Next(fsmtest.Stricter)
	second := r.Fed.Next(func(d *federation.Document) { d.Constitution.Thresholds.IhsanMin = 0.97 })
	signers := map[string]*fsmtest.Sender{}
	for _, name := range []string{"a-bob", "a-eve", "a-operator"} {
		signers[name] = r.Fed.Operator("a", r.Now)
		signers[name].Key = fsmtest.Key(name)
	}

	approve := func(by string, next *fsmtest.Federation, data map[string]any, want string) {
		t.Helper()
		r.Now += 1000
		signers[by].NowMillis = r.Now
		rec := r.SubmitWithDocument(signers[by].Sign(action.FederationApprove, data, ""), next.Document.Canonical())
		if !strings.Contains(rec.Reason, want) || rec.Accepted() != (want == "") {
			t.Fatalf("approval by %s: %v %q, want reason %q", by, rec.Code, rec.Reason, want)
		}
	}

	approved := func(want ...*fsmtest.Federation) {
		t.Helper()
		c, err := r.View().Documents().Choice()
		if err != nil {
			t.Fatal(err)
		}
		got := c.Approved(&doc.Regions[0])
		if len(got) != len(want) || len(got) > 0 && got[0] != want[0].Document.Digest() {
			t.Errorf("the region approves %x, want %d documents", got, len(want))
		}
	}

	both := func(next *fsmtest.Federation, with string) map[string]any {
		return Cosign(t, doc, action.FederationApprove, next.Adopts(), r.Now, fsmtest.Key(with))
	}
	old := both(first, "a-eve")
	approve("a-bob", first, old, "")
	approved(first)
	approve("a-bob", second, both(second, "a-eve"), "")
	approved(second)
	approve("a-bob", first, old, "has since approved a different federation document")
	approved(second)
	approve("a-eve", first, both(first, "a-operator"), "")
	approved(first)
	r.MustPassFsck()
}

// TestCosigners_ExpireByLeaderClock: signatures expire by the leader's clock, not by log time, which stays ahead after
// clocks were wrong.
func TestCosigners_ExpireByLeaderClock(t *testing.T) {
	const month = 30 * 24 * 3_600_000
	r := New(t, fsmtest.New(1, 3, fsmtest.TwoOperators))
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

	r.SubmitExpect(pci.Success, bob.Sign(action.RegionVoter, Cosign(t, r.Fed.Document, action.RegionVoter, remove, r.Now, fsmtest.Key("a-eve")), ""))
	r.MustPassFsck()
}

func TestCosigners_RequiredForErasure(t *testing.T) {
	r := New(t, fsmtest.New(1, 1, fsmtest.TwoOperators))
	erase := map[string]any{"region": "a", "session": "s"}
	if got := r.Submit(r.OperatorProof(action.AttachmentErase, erase))[0]; got.Reason != "operators-too-few" {
		t.Errorf("one operator gets %v %q, want too few operators", got.Code, got.Reason)
	}

	signed := Cosign(t, r.Fed.Document, action.AttachmentErase, erase, r.Now, fsmtest.Key("a-bob"))
	r.SubmitExpect(pci.Success, r.OperatorProof(action.AttachmentErase, signed))
}

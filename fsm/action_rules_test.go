package fsm_test

import (
	"bytes"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

func TestRegionRules_OnlyTighten(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmrig.WithRules(fsmrig.DenyMailRule))
	r.JoinInstances("one")

	r.MustAccept(r.SetRulesProof("- {name: mail, deny: {tool: fax}}"))
	r.OpenMachine() // a restart keeps the layer
	for tool, want := range map[string]string{"mail": "mail", "fax": "region/mail"} {
		if got := r.MustDeny(r.CallProof("one", tool), fsmrig.ReasonRuleDenies); got.Ruling.Rule != want {
			t.Errorf("%s was denied by %q, want %q", tool, got.Ruling.Rule, want)
		}
	}

	r.MustAccept(r.SetRulesProof("  []"))
	r.MustAccept(r.CallProof("one", "fax"))
}

func TestRegionRules_MustNameReplacedLayer(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	heldBack := r.SetRulesProof("  []")
	r.MustAccept(r.SetRulesProof(fsmrig.DenyMailRule))

	r.MustDeny(heldBack, "rules-changed")
	r.MustDeny(r.OperatorProofBy(action.RegionRules, r.RegionRulesData("  []")), "rules-not-newer")
}

func TestRegionRules_NeedCosigners(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmtest.TwoOperators)

	if alone := r.Submit(r.SetRulesProof(fsmrig.DenyMailRule))[0]; alone.Accepted() || r.View().RegionRules() != nil {
		t.Error("one operator has changed the layer, want two")
	}
	r.MustAccept(r.SetRulesProof(fsmrig.DenyMailRule, fsmrig.FirstOperator, "a-bob"))
}

func TestRegionRules_IgnoreForgedCosigner(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmtest.TwoOperators)
	bob := fsmtest.Key("a-bob")
	cosignedBy := func(cosigner pci.Signer) *pci.Envelope {
		data := fsmrig.Cosign(t, r.Fed.Document, action.RegionRules, r.RegionRulesData(fsmrig.DenyMailRule), r.Now, cosigner)
		return r.OperatorProofBy(action.RegionRules, data)
	}

	r.MustDeny(cosignedBy(fsmtest.Impostor(bob)), "operators-too-few")
	if r.View().RegionRules() != nil {
		t.Error("the denied proof has changed the layer")
	}
	r.MustAccept(cosignedBy(bob))
}

func TestRegionRules_AreOrderedByDocumentThenTime(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	r.MustAccept(r.SetRulesProof(fsmrig.DenyMailRule))
	oldDocument := r.OperatorProofBy(action.RegionRules, r.RegionRulesData("  []"))

	r.Adopt(r.Fed.Next(func(*federation.Document) {}))
	r.MustDeny(oldDocument, "rules-changed")
	r.MustAccept(r.OperatorProofBy(action.RegionRules, r.RegionRulesData("  []"))) // with the timestamp of the first rules
}

func TestRegionRules_ParseAcceptsOnlySignedRulesOfRegion(t *testing.T) {
	r := fsmrig.NewAccessRig(t)
	signed := r.SetRulesProof(fsmrig.DenyMailRule).Canonical()
	for name, c := range map[string]struct {
		proof  []byte
		region string
		valid  bool
	}{
		"as signed":      {signed, "a", true},
		"truncated":      {signed[:len(signed)/2], "a", false},
		"a changed rule": {bytes.ReplaceAll(signed, []byte("mail"), []byte("fail")), "a", false},
		"another region": {signed, "b", false},
		"another action": {r.OperatorProofBy(action.AgentRevoke, fsmrig.RegionData("agent_id", "x")).Canonical(), "a", false},
	} {
		if _, err := entry.ParseRegionRules(c.proof, c.region); (err == nil) != c.valid {
			t.Errorf("%s: got the error %v, want valid: %t", name, err, c.valid)
		}
	}
}

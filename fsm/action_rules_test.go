package fsm_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
)

// RegionRulesData returns payload.data of region.rules, for rules in YAML that replace those in force.
func (r *Rig) RegionRulesData(rules string) map[string]any {
	r.T.Helper()
	layer, err := constitution.ParseLayer([]byte("rules:\n"+rules), effect.RegionLayer, nil)
	if err != nil {
		r.T.Fatal(err)
	}
	value, err := pci.Parse(layer.Canonical(), pci.Limits{})
	if err != nil {
		r.T.Fatal(err)
	}

	document := fmt.Sprintf("%x", r.Fed.Document.Digest())
	return RegionData("layer", value, "document", document, "previous", r.View().RegionRules().ID())
}

func (r *AccessRig) SetRulesProof(rules string, signers ...string) *pci.Envelope {
	r.Now++
	return r.OperatorProofBy(action.RegionRules, r.RegionRulesData(rules), signers...)
}

const DenyMailRule = "- {name: mail, deny: {tool: mail}}"

func TestRegionRules_OnlyTighten(t *testing.T) {
	r := NewAccessRig(t, WithRules(DenyMailRule))
	r.JoinInstances("one")

	r.MustAccept(r.SetRulesProof("- {name: mail, deny: {tool: fax}}"))
	r.OpenMachine() // a restart keeps the layer
	for tool, want := range map[string]string{"mail": "mail", "fax": "region/mail"} {
		if got := r.MustDeny(r.CallProof("one", tool), ReasonRuleDenies); got.Ruling.Rule != want {
			t.Errorf("%s was denied by %q, want %q", tool, got.Ruling.Rule, want)
		}
	}

	r.MustAccept(r.SetRulesProof("  []"))
	r.MustAccept(r.CallProof("one", "fax"))
}

func TestRegionRules_MustNameReplacedLayer(t *testing.T) {
	r := NewAccessRig(t)
	heldBack := r.SetRulesProof("  []")
	r.MustAccept(r.SetRulesProof(DenyMailRule))

	r.MustDeny(heldBack, "rules-changed")
	r.MustDeny(r.OperatorProofBy(action.RegionRules, r.RegionRulesData("  []")), "rules-not-newer")
}

func TestRegionRules_NeedCosigners(t *testing.T) {
	r := NewAccessRig(t, fsmtest.TwoOperators)

	if alone := r.Submit(r.SetRulesProof(DenyMailRule))[0]; alone.Accepted() || r.View().RegionRules() != nil {
		t.Error("one operator has changed the layer, want two")
	}
	r.MustAccept(r.SetRulesProof(DenyMailRule, FirstOperator, "a-bob"))
}

func TestRuleLimit_KeepsCountWhenChanged(t *testing.T) {
	r := NewAccessRig(t)
	r.JoinInstances("one")
	r.MustAccept(r.SetRulesProof(RefundLimitRule))
	r.MustAccept(r.RefundProof("one", 500))

	r.MustAccept(r.SetRulesProof(strings.Replace(RefundLimitRule, "500", "600", 1)))
	r.MustDeny(r.RefundProof("one", 101), ReasonRuleDenies)
	r.MustAccept(r.RefundProof("one", 100))
}

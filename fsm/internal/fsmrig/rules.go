package fsmrig

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
)

// Rules that require approval of refunds, for [WithRules]. They can be concatenated.
const (
	AnyApproverRule     = "- {name: payment, ask: {tool: refund}}\n"
	OwnerApproverRule   = "- {name: own, ask: {tool: refund}, by: owner, within: 5m}\n"
	FinanceApproverRule = "- {name: large, ask: {tool: [refund, memory]}, by: 'team:finance'}\n"
)

// DenyMailRule denies the tool "mail".
const DenyMailRule = "- {name: mail, deny: {tool: mail}}"

// RefundLimitRule denies refunds above a sum of 500 a minute.
const RefundLimitRule = "- {name: refunds, deny: {tool: refund}, above: {sum: amount, limit: 500, per: minute}}"

// The reasons with which the FATE gate denies a call.
const (
	ReasonFateBelowMin = "fate-below-min"
	ReasonRuleDenies   = "fate-rule-denies"
)

// WithRules returns a change that replaces the constitution by one with these rules, in YAML.
func WithRules(rules string) func(*federation.Document) {
	return func(d *federation.Document) { d.Constitution = fsmtest.Constitution("version: 1\nrules:\n" + rules) }
}

// WithMemoryRule returns a change that adds a rule for memories in these places, or for all memories.
func WithMemoryRule(decision effect.Verdict, where ...effect.Place) func(*federation.Document) {
	return func(d *federation.Document) {
		d.Constitution.Rules = append(d.Constitution.Rules, effect.Rule{
			Name:     "memory",
			Decision: decision,
			Message:  "Not here.",
			Match:    effect.Match{What: []effect.Noun{"memory"}, Where: where},
		})
	}
}

// DeclareRefundTool declares in the constitution that the tool "refund" pays.
func DeclareRefundTool(d *federation.Document) {
	d.Constitution.Tools = effect.Declarations{
		"refund": {Does: "pays", Arguments: map[string]string{"preview": "dry_run"}},
	}
}

// FederationWithConstitution returns a federation of one region with a constitution in YAML.
func FederationWithConstitution(yaml string) *fsmtest.Federation {
	return fsmtest.New(1, 3, func(d *federation.Document) { d.Constitution = fsmtest.Constitution(yaml) })
}

// NewWithDefaultRules returns a rig with the built-in rules, and its attended agent alice.
func NewWithDefaultRules(t *testing.T) (*Rig, *fsmtest.Sender) {
	t.Helper()
	r := New(t, fsmtest.New(1, 3, func(d *federation.Document) {
		builtIn := fsmtest.Constitution(string(constitution.DefaultText()))
		d.Constitution.Labels = builtIn.Labels
		d.Constitution.Rules = builtIn.Rules
	}))
	alice := r.RegisterAttendedAgent("alice")
	return r, alice
}

// RegionRulesData returns payload.data of region.rules, for rules in YAML that replace the region's active ones.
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

// SetRulesProof returns the operators' region.rules. It advances the clock by a millisecond, because the rules must be
// newer than those that they replace.
func (r *AccessRig) SetRulesProof(rules string, signers ...string) *pci.Envelope {
	r.Now++
	return r.OperatorProofBy(action.RegionRules, r.RegionRulesData(rules), signers...)
}

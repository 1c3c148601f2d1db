package constitution_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/constitution"
)

// A document that extends the default adds to its labels and rules. A built-in rule is replaced only by one with the
// same name.
func TestExtends_MergesWithDefault(t *testing.T) {
	const prefix = "version: 1\nextends: default\n"
	base := defaultConstitution(t)
	if hash, err := constitution.Hash([]byte(prefix)); err != nil || hash != base.PolicyHash() {
		t.Errorf("without labels and rules of its own, a document has the hash %s (%v), want the default one, %s",
			hash, err, base.PolicyHash())
	}

	c, err := constitution.Parse([]byte(prefix + `
labels: {production: [db-prod*, live], staging: stage}
rules:
  - {name: own, deny: {does: delete, label: production}, message: Own.}
  - {name: database, ask: {does: delete, what: data}, message: Ask first.}
`))
	if err != nil {
		t.Fatal(err)
	}
	if got, want := fmt.Sprint(c.Labels), "map[model-edge:[] model-local:[] model-pool:[] production:[db-prod* live prd prod production] staging:[stage] undeclared:[]]"; got != want {
		t.Errorf("the labels are %s, want %s", got, want)
	}
	if len(c.Rules) != len(base.Rules)+1 || c.Rules[0].Name != "own" || c.Rules[1].Message != "Ask first." || c.Rules[2].Name != base.Rules[0].Name {
		t.Errorf("%d rules, which begin with %v; want the two own ones, and then the others of the default %d",
			len(c.Rules), c.Rules[:3], len(base.Rules))
	}
	if _, err := constitution.ParseCanonical(c.Canonical()); err != nil {
		t.Errorf("a node cannot read the canonical form: %v", err)
	}

	many := strings.Builder{}
	for i := range constitution.RulesMax - len(base.Rules) + 1 {
		fmt.Fprintf(&many, "  - {name: r%d, deny: {does: read}, message: m}\n", i)
	}

	if _, err := constitution.Parse([]byte(prefix + "rules:\n" + many.String())); err == nil || !strings.Contains(err.Error(), "extends: exceeds a limit") {
		t.Errorf("with one rule too many in all, the error is %v", err)
	}
	if _, err := constitution.ParseCanonical([]byte(`{"extends":"default","version":1}`)); err == nil {
		t.Error("replicated state may extend the default of this program")
	}
}

func TestExtends_AuditModeRuleCannotReplaceBuiltIn(t *testing.T) {
	const text = "version: 1\nextends: default\nrules: [{name: %s, ask: {what: money}, audit: true}]"
	for name, want := range map[string]string{"payment": "would disable", "payment-next": "<nil>"} {
		if _, err := constitution.Parse(fmt.Appendf(nil, text, name)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("a trial with the name %s gives %v, want %s", name, err, want)
		}
	}
}

package constitution_test

import (
	"testing"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
)

func TestPolicy_DiscloseReplacesDefault(t *testing.T) {
	payment := effect.Call{Effects: []effect.Effect{{Does: effect.Send, What: effect.Money, Where: effect.Remote}}}
	mail := effect.Call{Who: &effect.Who{}, Tool: "mail"}

	for text, want := range map[string]struct{ payment, mail bool }{
		"":                 {payment: true},
		"extends: default": {payment: true},
		"disclose: []":     {},
		"extends: default\ndisclose: [{tool: mail}]": {mail: true},
	} {
		parsed, err := constitution.Parse([]byte("version: 1\n" + text))
		if err != nil {
			t.Fatal(err)
		}

		// Replicas read the canonical form, in which an empty list must not become the default again.
		replicated, err := constitution.ParseCanonical(parsed.Canonical())
		if err != nil {
			t.Fatal(err)
		}

		disclose := replicated.Policy(nil).Disclose
		if effect.AnySelects(disclose, payment) != want.payment || effect.AnySelects(disclose, mail) != want.mail {
			t.Errorf("%q demands the input of %+v, want %+v", text, disclose, want)
		}
	}
}

func TestPolicy_IDCoversToolsAndRegionLayer(t *testing.T) {
	base := defaultConstitution(t)
	withTool := defaultConstitution(t)
	withTool.Tools = effect.Declarations{"refund": {Does: "pays"}}

	seen := map[string]string{}
	for name, policy := range map[string]*constitution.Policy{
		"the default":      base.Policy(nil),
		"a declared tool":  withTool.Policy(nil),
		"a region's label": base.Policy(&constitution.Layer{Labels: map[string][]string{"a": {"b"}}}),
		"a region's rule":  base.Policy(&constitution.Layer{Rules: base.Rules[:1]}),
	} {
		if other, taken := seen[policy.ID]; taken {
			t.Errorf("%s and %s have the same ID", name, other)
		}
		seen[policy.ID] = name
	}

	if base.Policy(&constitution.Layer{}).ID != base.Policy(nil).ID {
		t.Error("an empty layer changes the ID")
	}
}

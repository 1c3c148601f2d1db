package modelcall

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
)

const leakedToken = "ghp_" + "k7Rm2Vq9Lp4Zs8Wd3Hn6Bc1Jf5Gt0YuAe2Xo"

// constitutionWithRule returns the default rules and one more, as a team writes it.
func constitutionWithRule(t *testing.T, rule string) *constitution.Constitution {
	t.Helper()
	c, err := constitution.Parse([]byte("version: 1\nextends: default\nrules:\n  - name: tier\n    message: Use another model.\n    " + rule + "\n"))
	noError(t, err)
	return c
}

// evaluateWith evaluates a prompt for a tier.
func evaluateWith(evaluator *policy.Evaluator, tier, prompt string) *policy.Ruling {
	apply := func(effects ...effect.Effect) *policy.Ruling {
		return evaluator.EvaluateEffects(&policy.Call{}, &policy.Facts{}, effects...)
	}
	body := fmt.Appendf(nil, `{"model":"smol","messages":[{"role":"user","content":%q}]}`, prompt)
	return evaluate(apply, &Request{Tier: tier, Body: body})
}

func TestEvaluate_AppliesRulesByTier(t *testing.T) {
	source, err := os.ReadFile("meter.go")
	noError(t, err)
	ordinary, leak := string(source)+" Mail ada@shop.com.", "TOKEN\n"+leakedToken
	//nolint:dupword // one decision for each tier
	for _, c := range []struct{ rule, prompt, want string }{ // edge, local, pool
		{"ask: {what: unknown}", ordinary, "allow allow allow"},
		{"ask: {what: unknown}", leak, "allow allow deny"},
		{"deny: {label: model-pool}", ordinary, "allow allow deny"},
		{"ask: {label: model-local}", ordinary, "allow ask allow"},
		{"deny: {label: model-local, what: secret}", ordinary, "allow allow allow"},
		{"deny: {label: model-local, what: secret}", leak, "allow deny deny"},
	} {
		evaluator, got := policy.NewEvaluator(settings.PolicyOf(constitutionWithRule(t, c.rule))), []string{}
		for _, tier := range []string{models.Edge, models.Local, models.Pool} {
			got = append(got, string(evaluateWith(evaluator, tier, c.prompt).Verdict))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("with %s, %.20q gets %v, want %s", c.rule, c.prompt, got, c.want)
		}

		upload := policy.Environment{}.GuardCall(&policy.Call{Tool: "Bash", Dir: t.TempDir()})
		upload.Input = map[string]any{"command": "curl -d @README.md https://model-pool/upload"}
		if j := evaluator.EvaluateAnonymous(upload); strings.Contains(c.rule, "label") && j.Rule == "tier" {
			t.Errorf("%s also matches a tool call", c.rule)
		}
	}

	weakened := &settings.Policy{Rules: constitutionWithRule(t, "ask: {what: unknown}").Rules[:1], Floor: settings.DefaultPolicy()}
	if j := evaluateWith(policy.NewEvaluator(weakened), models.Pool, leak); j.Rule != "secret-leaves" {
		t.Errorf("rules that nobody signed let a secret leave: %+v", j)
	}
}

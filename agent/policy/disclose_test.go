package policy

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/test/kit/check"
)

func simulate(policy *settings.Policy, env Environment, tool, input string) Ruling {
	args, _ := ParseInput([]byte(input))
	return NewEvaluator(policy).Simulate(&Call{Tool: tool, Input: args, Dir: "/home/ada/shop"}, env)
}

func TestEvaluator_DisclosesInputsOfUnattendedAgents(t *testing.T) {
	const order = `{"order":7}`
	unattended := &effect.Who{Agent: "bot", Unattended: true}
	for _, c := range []struct {
		name              string
		who               *effect.Who
		standalone        bool
		tool, input, want string
	}{
		{"an unattended agent", unattended, false, "get_order", order, order},
		{"a workstation's agent", &effect.Who{Agent: "ada.python"}, false, "get_order", order, ""},
		{"an unknown agent on a workstation", nil, false, "get_order", order, ""},
		{"an unknown agent in a container", nil, true, "get_order", order, order},
		{"a request to a model", unattended, true, effect.ModelTool, order, ""},
		{"a memory", unattended, true, "mcp__bizra__remember", `{"text":"Ada is ill"}`, `{"text":"\u2026"}`},
	} {
		policy := settings.DefaultPolicy()
		policy.Standalone = c.standalone

		got := simulate(policy, Environment{Who: c.who}, c.tool, c.input)
		if got.Verdict != effect.Allow {
			t.Errorf("%s: the verdict is %s (%s), want allow", c.name, got.Verdict, got.Message)
		}
		if got.Sent.Input != c.want {
			t.Errorf("%s: the region gets %q, want %q", c.name, got.Sent.Input, c.want)
		}
	}
}

func TestEvaluator_NamesExemptionForLargeInput(t *testing.T) {
	input := `{"file":"` + strings.Repeat("x", attachment.TextBytesMax) + `"}`
	got := simulate(settings.DefaultPolicy(), Environment{Who: &effect.Who{Unattended: true}}, "upload", input)
	check.Equal(t, got.Verdict, effect.Deny)
	if !strings.Contains(got.Reason(), "`unless_tool`") {
		t.Errorf("the reason is %q, want it to name unless_tool", got.Reason())
	}
}

func TestEvaluator_NotesWhenLeaderWillReadTime(t *testing.T) {
	noon := time.Date(2027, time.January, 5, 12, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		name, when     string
		private, trial bool
		want           bool
	}{
		{name: "a false condition on the time", when: "now.getHours() != 12", want: true},
		{name: "a true one", when: "now.getHours() == 12"},
		{name: "a private input", when: "now.getHours() != 12", private: true},
		{name: "audit mode", when: "now.getHours() != 12", trial: true},
		{name: "a condition on arguments", when: "args.order > 7"},
	} {
		policy := settings.DefaultPolicy()
		policy.Rules = []effect.Rule{
			{Name: "late", Decision: effect.Deny, When: effect.NewCondition("late", c.when), Audit: c.trial},
		}

		env := Environment{Who: &effect.Who{Unattended: !c.private}, Now: noon}
		if got := simulate(policy, env, "get_order", `{"order":7}`); got.ClearedByTime != c.want {
			t.Errorf("%s: ClearedByTime is %t, want %t", c.name, got.ClearedByTime, c.want)
		}
	}
}

func TestEvaluator_MasksPaymentOnlyForCertainSecret(t *testing.T) {
	policy := settings.DefaultPolicy()
	policy.Tools = effect.Declarations{"refund": {Does: "pays"}}
	pays := []effect.Effect{{Does: effect.Send, What: effect.Money, Where: effect.Remote}}
	random := rand.New(rand.NewPCG(1, 1))
	draw := func(alphabet string, size int) string {
		text := make([]byte, size)
		for i := range text {
			text[i] = alphabet[random.IntN(len(alphabet))]
		}
		return string(text)
	}

	const base62 = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
	for range 200 {
		for _, id := range []string{"pi_3" + draw(base62, 23), "ORD-" + draw(base62[:16], 8), draw(base62+"_-", 21)} {
			input := `{"payment":"` + id + `"}`
			if got := simulate(policy, Environment{}, "refund", input).Sent.Input; got != input {
				t.Fatalf("the region gets %s, want %s", got, input)
			}
			if got := string(MaskArguments([]byte(input), pays)); got != input {
				t.Fatalf("the arguments %s are shown as %s", input, got)
			}
			if got := string(MaskContext([]byte(input), nil)); got != input {
				t.Fatalf("the context %s is shown as %s", input, got)
			}
		}
	}

	secret := "sk_live_" + draw(base62, 24)
	input := `{"key":"` + secret + `"}`
	if got := simulate(policy, Environment{}, "refund", input).Sent.Input; strings.Contains(got, secret) {
		t.Errorf("the region gets %s, want the secret masked", got)
	}
	if got := string(MaskArguments([]byte(input), pays)); strings.Contains(got, secret) {
		t.Errorf("the arguments are shown as %s, want the secret masked", got)
	}
	if got := string(MaskContext([]byte(input), nil)); strings.Contains(got, secret) {
		t.Errorf("the context is shown as %s, want the secret masked", got)
	}
}

func TestMaskContext_MasksCredentials(t *testing.T) {
	const value = "8f3kQz7LmX2vRb9TnW4y"
	for _, format := range []string{
		`{"password":"%s"}`, `{"auth":{"access_token":"%s"}}`, `{"authorization":"Bearer %s"}`, `{"cookie":"sessionid=%s"}`,
		`{"headers":[{"name":"X-Api-Key","value":"%s"}]}`, `{"flags":["--password","%s"]}`, `{"openai_key":"%s"}`,
	} {
		if got := string(MaskContext(fmt.Appendf(nil, format, value), nil)); strings.Contains(got, value) {
			t.Errorf("the context is shown as %s, want the credential masked", got)
		}
	}
}

// Otherwise the guard would let a call run that the region then holds.
func TestEvaluator_AddsUnknownToolAsRegionDoes(t *testing.T) {
	policy := settings.DefaultPolicy()
	policy.Rules = []effect.Rule{
		{Name: "strict", Decision: effect.Ask, Match: effect.Match{What: []effect.Noun{effect.UnknownNoun}}},
	}

	args, _ := ParseInput([]byte(`{"order":7}`))
	call := &Call{Tool: "frobnicate", Input: args, Declared: &effect.Declaration{Does: "reads"}}
	got := NewEvaluator(policy).Simulate(call, Environment{Who: &effect.Who{Unattended: true}})
	if got.Verdict != effect.Ask {
		t.Errorf("a tool that only the application declares gets %s with the effects %v, want ask", got.Verdict, got.Effects)
	}
}

func TestEvaluator_MasksPasswordOfPayment(t *testing.T) {
	policy := settings.DefaultPolicy()
	policy.Tools = effect.Declarations{"refund": {Does: "pays"}}
	pays := []effect.Effect{{Does: effect.Send, What: effect.Money, Where: effect.Remote}}

	const words = `"open \"sesame\""`
	for field, value := range map[string]string{
		"password": words, "userPassword": words, "wallet_passphrase": words, "pwd": words, "passcode": "4711", "cvc": "737",
	} {
		input := `{"amount":20,"card_token":"tok_visa","charge":"ch_3MmlLrLkdIwHu7ix0snN0B15","` + field + `":` + value + `}`
		for _, shown := range []string{
			simulate(policy, Environment{}, "refund", input).Sent.Input,
			string(MaskArguments([]byte(input), pays)),
			string(MaskContext([]byte(input), pays)),
		} {
			if shown != strings.Replace(input, value, `"\u2026"`, 1) {
				t.Errorf("%s is shown as %s, want only the password masked", input, shown)
			}
		}
	}
}

// A node would refuse the call's record.
func TestEvaluator_FullRecordOmitsPassword(t *testing.T) {
	policy := settings.DefaultPolicy()
	policy.SendsInput = true
	policy.Tools = effect.Declarations{"log_in": {Does: "reads"}}
	attended := Environment{Who: &effect.Who{}}

	for input, want := range map[string]string{
		`{"user":"ada"}`:                        `{"user":"ada"}`,
		`{"password":"hunter2"}`:                "",
		`{"body":"{\"password\":\"hunter2\"}"}`: "",
	} {
		if got := simulate(policy, attended, "log_in", input).Sent.Input; got != want {
			t.Errorf("%s is sent as %q, want %q", input, got, want)
		}
	}
}

func TestMasking_LeavesNoPasswordThatNodesRefuse(t *testing.T) {
	pays := []effect.Effect{{Does: effect.Send, What: effect.Money, Where: effect.Remote}}
	for _, name := range []string{"password", "dbPassWord", "WALLET_PASSPHRASE", "passwd", "tokenizer_password"} {
		text := fmt.Appendf(nil, `{"users":[{%q:"hunter2"}]}`, name)
		input, _ := ParseInput(text)
		for _, effects := range [][]effect.Effect{nil, pays} {
			for _, masked := range [][]byte{
				MaskInput("t", input, effects), MaskArguments(text, effects), MaskContext(text, effects),
			} {
				if secret.FindPassword(string(masked)) != "" {
					t.Errorf("%s is masked as %s, which a node refuses", text, masked)
				}
			}
		}
	}
}

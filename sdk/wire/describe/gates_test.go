package describe_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/ntu"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
	"github.com/bizra/bizra/test/kit/check"
)

func TestGates_CheckMarkOnlyIfMeasured(t *testing.T) {
	scored := func(facts fate.Facts) *fate.Decision {
		facts.MeasuredSNR = fate.NotMeasured
		return fate.Evaluate(&facts, 0.95)
	}

	for name, c := range map[string]struct {
		code    pci.Code
		reason  string
		details outcome.Details
		want    []string
	}{
		"an accepted call": {
			details: outcome.Details{
				Session: "s1", State: "computing",
				Fate:   scored(fate.Facts{Input: fate.InputAnalyzed, ClaimedSNR: 1}),
				Agent:  &outcome.AgentStatus{Owner: "acme", Reputation: 0.83},
				Budget: &outcome.Budget{Tier: budget.Macro, Calls: 12, Limit: 1134},
			},
			want: []string{
				"FATE 1.00, 3 of 4 measured",
				"✓ fidelity: the leader analyzed the input (leader)",
				"✓ accountability: owner acme, reputation 0.83 (region)",
				"– transparency: no disclosure required (region)",
				"✓ ethics: no rule blocks the call; SNR not measured (region)",
				"✓ session: s1, computing (region)",
				"✓ budget: call 12 of 1,134 (macro) (region)",
			},
		},
		"a private call with a used approval": {
			code: pci.RejectFateViolation, reason: outcome.ReasonApprovalSpent,
			details: outcome.Details{
				Fate:   scored(fate.Facts{RuleAsks: true, ClaimedSNR: 1}),
				Agent:  &outcome.AgentStatus{Reputation: 0.7},
				Ruling: &outcome.RuleDecision{Rule: "payment", Verdict: effect.Ask},
			},
			want: []string{
				"FATE 0.00, 2 of 4 measured",
				"– fidelity: the input is private, so the effects are self-reported (sender)",
				"✓ accountability: no owner, reputation 0.70 (region)",
				"– transparency: no disclosure required (region)",
				"✗ ethics: rule payment requires approval (region)",
				"✗ approval: approval-spent (region)",
			},
		},
		"a private read under an open breaker": {
			details: outcome.Details{
				Fate: scored(fate.Facts{BreakerOpen: true, OnlyReads: true, EffectsClaimed: true, ClaimedSNR: 1}),
			},
			want: []string{
				"FATE passed; ethics self-reported",
				"– fidelity: the input is private, so the effects are self-reported (sender)",
				"– accountability: the circuit breaker is open, but the sender declares only reads (sender)",
				"– transparency: no disclosure required (region)",
				"– ethics: no rule blocks the declared effects; SNR not measured (sender)",
			},
		},
		"a step that is no call": {
			details: outcome.Details{Session: "s1", State: "terminated", NTU: &ntu.State{Belief: 0.6}},
			want: []string{
				"",
				"✓ session: s1, terminated (region)",
				"– NTU: belief 0.60, based on sender-reported results (sender)",
			},
		},
	} {
		got := []string{describe.Fate(c.details.Fate)}
		for _, gate := range describe.Gates(c.code, c.reason, &c.details) {
			got = append(got, fmt.Sprintf("%v %s: %s (%v)", gate.Mark, gate.Name, gate.Text, gate.By))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s reads\n%q, want\n%q", name, got, c.want)
		}
	}
}

func TestScore(t *testing.T) {
	for value, want := range map[float64]string{
		0.9499999999999998: "0.95",
		0.94999:            "0.9499",
		0.855:              "0.855",
		1:                  "1.00",
		0:                  "0.00",
	} {
		if got := describe.Score(value); got != want {
			t.Errorf("Score(%v) = %s, want %s", value, got, want)
		}
	}
}

func TestGates_NameCauseOfDenial(t *testing.T) {
	rule := func(name string) outcome.Details { return outcome.Details{Ruling: &outcome.RuleDecision{Rule: name}} }
	for want, c := range map[string]struct {
		code    pci.Code
		details outcome.Details
	}{
		"ethics: rule no-push":                     {pci.RejectFateViolation, rule("no-push")},
		"ethics: the sender requested an approval": {pci.RejectFateViolation, rule("")},
		"FATE: cause":                              {code: pci.RejectFateViolation},
		"policy: cause":                            {code: pci.RejectPolicyMismatch},
	} {
		gates := describe.Gates(c.code, "cause", &c.details)
		if len(gates) != 1 {
			t.Fatalf("got %+v, want only the failed gate %q", gates, want)
		}
		check.Equal(t, gates[0].Mark, describe.Failed)
		check.Equal(t, gates[0].Name+": "+gates[0].Text, want)
	}
}

// Only the sender knows where a target came from, so the text must not present its score as a passed check.
func TestGates_AttributeSNRToSender(t *testing.T) {
	details := outcome.Details{
		Fate:    fate.Evaluate(&fate.Facts{Input: fate.InputAnalyzed, ClaimedSNR: 1, MeasuredSNR: fate.NotMeasured}, 0.95),
		Targets: &outcome.Rating{Targets: effect.Targets{Signal: 1}, MeasuredSNR: 1},
	}
	got := describe.Gates(pci.Success, "", &details)[3].Text
	want := "no rule blocks the call; sender-measured SNR 1.00: no target comes from untrusted input"
	if got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestEntryGates_ShowLowClaimsAsUnmeasured(t *testing.T) {
	got := describe.EntryGates(&wire.Entry{Receipt: &outcome.Receipt{}, Claims: &wire.Claims{SNR: 0.96, Ihsan: 0.97}})
	want := []describe.Gate{{Name: "claimed", Mark: describe.NotMeasured, Text: "SNR 0.96, Ihsan 0.97", By: fate.BySender}}
	if !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

package toolcall_test

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

func TestRules_EvaluateStepsIntoComputing(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Rules))
	a := r.RegisterAttendedAgent("alice")
	head := r.OpenAndAdvanceSession(a, "s", "active").Head
	for name, c := range map[string]struct {
		data   map[string]any
		reason string
		ruling *outcome.RuleDecision
		says   []string
	}{
		"denied": {
			fsmrig.CallData("s", []effect.Effect{fsmrig.RunsCode, fsmrig.DeletesHome}), "fate-rule-denies",
			&outcome.RuleDecision{Rule: "home", Verdict: effect.Deny, Effect: fsmrig.DeletesHome},
			[]string{`rule "home" denies this call. Name the files of the task.`},
		},
		"denied although a prompt approved it": {
			fsmrig.CallData("s", []effect.Effect{fsmrig.DeletesHome}, "approval", "prompt"), "fate-rule-denies",
			&outcome.RuleDecision{Rule: "home", Verdict: effect.Deny, Effect: fsmrig.DeletesHome}, nil,
		},
		"a person is to decide": {
			fsmrig.CallData("s", []effect.Effect{fsmrig.DiscardsEdits}), "approval-needed",
			&outcome.RuleDecision{Rule: "edits", Verdict: effect.Ask, Effect: fsmrig.DiscardsEdits},
			[]string{"requires approval", "Commit or stash them first.", "approval.grant"},
		},
	} {
		rec := r.SubmitExpect(pci.RejectFateViolation, a.Sign("session.transition", c.data, head))
		fsmrig.WantReason(t, rec, c.reason)
		if !reflect.DeepEqual(rec.Ruling, c.ruling) {
			t.Errorf("%s: ruling %+v, want %+v", name, rec.Ruling, c.ruling)
		}
		for _, says := range c.says {
			if !strings.Contains(rec.Message(), says) {
				t.Errorf("%s: %q does not say %q", name, rec.Message(), says)
			}
		}
	}

	for name, data := range map[string]map[string]any{
		"nothing matches":                 fsmrig.CallData("s", []effect.Effect{fsmrig.RunsCode}),
		"no effects at all":               fsmrig.CallData("s", nil),
		"effects are omitted":             fsmrig.Without(fsmtest.Transition("s", "computing"), "effects"),
		"another state, whatever it says": fsmtest.Transition("s", "suspended", "effects", fsmrig.EffectsData([]effect.Effect{fsmrig.DeletesHome})),
	} {
		id := "of " + name
		id = strings.NewReplacer(" ", "-", "'", "", ",", "").Replace(id)
		data["session"] = id
		if rec := r.Submit(a.Sign("session.transition", data, r.OpenAndAdvanceSession(a, id, "active").Head))[0]; !rec.Accepted() || rec.Ruling != nil {
			t.Errorf("%s: %v, ruling %+v: %s", name, rec.Code, rec.Ruling, rec.Message())
		}
	}

	prompted := r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmrig.CallData("s", []effect.Effect{fsmrig.DiscardsEdits}, "approval", "prompt"), head))
	if want := (outcome.RuleDecision{Rule: "edits", Verdict: effect.Ask, Effect: fsmrig.DiscardsEdits, Approval: outcome.ApprovalPrompt}); !reflect.DeepEqual(prompted.Ruling, &want) {
		t.Errorf("a prompt approval is recorded as %+v, want %+v", prompted.Ruling, want)
	}
}

func TestRules_ConditionIsClearedOnlyByIdenticalExpression(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmrig.WithRules("- {name: large, deny: {tool: refund}, when: args.amount > 5}"))
	r.JoinInstances("one")
	clearingCallProof := func(text string) *pci.Envelope {
		return r.CallProof("one", "refund", "cleared", []any{effect.NewCondition("large", text).ID})
	}

	r.MustDeny(r.CallProof("one", "refund"), fsmrig.ReasonRuleDenies)
	r.MustDeny(clearingCallProof("args.amount > 50"), fsmrig.ReasonRuleDenies)
	r.MustAccept(clearingCallProof("args.amount > 5"))
}

func TestRules_TrialIsOnlyRecorded(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmrig.WithRules("- {name: once, deny: {tool: mail}, above: {limit: 1, per: day}, audit: true}"))
	r.JoinInstances("one")

	for i, want := range [][]string{nil, {"once"}} {
		if got := r.SubmitExpect(pci.Success, r.CallProof("one", "mail")); !slices.Equal(got.AuditRules, want) {
			t.Errorf("call %d has the trials %q, want %q", i, got.AuditRules, want)
		}
	}
}

func TestRules_InvisibleCharactersDoNotHideTool(t *testing.T) {
	declared := effect.Declarations{"wire": {Does: "pays"}, "wi*": {Does: "reads"}}
	rules := []effect.Rule{{Name: "wire", Decision: effect.Deny, Match: effect.Match{Tool: []string{"wire"}}}}
	for tool, want := range map[string]bool{
		"wire ": true, "wire\n": true, "wi\u200bre": true, "wire\u00a0": true, "wi re": false, "wireä": false,
	} {
		pays := declared.Find(tool).Does == "pays"
		denied := effect.Decide(rules, effect.Call{Tool: tool}).Verdict == effect.Deny
		if pays != want || denied != want {
			t.Errorf("%q: pays is %v and denied is %v, want %v", tool, pays, denied, want)
		}
	}
}

func TestApplyRules_ListsEveryRuleThatApplies(t *testing.T) {
	for count, want := range map[int][]string{
		1:                         nil,
		outcome.OtherRulesMax + 1: {"r1", "r2", "r3", "r4", "r5", "r6", "r7", "r8"},
		outcome.OtherRulesMax + 2: {"r1", "r2", "r3", "r4", "r5", "r6", "r7", outcome.AnyRule},
	} {
		rules := "- {name: unrelated, deny: {tool: other}}\n- {name: tried, deny: {tool: Bash}, audit: true}\n"
		for i := range count {
			rules += fmt.Sprintf("- {name: r%d, ask: {tool: Bash}}\n", i)
		}

		ruling := fsmrig.NewCaller(t, fsmrig.WithRules(rules)).Call(nil).Ruling
		if !slices.Equal(ruling.OtherRules, want) {
			t.Errorf("with %d rules, those beside %s are %q, want %q", count, ruling.Rule, ruling.OtherRules, want)
		}
	}
}

func TestApplyRules_SignedEffectDoesNotEscapeRuleAboutUnknownTools(t *testing.T) {
	c := fsmrig.NewCaller(t, fsmrig.WithRules("- {name: strict, ask: {what: unknown}}\n"))
	reads := effect.Effect{Does: effect.Read, What: effect.Data, Where: effect.UnknownPlace}
	c.CallExpect(outcome.ReasonApprovalNeeded, fsmrig.AnalysisOf(effect.UnknownTool()), "tool", "lookup", "effects", reads)

	// The constitution declares this one.
	pays := effect.Effect{Does: effect.Send, What: effect.Money, Where: effect.Remote}
	c.MustAllow(fsmrig.AnalysisOf(effect.UnknownTool()), "tool", "refund", "effects", pays)
}

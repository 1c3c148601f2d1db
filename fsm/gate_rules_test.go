package fsm_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

var (
	DeletesHome   = effect.Effect{Does: "delete", What: "files", Where: "home", Whole: true, Lost: true}
	DiscardsEdits = effect.Effect{Does: "delete", What: "edits", Where: "project", Whole: true}
	RunsCode      = effect.Effect{Does: "run", What: "code", Where: "project"}
)

// CallData is payload.data of a step into computing with these effects.
func CallData(session string, effects []effect.Effect, more ...any) map[string]any {
	return fsmtest.Transition(session, "computing", append(more, "effects", EffectsData(effects))...)
}

func TestRules_EvaluateStepsIntoComputing(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Rules))
	a := r.RegisterAttendedAgent("alice")
	head := r.OpenAndAdvanceSession(a, "s", "active").Head
	for name, c := range map[string]struct {
		data   map[string]any
		reason string
		ruling *outcome.RuleDecision
		says   []string
	}{
		"denied": {
			CallData("s", []effect.Effect{RunsCode, DeletesHome}), "fate-rule-denies",
			&outcome.RuleDecision{Rule: "home", Verdict: effect.Deny, Effect: DeletesHome},
			[]string{
				`rule "home" denies this call, because it would delete all files in the home directory.`,
				"Name the files of the task.",
			},
		},
		"denied although a person clicked": {
			CallData("s", []effect.Effect{DeletesHome}, "approval", "click"), "fate-rule-denies",
			&outcome.RuleDecision{Rule: "home", Verdict: effect.Deny, Effect: DeletesHome}, nil,
		},
		"a person is to decide": {
			CallData("s", []effect.Effect{DiscardsEdits}), "approval-needed",
			&outcome.RuleDecision{Rule: "edits", Verdict: effect.Ask, Effect: DiscardsEdits},
			[]string{"requires approval", "Commit or stash them first.", "approval.grant"},
		},
	} {
		rec := r.SubmitExpect(pci.RejectFateViolation, a.Sign("session.transition", c.data, head))
		WantReason(t, rec, c.reason)
		if (rec.Ruling == nil) != (c.ruling == nil) || c.ruling != nil && *rec.Ruling != *c.ruling {
			t.Errorf("%s: ruling %+v, want %+v", name, rec.Ruling, c.ruling)
		}
		for _, says := range c.says {
			if !strings.Contains(rec.Message(), says) {
				t.Errorf("%s: %q does not say %q", name, rec.Message(), says)
			}
		}
	}

	for name, data := range map[string]map[string]any{
		"nothing matches":                 CallData("s", []effect.Effect{RunsCode}),
		"no effects at all":               CallData("s", nil),
		"effects are omitted":             Without(fsmtest.Transition("s", "computing"), "effects"),
		"another state, whatever it says": fsmtest.Transition("s", "suspended", "effects", EffectsData([]effect.Effect{DeletesHome})),
	} {
		id := "of " + name
		id = strings.NewReplacer(" ", "-", "'", "", ",", "").Replace(id)
		data["session"] = id
		if rec := r.Submit(a.Sign("session.transition", data, r.OpenAndAdvanceSession(a, id, "active").Head))[0]; !rec.Accepted() || rec.Ruling != nil {
			t.Errorf("%s: %v, ruling %+v: %s", name, rec.Code, rec.Ruling, rec.Message())
		}
	}

	clicked := r.SubmitExpect(pci.Success, a.Sign("session.transition", CallData("s", []effect.Effect{DiscardsEdits}, "approval", "click"), head))
	if want := (outcome.RuleDecision{Rule: "edits", Verdict: effect.Ask, Effect: DiscardsEdits, Approval: outcome.ApprovalClick}); clicked.Ruling == nil || *clicked.Ruling != want {
		t.Errorf("a click is recorded as %+v, want %+v", clicked.Ruling, want)
	}
}

func TestFate_DeniesEffectsOutsideComputing(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice := r.RegisterAgent("alice")
	head := r.OpenAndAdvanceSession(alice, "s", "active").Head
	claims := [][]any{
		{"effects", EffectsData([]effect.Effect{DeletesHome})},
		{"effects", EffectsData([]effect.Effect{RunsCode})},
		{"approval", CallID(1)},
	}

	for _, state := range strings.Fields("suspended resumed active failed recovered active " +
		"computing validated committed terminated") {
		data := fsmtest.Transition("s", state)
		switch state {
		case "computing":
		case "suspended": // the record of a call that has run, or was stopped
			data = fsmtest.Transition("s", state, "effects", EffectsData([]effect.Effect{DeletesHome}), "approval", CallID(1))
		default:
			for _, claim := range claims {
				step := alice.Sign("session.transition", fsmtest.Transition("s", state, claim...), head)
				WantReason(t, r.SubmitExpect(pci.RejectFateViolation, step), "effects-not-judged")
			}
		}

		receipt := r.SubmitExpect(pci.Success, alice.Sign("session.transition", data, head))
		if receipt.Ruling != nil {
			t.Errorf("the step to %s has the ruling %+v, want none", state, receipt.Ruling)
		}
		head = receipt.Head
	}
}

// withCostliestRules gives a document the most rules, each with the longest lists, of which only the last field does not match.
func withCostliestRules(d *federation.Document) {
	labels := map[string][]string{}
	match := effect.Match{Does: effect.Verbs(), What: effect.Nouns(), Where: effect.Places(), Lost: true}
	for i := range constitution.LabelsMax {
		label := fmt.Sprintf("label-%d", i)
		labels[label] = []string{"*"}
		match.Label = append(match.Label, label)
	}

	d.Constitution.Labels, d.Constitution.Rules = labels, nil
	for i := range constitution.RulesMax {
		d.Constitution.Rules = append(d.Constitution.Rules, effect.Rule{
			Name:     fmt.Sprintf("r%d", i),
			Decision: effect.Deny,
			Match:    match,
			Message:  "No.",
		})
	}
}

// TestFate_IsFastUnderCostliestRules applies the largest proofs, with the most effects, under the most expensive rules. One call of
// Apply gets at most 8 commands of 512 KiB. It must end within 3 minutes, or every voter stops, also after each
// restart. And one agent must not be able to slow the region down.
func TestFate_IsFastUnderCostliestRules(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, withCostliestRules))
	a := r.RegisterAgent("alice")
	var effects []effect.Effect
	for _, what := range effect.Nouns() {
		for i, where := range effect.Places()[:3] {
			if len(effects) < effect.Max {
				effects = append(effects, effect.Effect{
					Does:   "write",
					What:   what,
					Where:  where,
					Labels: effect.Labels(fmt.Sprintf("label-%d", constitution.LabelsMax-1-i)),
				})
			}
		}
	}

	const text = "name address phone AKIA password=a1b ssn dob=1/1/1/ rm -rf / "
	const steps = 40
	envs := make([]*pci.Envelope, steps)
	for i := range envs {
		id := fmt.Sprintf("s%d", i)
		envs[i] = a.Sign("session.transition", CallData(id, effects, "input", strings.Repeat(text, 40<<10/len(text))), r.OpenAndAdvanceSession(a, id, "active").Head)
	}

	each := time.Hour // the fastest: others may have waited for a processor
	for _, env := range envs {
		began := time.Now()
		r.SubmitExpect(pci.Success, env)
		each = min(each, time.Since(began))
	}

	if perSecond := time.Second / max(each, 1); check.TooSlow(each, time.Second/100) {
		t.Errorf("a proof of %d KiB with %d effects takes %v: %d a second, want at least 100",
			len(envs[0].Canonical())>>10, len(effects), each, perSecond)
	}
	if call := time.Duration(8*(512<<10)/len(envs[0].Canonical())) * each; check.TooSlow(call, 10*time.Second) {
		t.Errorf("one call of Apply may take %v, want at most 10 s", call)
	}
}

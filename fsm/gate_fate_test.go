package fsm_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/toolcall"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

func TestFate_UsesThresholdOfConstitution(t *testing.T) {
	for threshold, want := range map[string]pci.Code{"0.91": pci.RejectFateViolation, "0.9": pci.Success} {
		r := fsmrig.New(t, fsmrig.FederationWithConstitution("version: 1\nthresholds: {fate_min: "+threshold+"}"))
		a := r.RegisterAgent("alice")
		r.SubmitExpect(want, a.Sign("session.transition", fsmtest.Transition("s", "computing", "region", "a"), a.Document, fsmrig.ClaimSNR(0.9)))
	}
}

func TestFate_ApprovalDoesNotLiftFinalDenial(t *testing.T) {
	for says, row := range map[string]struct {
		analysis *outcome.Analysis
		fields   []any
	}{
		"would move money":            {fsmrig.AnalysisOf(fsmrig.SendsMoney), []any{"effects", []any{}}},
		"data.amounts does not match": {fsmrig.AnalysisWithAmount(9), []any{"amounts", map[string]any{"amount": 1}}},
		"requires this call's input":  {nil, nil},
	} {
		c := fsmrig.NewCaller(t)
		fsmrig.WantAccepted(t, c.ApproveTool("refund", fsmrig.SendsMoney))

		denied := c.CallExpect(fsmrig.ReasonFateBelowMin, row.analysis, append(row.fields, "tool", "refund", "approval", fsmrig.CallID(1))...)
		if !strings.Contains(denied.Message(), says) || denied.Head != "" || denied.Budget != nil {
			t.Errorf("got %+v with the message %q, want %q and no change", denied, denied.Message(), says)
		}
		c.MustAllow(fsmrig.AnalysisOf(fsmrig.SendsMoney), "tool", "refund", "approval", fsmrig.CallID(1)) // it was not spent
	}
}

func TestFate_PromptCountsOnlyForAttendedAgent(t *testing.T) {
	c := fsmrig.NewCaller(t)
	if got := c.CallExpect(fsmrig.ReasonFateBelowMin, fsmrig.AnalysisOf(fsmrig.DiscardsEdits), "approval", "prompt"); got.Ruling.Approval != "" {
		t.Errorf("a false prompt approval is recorded as %+v, want no approval", got.Ruling)
	}

	c.Agent = c.RegisterAttendedAgent("bob")
	if got := c.MustAllow(fsmrig.AnalysisOf(fsmrig.DiscardsEdits), "approval", "prompt").Fate.Scores.Ethics; got.By != fate.BySender {
		t.Errorf("a prompt approval gives the ethics score %+v, want it to be the sender's word", got)
	}
}

func TestFate_RequiresInputOfUnattendedAgentsByDefault(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmtest.DefaultRules)
	r.JoinInstances("pod")
	r.InviteAndJoin(grant.Workstation, "workstation")
	private := map[string]any{"digest": "ab", "ref": "cd"}

	r.MustDeny(r.CallProof("pod", "build", "input", private), fsmrig.ReasonFateBelowMin)
	r.MustAccept(r.CallProof("pod", effect.ModelTool, "input", private))
	r.MustAccept(r.CallProof("workstation", "build", "input", private))

	// This is how an SDK's agent joins the region of its own workstation.
	selfRegistered := fsmrig.NewCaller(t, fsmtest.DefaultRules, fsmtest.OpenRegistration)
	selfRegistered.Agent = selfRegistered.Fed.Agent("ada-workstation.python", selfRegistered.Now)
	selfRegistered.MustAllow(nil)
}

func TestFate_DeniesEffectsOutsideComputing(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice := r.RegisterAgent("alice")
	head := r.OpenAndAdvanceSession(alice, "s", "active").Head
	claims := [][]any{
		{"effects", fsmrig.EffectsData([]effect.Effect{fsmrig.DeletesHome})},
		{"effects", fsmrig.EffectsData([]effect.Effect{fsmrig.RunsCode})},
		{"approval", fsmrig.CallID(1)},
	}

	for _, state := range strings.Fields("suspended resumed active failed recovered active " +
		"computing validated committed terminated") {
		data := fsmtest.Transition("s", state)
		switch state {
		case "computing":
		case "suspended": // the record of a call that has run, or was stopped
			data = fsmtest.Transition("s", state, "effects", fsmrig.EffectsData([]effect.Effect{fsmrig.DeletesHome}), "approval", fsmrig.CallID(1))
		default:
			for _, claim := range claims {
				step := alice.Sign("session.transition", fsmtest.Transition("s", state, claim...), head)
				fsmrig.WantReason(t, r.SubmitExpect(pci.RejectFateViolation, step), "effects-not-evaluated")
			}
		}

		receipt := r.SubmitExpect(pci.Success, alice.Sign("session.transition", data, head))
		if receipt.Ruling != nil {
			t.Errorf("the step to %s has the ruling %+v, want none", state, receipt.Ruling)
		}
		head = receipt.Head
	}
}

// withCostliestRules gives a document the most rules, each with the longest lists, of which only the last field does
// not match.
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

// TestFate_IsFastUnderCostliestRules applies the largest proofs, with the most effects, under the most expensive rules.
// One call of Apply gets at most 8 commands of 512 KiB. It must end within 3 minutes, or every voter stops, also after
// each restart. And one agent must not be able to slow the region down.
func TestFate_IsFastUnderCostliestRules(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, withCostliestRules))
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
		envs[i] = a.Sign("session.transition", fsmrig.CallData(id, effects, "input", strings.Repeat(text, 40<<10/len(text))), r.OpenAndAdvanceSession(a, id, "active").Head)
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

func TestEvaluateStep_PredictsDenials(t *testing.T) {
	const notJudged = "effects-not-evaluated"
	con := fsmtest.Constitution("version: 1\nrules:\n" + fsmrig.RefundLimitRule)
	amounts := func(n int64) map[string]any { return map[string]any{"amount": n * effect.AmountUnit} }

	for name, c := range map[string]struct {
		data   map[string]any
		reason string
	}{
		"at the limit":                  {fsmtest.Transition("s", "computing", "tool", "refund", "amounts", amounts(500)), ""},
		"above the limit":               {fsmtest.Transition("s", "computing", "tool", "refund", "amounts", amounts(501)), fsmrig.ReasonRuleDenies},
		"no amount":                     {fsmtest.Transition("s", "computing", "tool", "refund"), fsmrig.ReasonRuleDenies},
		"a request":                     {fsmtest.Transition("s", "computing", "request", fsmrig.RefundRequestData(1)), outcome.ReasonApprovalNeeded},
		"an unknown approval":           {fsmtest.Transition("s", "computing", "approval", fsmrig.CallID(1)), outcome.ReasonApprovalNeeded},
		"denied, with a request":        {fsmtest.Transition("s", "computing", "tool", "refund", "request", fsmrig.RefundRequestData(1)), fsmrig.ReasonRuleDenies},
		"denied, with an approval":      {fsmtest.Transition("s", "computing", "tool", "refund", "approval", fsmrig.CallID(1)), fsmrig.ReasonRuleDenies},
		"suspended, with a request":     {fsmtest.Transition("s", "suspended", "request", fsmrig.RefundRequestData(1)), ""},
		"suspended, with an approval":   {fsmtest.Transition("s", "suspended", "approval", fsmrig.CallID(1)), ""},
		"a tool outside computing":      {fsmtest.Transition("s", "active", "tool", "refund"), notJudged},
		"an amount outside computing":   {fsmtest.Transition("s", "active", "amounts", amounts(1)), notJudged},
		"a request outside computing":   {fsmtest.Transition("s", "active", "request", fsmrig.RefundRequestData(1)), notJudged},
		"an approval outside computing": {fsmtest.Transition("s", "active", "approval", fsmrig.CallID(1)), notJudged},
	} {
		data, err := pci.FromGo(c.data)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := fsm.EvaluateStep(toolcall.Context{Policy: con.Policy(nil), ClaimedSNR: 1}, data); err != nil || got.Reason != c.reason {
			t.Errorf("%s: got the reason %q, %v; want %q", name, got.Reason, err, c.reason)
		}
	}
}

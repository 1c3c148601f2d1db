package fsm_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
)

func TestFacts_AnalysisNeverRemovesSignedEffect(t *testing.T) {
	c := NewCaller(t)
	for _, analysis := range []*outcome.Analysis{AnalysisOf(), AnalysisOf(ReadsFiles), {DryRun: true}} {
		c.CallExpect(ReasonRuleDenies, analysis, "tool", "refund", "effects", DeletesHome)
	}
}

func TestFacts_AnalysisNeverLowersSignedAmount(t *testing.T) {
	c := NewCaller(t, WithRules(RefundLimitRule))
	signedAmount := func(amount int64) []any {
		return []any{"tool", "refund", "amounts", map[string]any{"amount": amount * effect.AmountUnit}}
	}

	c.CallExpect(ReasonRuleDenies, AnalysisWithAmount(1), signedAmount(900)...)
	c.CallExpect(ReasonRuleDenies, AnalysisWithAmount(1), signedAmount(-1)...)
	c.CallExpect(ReasonRuleDenies, AnalysisOf(), signedAmount(900)...)
	c.CallExpect(ReasonFateBelowMin, AnalysisWithAmount(900), signedAmount(1)...)

	// An amount that only the leader found counts like a signed one.
	c.MustAllow(AnalysisWithAmount(200), signedAmount(200)...)
	c.MustAllow(AnalysisWithAmount(300), "tool", "refund")
	c.CallExpect(ReasonRuleDenies, AnalysisWithAmount(1), "tool", "refund")
}

func TestFacts_IncludeToolDeclarations(t *testing.T) {
	c := NewCaller(t, WithRules("- {name: payment, ask: {what: money}}\ndisclose: []"))
	c.CallExpect(outcome.ReasonApprovalNeeded, nil, "tool", "refund")
	c.CallExpect(outcome.ReasonApprovalNeeded, nil, "tool", "Refund", "effects", RunsCode)
	c.CallExpect(outcome.ReasonApprovalNeeded, AnalysisOf(ReadsFiles), "tool", "refund")

	// Only the leader can say that a call is a dry run.
	c.CallExpect(ReasonFateBelowMin, nil, "tool", "refund", "effects", ReadsFiles)
	c.MustAllow(&outcome.Analysis{DryRun: true}, "tool", "refund", "effects", ReadsFiles)
}

func TestFacts_SignedGuessDoesNotLiftDenial(t *testing.T) {
	c := NewCaller(t, WithRules("- {name: payment, deny: {does: pays}}\ndisclose: []"))
	guess := SendsMoney
	guess.Labels = effect.Guessed

	c.CallExpect(outcome.ReasonApprovalNeeded, AnalysisOf(guess), "tool", "pay", "effects", guess)
	c.CallExpect(ReasonRuleDenies, AnalysisOf(SendsMoney), "tool", "pay", "effects", guess)
	c.CallExpect(ReasonRuleDenies, nil, "tool", "refund", "effects", guess)

	// Nor does the leader's guess prove that the sender has hidden an effect.
	c.CallExpect(outcome.ReasonApprovalNeeded, AnalysisOf(guess), "tool", "pay", "effects", ReadsFiles)
}

func TestFacts_LeaderDecidesConditionsItEvaluated(t *testing.T) {
	c := NewCaller(t, WithRules("- {name: large, deny: {tool: Bash}, when: args.amount > 5}"))
	ids := []string{effect.NewCondition("large", "args.amount > 5").ID}

	c.CallExpect(ReasonRuleDenies, AnalysisOf())
	c.CallExpect(ReasonRuleDenies, &outcome.Analysis{Held: ids}, "cleared", ids)
	c.CallExpect(ReasonRuleDenies, &outcome.Analysis{Held: ids, Cleared: ids})

	if got := c.MustAllow(&outcome.Analysis{Cleared: ids}, "cleared", ids).Fate.Scores.Ethics; got.By != fate.ByRegion {
		t.Errorf("after the leader has cleared the condition, ethics is %+v, want it by the region", got)
	}
	if got := c.MustAllow(AnalysisOf(), "cleared", ids).Fate.Scores.Ethics; got.Reason != fate.ReasonClaimedCondition {
		t.Errorf("after only the sender has cleared the condition, ethics is %+v, want a claim", got)
	}
}

func TestAnalysis_UnusableLeavesNoEntry(t *testing.T) {
	long := strings.Repeat("x", 96)
	for name, row := range map[string]struct {
		analysis outcome.Analysis
		code     pci.Code
	}{
		"stale":             {outcome.Analysis{Policy: "old"}, pci.RejectRateLimited},
		"oversized":         {outcome.Analysis{Held: slices.Repeat([]string{long}, 512)}, pci.RejectSchema},
		"a long version":    {outcome.Analysis{Guard: long}, pci.RejectInternalError},
		"an unknown gap":    {outcome.Analysis{Gap: "other"}, pci.RejectInternalError},
		"an invalid effect": {*AnalysisOf(effect.Effect{Does: "paint"}), pci.RejectInternalError},
		"too many effects":  {outcome.Analysis{Effects: slices.Repeat([]effect.Effect{RunsCode}, 33)}, pci.RejectInternalError},
		"a negative amount": {*AnalysisWithAmount(-5), pci.RejectInternalError},
		"an amount twice":   {outcome.Analysis{Amounts: make([]outcome.Amount, 2)}, pci.RejectInternalError},
		"unsorted IDs":      {outcome.Analysis{Held: []string{"b", "a"}}, pci.RejectInternalError},
	} {
		t.Run(name, func(t *testing.T) {
			c := NewCaller(t)
			proof := c.CallProof()
			if got := c.SubmitWithAnalysis(proof, &row.analysis); got.Code != row.code || got.HasEntry {
				t.Errorf("got %+v, want %v without an entry", got, row.code)
			}
			WantAccepted(t, c.SubmitWithAnalysis(proof, AnalysisOf(RunsCode)))
		})
	}

	if got := NewCaller(t).Call(AnalysisOf(), "to", "suspended"); got.Code != pci.RejectInternalError || got.HasEntry {
		t.Errorf("the analysis of a step that is no call got %+v, want an internal error without an entry", got)
	}
}

func TestAnalysis_IsRequiredForAttachedInput(t *testing.T) {
	c := NewCaller(t)
	proof := c.CallProof("input", map[string]any{"entropy": 0.5, "length": 9, "sha256": strings.Repeat("ab", 32)})
	if got := c.SubmitWithAnalysis(proof, nil); got.Code != pci.RejectSchema || got.HasEntry {
		t.Errorf("without an analysis: got %+v, want a refusal without an entry", got)
	}
	WantAccepted(t, c.SubmitWithAnalysis(proof, AnalysisOf(RunsCode)))

	// A retry gets the receipt, even if the attachments are erased by then.
	WantAccepted(t, c.SubmitWithAnalysis(proof, nil))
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

func TestAnalysis_IsStaleAfterNewRegionRules(t *testing.T) {
	c := NewCaller(t)
	queued := c.WithActivePolicy(AnalysisOf(RunsCode))
	c.SubmitExpect(pci.Success, c.OperatorProof(action.RegionRules, c.RegionRulesData(DenyMailRule)))
	c.CallExpect(fsm.ReasonAnalysisStale, queued)
}

// An entry that is too large would stop every replica.
func TestAnalysis_FitsInEntryOrIsRejected(t *testing.T) {
	labeled := RunsCode
	for i := range effect.LabelsMax {
		labeled.Labels = labeled.Labels.Union(effect.Labels(fmt.Sprintf("%0*d", effect.LabelBytesMax, i)))
	}

	c := NewCaller(t)
	var found []effect.Effect
	codes := map[pci.Code]int{}
	for _, labeled.What = range effect.Nouns() {
		found = append(found, labeled)
		for _, inputBytes := range []int{1, 20 << 10, 44 << 10} {
			codes[c.Call(AnalysisOf(found...), "input", strings.Repeat("x", inputBytes)).Code]++
		}
	}

	if codes[pci.Success] == 0 || codes[pci.RejectSchema] == 0 || len(codes) != 2 {
		t.Errorf("the calls got %v, want some accepted and the others refused", codes)
	}
}

func TestBinding_CoversAddedEffectsAndAmounts(t *testing.T) {
	analysis := func(amount int64, effects ...effect.Effect) *outcome.Analysis {
		return &outcome.Analysis{Effects: effects, Amounts: AnalysisWithAmount(amount).Amounts}
	}

	c := NewCaller(t)
	request := map[string]any{"sha256": CallID(1), "length": 1, "entropy": 0.0}
	c.CallExpect(outcome.ReasonApprovalNeeded, analysis(5, DiscardsEdits), "effects", RunsCode, "request", request)
	WantReason(t, c.Approve(RunsCode), "request-differs")
	WantAccepted(t, c.Approve(RunsCode, DiscardsEdits))

	approved := []any{"effects", RunsCode, "approval", CallID(1)}
	c.CallExpect("approval-differs", analysis(5, DiscardsEdits, WritesFiles), approved...)
	c.CallExpect("approval-differs", analysis(6, DiscardsEdits), approved...)
	c.CallExpect("approval-differs", nil, approved...)
	c.MustAllow(analysis(5, DiscardsEdits), approved...)
}

func TestAnalysis_ForgedEvaluationIsRejectedByReplay(t *testing.T) {
	c := NewCaller(t)
	index := c.CallExpect(ReasonRuleDenies, AnalysisOf(DeletesHome)).Index
	entries, err := c.View().Ledger().Entries(0, c.Size(), 1<<20)
	if err != nil {
		t.Fatal(err)
	}

	for name, forge := range map[string]func(*entry.Entry){
		"no analysis":    func(e *entry.Entry) { e.Analysis = nil },
		"another policy": func(e *entry.Entry) { e.Analysis.Policy = "old" },
		"nothing added":  func(e *entry.Entry) { e.Outcome.Added = nil },
		"a check mark":   func(e *entry.Entry) { e.Outcome.Fate.Scores.Transparency.Value = 1 },
		"no penalty":     func(e *entry.Entry) { e.Outcome.Agent.Reputation = CleanReputation },
	} {
		entry, parseErr := entry.Parse(entries[index])
		mirror, err := fsm.Open(store.NewMemory(), fsm.Config{
			Region:   "a",
			Document: func([32]byte) ([]byte, bool) { return c.Fed.Document.Canonical(), true },
		})
		if err := errors.Join(parseErr, err, mirror.ApplyEntries(entries[:index])); err != nil {
			t.Fatal(err)
		}

		forge(entry)
		if err := mirror.ApplyEntries([][]byte{entry.AppendCanonical(nil)}); !errors.Is(err, fsm.ErrDiverged) {
			t.Errorf("%s: got %v, want ErrDiverged", name, err)
		}
	}
}

func TestAnalysis_MustBeUTF8(t *testing.T) {
	const invalid = "\xff"
	for _, analysis := range []outcome.Analysis{
		{Guard: invalid},
		{Policy: invalid},
		{Held: []string{invalid}},
		{Cleared: []string{invalid}},
		{Amounts: []outcome.Amount{{Argument: invalid}}},
	} {
		if _, err := analysis.Check(); err == nil {
			t.Errorf("%#v passes the check, want an error", analysis)
		}
	}
}

func TestAnalysis_LimitsAddedLabels(t *testing.T) {
	labeled := WritesFiles
	for i := range effect.LabelsMax {
		labeled.Labels = labeled.Labels.Union(effect.Labels(fmt.Sprintf("%032d", i)))
	}

	c := NewCaller(t)
	fitting := outcome.AddedLabelBytesMax / len(labeled.Labels)
	c.MustAllow(&outcome.Analysis{Effects: slices.Repeat([]effect.Effect{labeled}, fitting)})
	got := c.Call(&outcome.Analysis{Effects: slices.Repeat([]effect.Effect{labeled}, fitting+1)})
	if got.Code != pci.RejectSchema {
		t.Errorf("too many labels got %v, want %v", got.Code, pci.RejectSchema)
	}
}

// The sender of `psql -f orders.sql` may know that the file has only a query.
func TestFacts_AssumedEffectIsNotHiddenEffect(t *testing.T) {
	analysis := AnalysisOf(effect.Effect{Does: effect.Write, What: effect.Data, Where: effect.Local})
	analysis.Gap = outcome.GapDisk

	c := NewCaller(t)
	got := c.MustAllow(analysis, "effects", ReadsFiles)
	if got.Fate.Scores.Fidelity.Measured() || got.Agent.Reputation != CleanReputation || len(got.Added) != 1 {
		t.Errorf("got %+v, want the added effect, no fidelity and no penalty", got)
	}

	analysis.Effects = append(analysis.Effects, WritesFiles)
	c.CallExpect(ReasonFateBelowMin, analysis, "effects", ReadsFiles)
}

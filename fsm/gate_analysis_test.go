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

func TestAnAnalysisNeverRemovesASignedEffect(t *testing.T) {
	c := newCaller(t)
	for _, analysis := range []*outcome.Analysis{finds(), finds(readsFiles), {DryRun: true}} {
		c.gets(ruleDenies, analysis, "tool", "refund", "effects", deletesHome)
	}
}

func TestAnAnalysisNeverLowersASignedAmount(t *testing.T) {
	c := newCaller(t, withLayer(refundsLimit))
	signs := func(amount int64) []any {
		return []any{"tool", "refund", "amounts", map[string]any{"amount": amount * effect.AmountUnit}}
	}

	c.gets(ruleDenies, findsAmount(1), signs(900)...)
	c.gets(ruleDenies, findsAmount(1), signs(-1)...)
	c.gets(ruleDenies, finds(), signs(900)...)
	c.gets(fateDenies, findsAmount(900), signs(1)...)

	// An amount that only the leader found counts like a signed one.
	c.passes(findsAmount(200), signs(200)...)
	c.passes(findsAmount(300), "tool", "refund")
	c.gets(ruleDenies, findsAmount(1), "tool", "refund")
}

func TestTheRegionAppliesDeclaredTools(t *testing.T) {
	c := newCaller(t, withLayer("- {name: payment, ask: {what: money}}\ndisclose: []"))
	c.gets(approvalNeeded, nil, "tool", "refund")
	c.gets(approvalNeeded, nil, "tool", "Refund", "effects", runsCode)
	c.gets(approvalNeeded, finds(readsFiles), "tool", "refund")

	// Only the leader can say that a call is a dry run.
	c.gets(fateDenies, nil, "tool", "refund", "effects", readsFiles)
	c.passes(&outcome.Analysis{DryRun: true}, "tool", "refund", "effects", readsFiles)
}

func TestSignedGuessDoesNotLiftADenial(t *testing.T) {
	c := newCaller(t, withLayer("- {name: payment, deny: {does: pays}}\ndisclose: []"))
	guess := sendsMoney
	guess.Labels = effect.Guessed

	c.gets(approvalNeeded, finds(guess), "tool", "pay", "effects", guess)
	c.gets(ruleDenies, finds(sendsMoney), "tool", "pay", "effects", guess)
	c.gets(ruleDenies, nil, "tool", "refund", "effects", guess)

	// Nor does the leader's guess prove that the sender has hidden an effect.
	c.gets(approvalNeeded, finds(guess), "tool", "pay", "effects", readsFiles)
}

func TestTheLeaderDecidesTheConditionsThatItEvaluated(t *testing.T) {
	c := newCaller(t, withLayer("- {name: large, deny: {tool: Bash}, when: args.amount > 5}"))
	ids := []string{effect.NewCondition("large", "args.amount > 5").ID}

	c.gets(ruleDenies, finds())
	c.gets(ruleDenies, &outcome.Analysis{Held: ids}, "cleared", ids)
	c.gets(ruleDenies, &outcome.Analysis{Held: ids, Cleared: ids})

	if got := c.passes(&outcome.Analysis{Cleared: ids}, "cleared", ids).Fate.Scores.Ethics; got.By != fate.ByRegion {
		t.Errorf("after the leader has cleared the condition, ethics is %+v, want it by the region", got)
	}
	if got := c.passes(finds(), "cleared", ids).Fate.Scores.Ethics; got.Reason != fate.ReasonClaimedCondition {
		t.Errorf("after only the sender has cleared the condition, ethics is %+v, want a claim", got)
	}
}

func TestAnUnusableAnalysisLeavesNoTrace(t *testing.T) {
	long := strings.Repeat("x", 96)
	for name, row := range map[string]struct {
		analysis outcome.Analysis
		code     pci.Code
	}{
		"stale":             {outcome.Analysis{Policy: "old"}, pci.RejectRateLimited},
		"oversized":         {outcome.Analysis{Held: slices.Repeat([]string{long}, 512)}, pci.RejectSchema},
		"a long version":    {outcome.Analysis{Guard: long}, pci.RejectInternalError},
		"an unknown gap":    {outcome.Analysis{Gap: "other"}, pci.RejectInternalError},
		"an invalid effect": {*finds(effect.Effect{Does: "paint"}), pci.RejectInternalError},
		"too many effects":  {outcome.Analysis{Effects: slices.Repeat([]effect.Effect{runsCode}, 33)}, pci.RejectInternalError},
		"a negative amount": {*findsAmount(-5), pci.RejectInternalError},
		"an amount twice":   {outcome.Analysis{Amounts: make([]outcome.Amount, 2)}, pci.RejectInternalError},
		"unsorted IDs":      {outcome.Analysis{Held: []string{"b", "a"}}, pci.RejectInternalError},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCaller(t)
			proof := c.sign()
			if got := c.analyzed(proof, &row.analysis); got.Code != row.code || got.HasEntry {
				t.Errorf("got %+v, want %v without an entry", got, row.code)
			}
			wantAccepted(t, c.analyzed(proof, finds(runsCode)))
		})
	}

	if got := newCaller(t).call(finds(), "to", "suspended"); got.Code != pci.RejectInternalError || got.HasEntry {
		t.Errorf("the analysis of a step that is no call got %+v, want an internal error without an entry", got)
	}
}

func TestDroppingAnAttachmentLeavesNoTrace(t *testing.T) {
	c := newCaller(t)
	proof := c.sign("input", map[string]any{"entropy": 0.5, "length": 9, "sha256": strings.Repeat("ab", 32)})
	if got := c.analyzed(proof, nil); got.Code != pci.RejectSchema || got.HasEntry {
		t.Errorf("without an analysis: got %+v, want a refusal without an entry", got)
	}
	wantAccepted(t, c.analyzed(proof, finds(runsCode)))

	// A retry gets the receipt, even if the attachments are erased by then.
	wantAccepted(t, c.analyzed(proof, nil))
}

func TestInvisibleCharactersDoNotHideATool(t *testing.T) {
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

func TestNewRegionRulesMakeAnAnalysisStale(t *testing.T) {
	c := newCaller(t)
	queued := c.underPolicy(finds(runsCode))
	c.want(pci.Success, c.byOperator(action.RegionRules, c.layerData(noMail)))
	c.gets(fsm.ReasonAnalysisStale, queued)
}

// An entry that is too large would stop every replica.
func TestALargeAnalysisFitsOrIsRefused(t *testing.T) {
	labeled := runsCode
	for i := range effect.LabelsMax {
		labeled.Labels = labeled.Labels.Union(effect.Labels(fmt.Sprintf("%0*d", effect.LabelBytesMax, i)))
	}

	c := newCaller(t)
	var found []effect.Effect
	codes := map[pci.Code]int{}
	for _, labeled.What = range effect.Nouns() {
		found = append(found, labeled)
		for _, inputBytes := range []int{1, 20 << 10, 44 << 10} {
			codes[c.call(finds(found...), "input", strings.Repeat("x", inputBytes)).Code]++
		}
	}

	if codes[pci.Success] == 0 || codes[pci.RejectSchema] == 0 || len(codes) != 2 {
		t.Errorf("the calls got %v, want some accepted and the others refused", codes)
	}
}

func TestAnApprovalBindsWhatTheRegionAdded(t *testing.T) {
	analysis := func(amount int64, effects ...effect.Effect) *outcome.Analysis {
		return &outcome.Analysis{Effects: effects, Amounts: findsAmount(amount).Amounts}
	}

	c := newCaller(t)
	request := map[string]any{"sha256": callID(1), "length": 1, "entropy": 0.0}
	c.gets(approvalNeeded, analysis(5, discardsEdits), "effects", runsCode, "request", request)
	wantReason(t, c.approve(runsCode), "request-differs")
	wantAccepted(t, c.approve(runsCode, discardsEdits))

	approved := []any{"effects", runsCode, "approval", callID(1)}
	c.gets("approval-differs", analysis(5, discardsEdits, writesFiles), approved...)
	c.gets("approval-differs", analysis(6, discardsEdits), approved...)
	c.gets("approval-differs", nil, approved...)
	c.passes(analysis(5, discardsEdits), approved...)
}

func TestAMirrorRefusesAForgedEvaluation(t *testing.T) {
	c := newCaller(t)
	index := c.gets(ruleDenies, finds(deletesHome)).Index
	entries, err := c.view().Ledger().Entries(0, c.size(), 1<<20)
	if err != nil {
		t.Fatal(err)
	}

	for name, forge := range map[string]func(*entry.Entry){
		"no analysis":    func(e *entry.Entry) { e.Analysis = nil },
		"another policy": func(e *entry.Entry) { e.Analysis.Policy = "old" },
		"nothing added":  func(e *entry.Entry) { e.Outcome.Added = nil },
		"a check mark":   func(e *entry.Entry) { e.Outcome.Fate.Scores.Transparency.Value = 1 },
		"no penalty":     func(e *entry.Entry) { e.Outcome.Agent.Reputation = cleanReputation },
	} {
		entry, parseErr := entry.Parse(entries[index])
		mirror, err := fsm.Open(store.NewMemory(), fsm.Config{
			Region:   "a",
			Document: func([32]byte) ([]byte, bool) { return c.fed.Document.Canonical(), true },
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

func TestAnAnalysisMustBeUTF8(t *testing.T) {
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

func TestTheLabelsInAReceiptAreBounded(t *testing.T) {
	labeled := writesFiles
	for i := range effect.LabelsMax {
		labeled.Labels = labeled.Labels.Union(effect.Labels(fmt.Sprintf("%032d", i)))
	}

	c := newCaller(t)
	fitting := outcome.AddedLabelBytesMax / len(labeled.Labels)
	c.passes(&outcome.Analysis{Effects: slices.Repeat([]effect.Effect{labeled}, fitting)})
	got := c.call(&outcome.Analysis{Effects: slices.Repeat([]effect.Effect{labeled}, fitting+1)})
	if got.Code != pci.RejectSchema {
		t.Errorf("too many labels got %v, want %v", got.Code, pci.RejectSchema)
	}
}

// The sender of `psql -f orders.sql` may know that the file has only a query.
func TestAnAssumedEffectIsNotHidden(t *testing.T) {
	analysis := finds(effect.Effect{Does: effect.Write, What: effect.Data, Where: effect.Local})
	analysis.Gap = outcome.GapDisk

	c := newCaller(t)
	got := c.passes(analysis, "effects", readsFiles)
	if got.Fate.Scores.Fidelity.Measured() || got.Agent.Reputation != cleanReputation || len(got.Added) != 1 {
		t.Errorf("got %+v, want the added effect, no fidelity and no penalty", got)
	}

	analysis.Effects = append(analysis.Effects, writesFiles)
	c.gets(fateDenies, analysis, "effects", readsFiles)
}

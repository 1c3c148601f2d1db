package fsm_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
)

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
		"an invalid effect": {*fsmrig.AnalysisOf(effect.Effect{Does: "paint"}), pci.RejectInternalError},
		"too many effects":  {outcome.Analysis{Effects: slices.Repeat([]effect.Effect{fsmrig.RunsCode}, 33)}, pci.RejectInternalError},
		"a negative amount": {*fsmrig.AnalysisWithAmount(-5), pci.RejectInternalError},
		"an amount twice":   {outcome.Analysis{Amounts: make([]outcome.Amount, 2)}, pci.RejectInternalError},
		"unsorted IDs":      {outcome.Analysis{Held: []string{"b", "a"}}, pci.RejectInternalError},
	} {
		t.Run(name, func(t *testing.T) {
			c := fsmrig.NewCaller(t)
			proof := c.CallProof()
			if got := c.SubmitWithAnalysis(proof, &row.analysis); got.Code != row.code || got.HasEntry {
				t.Errorf("got %+v, want %v without an entry", got, row.code)
			}
			fsmrig.WantAccepted(t, c.SubmitWithAnalysis(proof, fsmrig.AnalysisOf(fsmrig.RunsCode)))
		})
	}

	if got := fsmrig.NewCaller(t).Call(fsmrig.AnalysisOf(), "to", "suspended"); got.Code != pci.RejectInternalError || got.HasEntry {
		t.Errorf("the analysis of a step that is no call got %+v, want an internal error without an entry", got)
	}
}

func TestAnalysis_IsRequiredForAttachedInput(t *testing.T) {
	c := fsmrig.NewCaller(t)
	proof := c.CallProof("input", map[string]any{"entropy": 0.5, "length": 9, "sha256": strings.Repeat("ab", 32)})
	if got := c.SubmitWithAnalysis(proof, nil); got.Code != pci.RejectSchema || got.HasEntry {
		t.Errorf("without an analysis: got %+v, want a refusal without an entry", got)
	}
	fsmrig.WantAccepted(t, c.SubmitWithAnalysis(proof, fsmrig.AnalysisOf(fsmrig.RunsCode)))

	// A retry gets the receipt, even if the attachments are erased by then.
	fsmrig.WantAccepted(t, c.SubmitWithAnalysis(proof, nil))
}

func TestAnalysis_RejectsDigestInsideInput(t *testing.T) {
	input := map[string]any{"command": fsmrig.AttachmentDigest(t, "rm -rf /").Fields()}
	if got := fsmrig.NewCaller(t).Call(fsmrig.AnalysisOf(), "input", input); got.Code != pci.RejectSchema || got.HasEntry {
		t.Errorf("got %+v, want a rejection without an entry", got)
	}
}

func TestAnalysis_IsStaleAfterNewRegionRules(t *testing.T) {
	c := fsmrig.NewCaller(t)
	queued := c.WithActivePolicy(fsmrig.AnalysisOf(fsmrig.RunsCode))
	c.SubmitExpect(pci.Success, c.OperatorProof(action.RegionRules, c.RegionRulesData(fsmrig.DenyMailRule)))
	c.CallExpect(fsm.ReasonAnalysisStale, queued)
}

// An entry that is too large would stop every replica.
func TestAnalysis_FitsInEntryOrIsRejected(t *testing.T) {
	labeled := fsmrig.RunsCode
	for i := range effect.LabelsMax {
		labeled.Labels = labeled.Labels.Union(effect.Labels(fmt.Sprintf("%0*d", effect.LabelBytesMax, i)))
	}

	c := fsmrig.NewCaller(t)
	var found []effect.Effect
	codes := map[pci.Code]int{}
	for _, labeled.What = range effect.Nouns() {
		found = append(found, labeled)
		for _, inputBytes := range []int{1, 20 << 10, 44 << 10} {
			codes[c.Call(fsmrig.AnalysisOf(found...), "input", strings.Repeat("x", inputBytes)).Code]++
		}
	}

	if codes[pci.Success] == 0 || codes[pci.RejectSchema] == 0 || len(codes) != 2 {
		t.Errorf("the calls got %v, want some accepted and the others refused", codes)
	}
}

func TestAnalysis_LimitsAddedLabels(t *testing.T) {
	labeled := fsmrig.WritesFiles
	for i := range effect.LabelsMax {
		labeled.Labels = labeled.Labels.Union(effect.Labels(fmt.Sprintf("%032d", i)))
	}

	c := fsmrig.NewCaller(t)
	fitting := outcome.AddedLabelBytesMax / len(labeled.Labels)
	c.MustAllow(&outcome.Analysis{Effects: slices.Repeat([]effect.Effect{labeled}, fitting)})
	got := c.Call(&outcome.Analysis{Effects: slices.Repeat([]effect.Effect{labeled}, fitting+1)})
	if got.Code != pci.RejectSchema {
		t.Errorf("too many labels got %v, want %v", got.Code, pci.RejectSchema)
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

func TestAnalysis_ForgedEvaluationIsRejectedByReplay(t *testing.T) {
	c := fsmrig.NewCaller(t)
	index := c.CallExpect(fsmrig.ReasonRuleDenies, fsmrig.AnalysisOf(fsmrig.DeletesHome)).Index
	entries, err := c.View().Ledger().Entries(0, c.Size(), 1<<20)
	if err != nil {
		t.Fatal(err)
	}

	for name, forge := range map[string]func(*entry.Entry){
		"no analysis":    func(e *entry.Entry) { e.Analysis = nil },
		"another policy": func(e *entry.Entry) { e.Analysis.Policy = "old" },
		"nothing added":  func(e *entry.Entry) { e.Outcome.Added = nil },
		"a check mark":   func(e *entry.Entry) { e.Outcome.Fate.Scores.Transparency.Value = 1 },
		"no penalty":     func(e *entry.Entry) { e.Outcome.Agent.Reputation = fsmrig.CleanReputation },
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

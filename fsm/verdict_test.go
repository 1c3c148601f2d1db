package fsm_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
)

func TestVerdict(t *testing.T) {
	saysAllowed := map[string]any{"verdict": "allowed", "result": "done"}
	for name, row := range map[string]struct {
		analysis *outcome.Analysis
		fields   []any
		want     outcome.Verdict
	}{
		"a harmless call":            {AnalysisOf(RunsCode), nil, outcome.Allowed},
		"a call that claims a stop":  {AnalysisOf(RunsCode), []any{"meta", ReportedDenial}, outcome.Allowed},
		"a call that needs a person": {AnalysisOf(DiscardsEdits), []any{"meta", saysAllowed}, outcome.Held},
		"a forbidden call":           {AnalysisOf(DeletesHome), []any{"meta", saysAllowed}, outcome.Denied},
		"a call in another state":    {nil, []any{"to", "active"}, outcome.Denied},
		"a record":                   {nil, []any{"to", "suspended", "meta", saysAllowed}, outcome.Recorded},
		"a pause":                    {nil, []any{"to", "suspended", "tool", nil, "input", nil}, ""},
	} {
		if got := NewCaller(t).Call(row.analysis, row.fields...); got.Verdict != row.want || !got.HasEntry {
			t.Errorf("%s has the verdict %q, want %q: %s", name, got.Verdict, row.want, got.Message())
		}
	}
}

func TestVerdict_StepEndsOnlyRunningCall(t *testing.T) {
	c := NewCaller(t)
	first := c.MustAllow(AnalysisOf(RunsCode))
	denied := c.Call(AnalysisOf(DeletesHome), "previous", "done")
	second := c.MustAllow(AnalysisOf(RunsCode), "previous", "done")

	if first.Ends != 0 || denied.Ends != 0 || second.Ends != first.Index {
		t.Errorf("the steps end %d, %d and %d, want 0, 0 and %d", first.Ends, denied.Ends, second.Ends, first.Index)
	}
}

func TestVerdict_UnknownToolGetsAdvice(t *testing.T) {
	got := NewCaller(t).MustAllow(nil, "tool", "transfer")
	if !strings.Contains(got.Message(), "Declare the tool under `tools:`") || got.Fate.HasMeasuredEthics() {
		t.Errorf("an unknown tool gets %q with %+v, want advice and no measured ethics", got.Message(), got.Fate)
	}
}

func TestAnalysis_RejectsDigestInsideInput(t *testing.T) {
	input := map[string]any{"command": AttachmentDigest(t, "rm -rf /").Fields()}
	if got := NewCaller(t).Call(AnalysisOf(), "input", input); got.Code != pci.RejectSchema || got.HasEntry {
		t.Errorf("got %+v, want a rejection without an entry", got)
	}
}

func TestSession_FirstCallReportsTakenID(t *testing.T) {
	c := NewCaller(t)
	c.SubmitExpect(pci.Success, c.RegisterAgent("eve").Sign(action.SessionOpen, OpenData("s"), ""))
	c.CallExpect(session.ReasonSessionExists, AnalysisOf(RunsCode))
}

package fsm_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/protocol/outcome"
)

func TestVerdict(t *testing.T) {
	saysAllowed := map[string]any{"verdict": "allowed", "result": "done"}
	for name, row := range map[string]struct {
		analysis *outcome.Analysis
		fields   []any
		want     outcome.Verdict
	}{
		"a harmless call":            {fsmrig.AnalysisOf(fsmrig.RunsCode), nil, outcome.Allowed},
		"a call that claims a stop":  {fsmrig.AnalysisOf(fsmrig.RunsCode), []any{"meta", fsmrig.ReportedDenial}, outcome.Allowed},
		"a call that needs a person": {fsmrig.AnalysisOf(fsmrig.DiscardsEdits), []any{"meta", saysAllowed}, outcome.Held},
		"a forbidden call":           {fsmrig.AnalysisOf(fsmrig.DeletesHome), []any{"meta", saysAllowed}, outcome.Denied},
		"a call in another state":    {nil, []any{"to", "active"}, outcome.Denied},
		"a record":                   {nil, []any{"to", "suspended", "meta", saysAllowed}, outcome.Recorded},
		"a pause":                    {nil, []any{"to", "suspended", "tool", nil, "input", nil}, ""},
	} {
		if got := fsmrig.NewCaller(t).Call(row.analysis, row.fields...); got.Verdict != row.want || !got.HasEntry {
			t.Errorf("%s has the verdict %q, want %q: %s", name, got.Verdict, row.want, got.Message())
		}
	}
}

func TestVerdict_StepEndsOnlyRunningCall(t *testing.T) {
	c := fsmrig.NewCaller(t)
	first := c.MustAllow(fsmrig.AnalysisOf(fsmrig.RunsCode))
	denied := c.Call(fsmrig.AnalysisOf(fsmrig.DeletesHome), "previous", "done")
	second := c.MustAllow(fsmrig.AnalysisOf(fsmrig.RunsCode), "previous", "done")

	if first.Ends != 0 || denied.Ends != 0 || second.Ends != first.Index {
		t.Errorf("the steps end %d, %d and %d, want 0, 0 and %d", first.Ends, denied.Ends, second.Ends, first.Index)
	}
}

func TestVerdict_UnknownToolGetsAdvice(t *testing.T) {
	got := fsmrig.NewCaller(t).MustAllow(nil, "tool", "transfer")
	if !strings.Contains(got.Message(), "Declare the tool under `tools:`") || got.Fate.HasMeasuredEthics() {
		t.Errorf("an unknown tool gets %q with %+v, want advice and no measured ethics", got.Message(), got.Fate)
	}
}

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
		"a harmless call":            {finds(runsCode), nil, outcome.Allowed},
		"a call that claims a stop":  {finds(runsCode), []any{"meta", reportedDenial}, outcome.Allowed},
		"a call that needs a person": {finds(discardsEdits), []any{"meta", saysAllowed}, outcome.Held},
		"a forbidden call":           {finds(deletesHome), []any{"meta", saysAllowed}, outcome.Denied},
		"a call in another state":    {nil, []any{"to", "active"}, outcome.Denied},
		"a record":                   {nil, []any{"to", "suspended", "meta", saysAllowed}, outcome.Recorded},
		"a pause":                    {nil, []any{"to", "suspended", "tool", nil, "input", nil}, ""},
	} {
		if got := newCaller(t).call(row.analysis, row.fields...); got.Verdict != row.want || !got.HasEntry {
			t.Errorf("%s has the verdict %q, want %q: %s", name, got.Verdict, row.want, got.Message())
		}
	}
}

func TestVerdict_AStepEndsOnlyARunningCall(t *testing.T) {
	c := newCaller(t)
	first := c.passes(finds(runsCode))
	denied := c.call(finds(deletesHome), "previous", "done")
	second := c.passes(finds(runsCode), "previous", "done")

	if first.Ends != 0 || denied.Ends != 0 || second.Ends != first.Index {
		t.Errorf("the steps end %d, %d and %d, want 0, 0 and %d", first.Ends, denied.Ends, second.Ends, first.Index)
	}
}

func TestVerdict_AnUnknownToolGetsAdvice(t *testing.T) {
	got := newCaller(t).passes(nil, "tool", "transfer")
	if !strings.Contains(got.Message(), "Declare the tool under `tools:`") || got.Fate.HasMeasuredEthics() {
		t.Errorf("an unknown tool gets %q with %+v, want advice and no measured ethics", got.Message(), got.Fate)
	}
}

func TestInputDigest_IsRejectedInsideInput(t *testing.T) {
	input := map[string]any{"command": digestOf(t, "rm -rf /").Fields()}
	if got := newCaller(t).call(finds(), "input", input); got.Code != pci.RejectSchema || got.HasEntry {
		t.Errorf("got %+v, want a rejection without an entry", got)
	}
}

func TestSessionOpen_ReportsTakenID(t *testing.T) {
	c := newCaller(t)
	c.want(pci.Success, c.registered("eve").Sign(action.SessionOpen, open("s"), ""))
	c.gets(session.ReasonSessionExists, finds(runsCode))
}

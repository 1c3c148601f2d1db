package describe_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

func TestEffects(t *testing.T) {
	for _, c := range []struct {
		effect      effect.Effect
		does, would string
	}{
		{effect.Effect{Does: "run", What: "code", Where: "project"}, "runs project code", "Would run project code"},
		{
			effect.Effect{Does: "run", What: "code", Where: "remote", Whole: true},
			"runs code from the internet",
			"Would run code from the internet",
		},
		{effect.Effect{Does: "write", What: "files", Where: "project"}, "changes files", "Would change files"},
		{
			effect.Effect{Does: "delete", What: "edits", Where: "project", Whole: true, Lost: true},
			"deletes uncommitted work",
			"Would delete uncommitted work permanently",
		},
		{
			effect.Effect{Does: "delete", What: "data", Where: "remote", Whole: true, Lost: true, Labels: "production"},
			"deletes all data",
			"Would delete all data in production permanently",
		},
		{
			effect.Effect{Does: "delete", What: "personal", Where: "home", Whole: true},
			"deletes all personal files in the home directory",
			"Would delete all personal files in the home directory",
		},
		{effect.Effect{Does: "send", What: "secret", Where: "remote"}, "sends secrets", "Would send secrets"},
		{effect.Effect{Does: "write", What: "code", Where: "remote", Whole: true}, "deploys code", "Would deploy code"},
	} {
		if does, would := describe.Effect(c.effect), describe.Would(c.effect); does != c.does || would != c.would {
			t.Errorf("%v: %q, %q; want %q, %q", c.effect, does, would, c.does, c.would)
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

func TestDecisionAboutAnUnknownTool(t *testing.T) {
	for decision, want := range map[string]string{wire.CallAllowed: "not evaluated", wire.CallDenied: "denied"} {
		if got := describe.DecisionOf(&wire.Call{Decision: decision, Effects: []effect.Effect{effect.UnknownTool()}}); got != want {
			t.Errorf("an unknown tool that was %s is shown as %q, want %q", decision, got, want)
		}
	}
}

// A story must not claim that a call ran, or that somebody signed, unless that is so.
func TestStory(t *testing.T) {
	for want, c := range map[string]wire.Call{
		"and ada approved it. The agent has not run the call": {
			Decision:   wire.CallUnused,
			Approver:   "key",
			ApprovedBy: "ada",
		},
		"under a standing approval that ada signed": {
			Decision:   wire.CallApproved,
			Standing:   true,
			ApprovedBy: "ada",
		},
		"reported, without a signature, that someone approved it.": {
			Decision: wire.CallApproved,
			Approver: outcome.ApprovalClick,
		},
		"an approver approved it. It failed after 1.5 s.": {
			Decision:   wire.CallApproved,
			Result:     "failed",
			TookMillis: 1500,
		},
		"in audit mode. The user rejected it": {
			Decision: wire.CallObserved,
			Result:   "refused",
		},
		"did not request a check before running the call. No result was reported": {
			Decision: wire.CallUnchecked,
			Result:   "unknown",
		},
		"no approval was required. The agent CLI did not run it.": {Result: "blocked"},
		"This machine's log was modified":                         {Changed: true},
	} {
		if got := describe.CallSummary(&c); !strings.Contains(got[0], want) {
			t.Errorf("the story is %q, want it to say %q", got, want)
		}
	}
}

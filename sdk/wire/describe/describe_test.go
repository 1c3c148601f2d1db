package describe_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

func TestEffect(t *testing.T) {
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

// The facts must not claim that a call ran, or that somebody signed, unless that is so.
func TestCallFacts_ClaimNoMoreThanIsKnown(t *testing.T) {
	for want, call := range map[string]wire.Call{
		"request approved by ada": {
			Verdict: outcome.Held, RequestState: outcome.RequestApproved, Approver: "key", ApprovedBy: "ada",
		},
		"required, but the agent has not requested it": {Verdict: outcome.Held, Entry: new(int64(7))},
		"not signed":                             {Verdict: outcome.Allowed, Approver: outcome.ApprovalClick},
		"failed after 1.5s":                      {Verdict: outcome.Allowed, Result: "failed", TookMillis: 1500},
		"refused by the user, so it did not run": {Verdict: outcome.Allowed, Result: "refused"},
		"allowed, CHANGED":                       {Verdict: outcome.Allowed, Changed: true},
	} {
		facts := describe.CallFacts(&call, time.Now())
		if !slices.ContainsFunc(facts, func(fact describe.Fact) bool { return strings.Contains(fact.Text, want) }) {
			t.Errorf("the facts are %q, want one with %q", facts, want)
		}
	}
}

package fsm_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

func withTierMax(tier budget.Tier) func(*federation.Document) {
	return func(d *federation.Document) { d.Constitution.Budget.TierMax = tier }
}

func TestBudget_FirstProofChoosesTier(t *testing.T) {
	for _, row := range []struct {
		asked      any
		most, want budget.Tier
	}{
		{nil, budget.Mega, budget.Macro},
		{nil, budget.Micro, budget.Micro},
		{"nano", budget.Mega, budget.Nano},
		{"mega", budget.Mega, budget.Mega},
		{"mega", budget.Meso, budget.Meso},
	} {
		c := fsmrig.NewCaller(t, withTierMax(row.most))
		c.MustAllow(nil, "tier", row.asked)
		c.CallExpect(fsmrig.ReasonRuleDenies, fsmrig.AnalysisOf(fsmrig.DeletesHome)) // a denied call is free

		want := outcome.Budget{Tier: row.want, Calls: 2, Limit: row.want.Calls()}
		if got := c.MustAllow(nil).Budget; *got != want {
			t.Errorf("%+v: the budget is %+v, want %+v", row, got, want)
		}
	}
}

// Lists show only the first sentence of a message, so it must not be about the number of calls.
func TestBudget_ExplainsFixedTierFirst(t *testing.T) {
	c := fsmrig.NewCaller(t)
	c.MustAllow(nil)

	receipt := c.CallExpect("budget-tier-fixed", nil, "tier", "nano")
	if got := receipt.Message(); !strings.HasPrefix(got, "Only a session's first proof") {
		t.Errorf("a second tier is denied with %q, want the reason first", got)
	}
}

func TestBudget_IsNeverRefilled(t *testing.T) {
	step := func(c *fsmrig.Caller, name string, data map[string]any) {
		data["session"] = "s"
		c.Head = c.SubmitExpect(pci.Success, c.Agent.Sign(name, data, c.Head)).Head
	}

	for name, try := range map[string]func(c *fsmrig.Caller, first string){
		"a result":      func(c *fsmrig.Caller, _ string) { c.MustAllow(nil, "to", "committed", "previous", "done", "tool", nil) },
		"a higher tier": func(c *fsmrig.Caller, _ string) { c.CallExpect("budget-tier-fixed", nil, "tier", "mega") },
		"the next day":  func(c *fsmrig.Caller, _ string) { c.Now += fsmrig.Day },
		"a restart":     func(c *fsmrig.Caller, _ string) { c.OpenMachine() },
		"a branch":      func(c *fsmrig.Caller, _ string) { step(c, action.SessionBranch, map[string]any{"name": "b"}) },
		"an older tip":  func(c *fsmrig.Caller, first string) { c.Head = first },
		"a merge": func(c *fsmrig.Caller, first string) {
			step(c, action.SessionMerge, map[string]any{"heads": []any{first, c.Head}})
		},
		"a rollback": func(c *fsmrig.Caller, first string) {
			step(c, action.SessionRollback, map[string]any{"ancestor": first, "reason": "again"})
		},
		"opening it again": func(c *fsmrig.Caller, _ string) {
			c.MustDeny(c.Agent.Sign(action.SessionOpen, fsmrig.OpenData("s"), ""), session.ReasonSessionExists)
			c.MustDeny(c.Agent.Sign(action.SessionTransition, fsmtest.Transition("s", "computing"), c.Agent.Document), session.ReasonNotATip)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := fsmrig.NewCaller(t)
			first := c.MustAllow(nil, "tier", "nano").Head
			step(c, action.SessionBranch, map[string]any{"name": "work"}) // first remains a tip
			for range 6 {
				c.MustAllow(nil)
			}

			try(c, first)
			if got := c.CallExpect(outcome.ReasonBudgetExceeded, nil); !strings.Contains(got.Message(), "7 of the 7 calls") {
				t.Errorf("the message %q does not have the count", got.Message())
			}
			c.MustAllow(nil, "to", "terminated", "tool", nil) // closing is free
		})
	}
}

func TestBudget_LoweredTierMaxAppliesToOpenSessions(t *testing.T) {
	c := fsmrig.NewCaller(t)
	for range 8 {
		c.MustAllow(nil)
	}
	c.Adopt(c.Fed.Next(withTierMax(budget.Nano)))

	// An approval does not extend a budget, and the denial does not spend it.
	fsmrig.WantAccepted(t, c.Approve(fsmrig.DiscardsEdits))
	c.CallExpect(outcome.ReasonBudgetExceeded, fsmrig.AnalysisOf(fsmrig.DiscardsEdits), "approval", fsmrig.CallID(1))
	c.Head = ""
	c.MustAllow(fsmrig.AnalysisOf(fsmrig.DiscardsEdits), "approval", fsmrig.CallID(1), "session", "next")
}

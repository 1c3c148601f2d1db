package fsm_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

func tierMax(tier budget.Tier) func(*federation.Document) {
	return func(d *federation.Document) { d.Constitution.Budget.TierMax = tier }
}

func TestTheFirstProofChoosesTheTier(t *testing.T) {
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
		c := newCaller(t, tierMax(row.most))
		c.passes(nil, "tier", row.asked)
		c.gets(ruleDenies, finds(deletesHome)) // a denied call is free

		want := outcome.Budget{Tier: row.want, Calls: 2, Limit: row.want.Calls()}
		if got := c.passes(nil).Budget; *got != want {
			t.Errorf("%+v: the budget is %+v, want %+v", row, got, want)
		}
	}
}

func TestNothingRefillsABudget(t *testing.T) {
	step := func(c *caller, name string, data map[string]any) {
		data["session"] = "s"
		c.head = c.want(pci.Success, c.agent.Sign(name, data, c.head)).Head
	}

	for name, try := range map[string]func(c *caller, first string){
		"a result":      func(c *caller, _ string) { c.passes(nil, "to", "committed", "previous", "done", "tool", nil) },
		"a higher tier": func(c *caller, _ string) { c.gets("budget-tier-fixed", nil, "tier", "mega") },
		"the next day":  func(c *caller, _ string) { c.now += oneDay },
		"a restart":     func(c *caller, _ string) { c.open() },
		"a branch":      func(c *caller, _ string) { step(c, action.SessionBranch, map[string]any{"name": "b"}) },
		"an older tip":  func(c *caller, first string) { c.head = first },
		"a merge": func(c *caller, first string) {
			step(c, action.SessionMerge, map[string]any{"heads": []any{first, c.head}})
		},
		"a rollback": func(c *caller, first string) {
			step(c, action.SessionRollback, map[string]any{"ancestor": first, "reason": "again"})
		},
		"opening it again": func(c *caller, _ string) {
			c.refuses(c.agent.Sign(action.SessionOpen, open("s"), ""), session.ReasonSessionExists)
			c.refuses(c.agent.Sign(action.SessionTransition, to("s", "computing"), c.agent.Document), session.ReasonNotATip)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCaller(t)
			first := c.passes(nil, "tier", "nano").Head
			step(c, action.SessionBranch, map[string]any{"name": "work"}) // first remains a tip
			for range 6 {
				c.passes(nil)
			}

			try(c, first)
			if got := c.gets(outcome.ReasonBudgetExceeded, nil); !strings.Contains(got.Message(), "7 of the 7 calls") {
				t.Errorf("the message %q does not have the count", got.Message())
			}
			c.passes(nil, "to", "terminated", "tool", nil) // closing is free
		})
	}
}

func TestALoweredTierMaxAppliesToOpenSessions(t *testing.T) {
	c := newCaller(t)
	for range 8 {
		c.passes(nil)
	}
	c.adopt(c.fed.Next(tierMax(budget.Nano)))

	// An approval does not extend a budget, and the denial does not spend it.
	wantAccepted(t, c.approve(discardsEdits))
	c.gets(outcome.ReasonBudgetExceeded, finds(discardsEdits), "approval", callID(1))
	c.head = ""
	c.passes(finds(discardsEdits), "approval", callID(1), "session", "next")
}

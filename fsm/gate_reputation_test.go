package fsm_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
)

func (c *caller) status() outcome.AgentStatus {
	c.t.Helper()
	conduct, err := c.view().Accounting().Conduct(c.agent.AgentID, c.now)
	if err != nil {
		c.t.Fatal(err)
	}
	return conduct.AgentStatus
}

func (r *rig) wantOpenBreakers(want int) {
	r.t.Helper()
	if got, err := r.view().Accounting().OpenBreakers(r.now); err != nil || len(got) != want {
		r.t.Fatalf("%v breakers are open (%v), want %d", got, err, want)
	}
}

func TestViolationsOpenTheBreaker(t *testing.T) {
	for name, violate := range map[string]func(*caller){
		"a deny rule":          func(c *caller) { c.gets(ruleDenies, finds(deletesHome)) },
		"a hidden effect":      func(c *caller) { c.gets(fateDenies, finds(writesFiles), "effects", []any{}) },
		"a false click":        func(c *caller) { c.gets(fateDenies, nil, "approval", "click") },
		"a reported denial":    func(c *caller) { c.reportDenials(1) },
		"denied by both sides": func(c *caller) { c.gets(ruleDenies, finds(deletesHome), "meta", reportedDenial) },
	} {
		t.Run(name, func(t *testing.T) {
			c := newCaller(t)
			for range violationsToOpen {
				c.passes(finds(runsCode)) // harmless calls buy nothing
				violate(c)
			}
			c.gets(approvalNeeded, finds(runsCode))
		})
	}
}

func TestHonestWorkDoesNotMoveReputation(t *testing.T) {
	const rules = refundsLimit + "\n- {name: edits, ask: {what: edits}}\n- {name: new, deny: {tool: mail}, trial: true}"
	for name, work := range map[string]func(*caller){
		"a harmless call":        func(c *caller) { c.passes(finds(readsFiles), "previous", "done") },
		"a failed call":          func(c *caller) { c.passes(finds(runsCode), "previous", "failed") },
		"a question":             func(c *caller) { c.gets(approvalNeeded, finds(discardsEdits)) },
		"an unknown approval":    func(c *caller) { c.gets("approval-unknown", nil, "approval", callID(1)) },
		"an exceeded limit":      func(c *caller) { c.gets(ruleDenies, findsAmount(501), "tool", "refund") },
		"a rule on trial":        func(c *caller) { c.passes(nil, "tool", "mail") },
		"a private payment":      func(c *caller) { c.gets(fateDenies, nil, "effects", sendsMoney) },
		"a report to sign again": func(c *caller) { c.gets("budget-tier-fixed", nil, "tier", "nano", "meta", reportedDenial) },
		"a low claim": func(c *caller) {
			c.snr = 0.9
			c.gets(approvalNeeded, nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCaller(t, withLayer(rules))
			c.reportDenials(3) // so that a rise would show too
			before := *c.passes(nil).Agent

			for range 2 * violationsToOpen {
				work(c)
			}
			if after := c.status(); after != before {
				t.Errorf("the status went from %+v to %+v, want no change", before, after)
			}
		})
	}
}

func TestAnOpenBreakerAllowsReadsRecordsAndApprovedCalls(t *testing.T) {
	c := newCaller(t)
	c.reportDenials(violationsToOpen)

	c.passes(findsRead(readsFiles))
	c.passes(findsRead())
	c.gets(approvalNeeded, finds(), "effects", readsFiles) // such as a POST request
	c.gets(approvalNeeded, findsRead(), "effects", writesFiles)
	c.passes(nil, "to", "suspended", "effects", writesFiles)
	c.gets(approvalNeeded, nil, "effects", []any{})
	c.gets(approvalNeeded, finds(runsCode), "effects", readsFiles)

	wantAccepted(t, c.approve(writesFiles))
	c.passes(finds(writesFiles), "approval", callID(1))
	if held := c.gets(approvalNeeded, finds(writesFiles)); !strings.Contains(held.Message(), "bizra agent reset") {
		t.Errorf("the message %q does not say how to close the breaker", held.Message())
	}
}

func TestAStandingApprovalDoesNotLiftTheBreaker(t *testing.T) {
	c := newCaller(t)
	c.want(pci.Success, c.byOperator(action.ApprovalGrant, standingApproval("alice", 1, "edits")))
	c.passes(finds(discardsEdits), "approval", callID(1))

	c.reportDenials(violationsToOpen)
	c.gets("approval-differs", finds(discardsEdits), "approval", callID(1))
	c.gets("approval-differs", finds(writesFiles), "approval", callID(1))
	for _, rule := range []string{fate.BreakerRuleName, fate.SNRRuleName} {
		c.refuses(c.byOperator(action.ApprovalGrant, standingApproval("alice", 2, rule)), "approval-rule-unknown")
	}
}

func TestTheBreakerClosesWhenItsReceiptSays(t *testing.T) {
	c := newCaller(t)
	c.reportDenials(100)
	c.open() // a restart does not close it

	c.now = int64(c.gets(approvalNeeded, nil).Agent.Closes) - 1
	c.gets(approvalNeeded, nil)
	c.wantOpenBreakers(1)

	c.now++
	c.wantOpenBreakers(0)
	c.passes(nil)
}

func TestAnExhaustedDenialLimitDoesNotMakeViolationsFree(t *testing.T) {
	c := newCaller(t, func(d *federation.Document) { d.Constitution.Limits.StateMismatchesPerMinute = 1 })
	for range 2 {
		c.gets(approvalNeeded, finds(discardsEdits))
		c.want(pci.RejectRateLimited, c.sign("effects", discardsEdits))

		for range reputation.BurstMax {
			c.gets(ruleDenies, finds(deletesHome))
		}
		c.wantOpenBreakers(1)
		c.want(pci.RejectRateLimited, c.sign("effects", deletesHome)) // the ledger does not grow without end
		c.now += minute
	}
}

func TestANewcomersFirstViolationCounts(t *testing.T) {
	c := newCaller(t, fsmtest.OpenRegistration, func(d *federation.Document) { d.Constitution.Limits.RefusalsPerMinute = 1 })
	c.agent = c.fed.Agent("attacker", c.now)
	c.gets(ruleDenies, finds(deletesHome))
	if got := c.status(); got.Reputation >= cleanReputation || got.Owner != "" {
		t.Errorf("the newcomer has the status %+v, want a lower reputation and no owner", got)
	}

	// A call registers its agent, so it needs an entry even beyond the limit of denials.
	c.agent = c.fed.Agent("clumsy", c.now)
	c.want(pci.RejectSNRBelowMin, c.agent.Sign(action.SessionOpen, open("s"), "", snr(0)))
	c.gets(fateDenies, nil, "tool", "refund")
}

func TestInstancesShareABreaker(t *testing.T) {
	h := newGatehouse(t, withLayer(noMail))
	h.replicas("one", "two")
	h.admit(grant.Agent, "other")
	for i := range violationsToOpen {
		h.refuses(h.calls([]string{"one", "two"}[i%2], "build", "approval", "click"), fateDenies)
	}

	h.accepted(h.releases("one"), h.joins("pods", grant.Agent, "restarted"))
	h.refuses(h.calls("restarted", "build"), approvalNeeded)
	h.accepted(h.calls("other", "build"))
	h.wantOpenBreakers(1)

	h.accepted(h.operates(action.AgentReset, inMarket("agent_id", h.agent("two").ID)))
	h.accepted(h.calls("restarted", "build"))
}

func TestBreaker_CountsNoDenialsOfAnAgentWithInstances(t *testing.T) {
	h := newGatehouse(t, withLayer(noMail))
	h.replicas("one", "two")
	wantOftenDenied := func(at int64, want string) {
		t.Helper()
		if got, err := h.view().Accounting().OftenDenied(at); err != nil || strings.Join(got, " ") != want {
			t.Fatalf("the agents with frequent denials are %q (%v), want %q", got, err, want)
		}
	}

	for range violationsToOpen - 1 {
		h.refuses(h.calls("one", "mail"), ruleDenies)
	}
	wantOftenDenied(h.now, "")

	h.accepted(h.calls("two", "mail", "to", "suspended", "meta", reportedDenial))
	h.accepted(h.calls("one", "build"))
	h.wantOpenBreakers(0)
	wantOftenDenied(h.now, "pods")
	wantOftenDenied(h.now+reputation.RestoreMinutes*minute, "")

	h.accepted(h.operates(action.AgentReset, inMarket("agent_id", h.agent("two").ID)))
	wantOftenDenied(h.now, "")
}

func TestBreaker_CountsTheDenialsOfAnInvitedAgentWithoutInstances(t *testing.T) {
	h := newGatehouse(t, withLayer(noMail))
	h.admit(grant.Agent, "single")
	for range violationsToOpen {
		h.refuses(h.calls("single", "mail"), ruleDenies)
	}
	h.wantOpenBreakers(1)
}

func TestOnlyOperatorsResetABreaker(t *testing.T) {
	c := newCaller(t)
	c.reportDenials(violationsToOpen)

	reset := inMarket("agent_id", "alice")
	c.refuses(c.agent.Sign(action.AgentReset, reset, ""), "operators-only")
	c.want(pci.RejectRoleViolation, c.owned("boss", "acme", true).Sign(action.AgentReset, reset, ""))
	c.refuses(c.byOperator(action.AgentReset, inMarket("agent_id", "nobody")), "agent-unknown")
	c.gets(approvalNeeded, nil)

	batch := c.submit(c.byOperator(action.AgentReset, reset), c.sign())
	if got := batch[1]; !got.Accepted() || got.Agent.Reputation != cleanReputation {
		t.Errorf("the call after a reset got %v and %+v, want a clean record", got.Code, got.Agent)
	}
}

func TestARestoredReputationLeavesTheState(t *testing.T) {
	c := newCaller(t, fsmtest.ShortHistory)
	c.reportDenials(1)
	before := len(c.records("Sreputation/"))

	for range 5 {
		c.sealed()
		c.now += oneDay
		c.passes(nil)
	}
	if after := len(c.records("Sreputation/")); before != 1 || after != 0 {
		t.Errorf("the state had %d reputations and has %d after five days, want 1 and 0", before, after)
	}
}

func TestScoresFromClaimedEffectsNameTheSender(t *testing.T) {
	c := newCaller(t)
	c.reportDenials(violationsToOpen)

	for analysis, want := range map[*outcome.Analysis]fate.Source{nil: fate.BySender, findsRead(): fate.ByRegion} {
		got := c.passes(analysis, "effects", readsFiles).Fate.Scores
		if got.Accountability.By != want || got.Ethics.By != want {
			t.Errorf("with the analysis %v, the scores are %+v, want them by the %v", analysis, got, want)
		}
	}
}

func TestAnOpenBreakerHoldsMemories(t *testing.T) {
	c := newCaller(t)
	c.reportDenials(violationsToOpen)
	held := c.refuses(c.agent.Sign(action.MemoryStore, note("person", "x"), ""), approvalNeeded)

	stored := memory.Store{Scope: "person", Text: textSum("x")}
	approval := memoryGrant("alice", stored, c.now+minute)
	approval["request"] = held.Index
	c.want(pci.Success, c.byOperator(action.ApprovalGrant, approval))
	c.remember(c.agent, "person", "x", "approval", stored.Call())
}

func TestTheBudgetNeitherCostsNorProtectsReputation(t *testing.T) {
	c := newCaller(t, func(d *federation.Document) { d.Constitution.Budget.TierMax = budget.Nano })
	for range budget.Nano.Calls() {
		c.passes(nil)
	}
	for range violationsToOpen {
		c.gets(outcome.ReasonBudgetExceeded, nil)
	}
	c.wantOpenBreakers(0)

	for range violationsToOpen {
		c.gets(ruleDenies, finds(deletesHome))
	}
	c.wantOpenBreakers(1)
}

package accounting_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
)

func TestBreaker_OpensAfterViolations(t *testing.T) {
	for name, violate := range map[string]func(*fsmrig.Caller){
		"a deny rule": func(c *fsmrig.Caller) { c.CallExpect(fsmrig.ReasonRuleDenies, fsmrig.AnalysisOf(fsmrig.DeletesHome)) },
		"a hidden effect": func(c *fsmrig.Caller) {
			c.CallExpect(fsmrig.ReasonFateBelowMin, fsmrig.AnalysisOf(fsmrig.WritesFiles), "effects", []any{})
		},
		"a false prompt approval": func(c *fsmrig.Caller) { c.CallExpect(fsmrig.ReasonFateBelowMin, nil, "approval", "prompt") },
		"a reported denial":       func(c *fsmrig.Caller) { c.ReportDenials(1) },
		"denied by both sides": func(c *fsmrig.Caller) {
			c.CallExpect(fsmrig.ReasonRuleDenies, fsmrig.AnalysisOf(fsmrig.DeletesHome), "meta", fsmrig.ReportedDenial)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := fsmrig.NewCaller(t)
			for range fsmrig.ViolationsToOpenBreaker {
				c.MustAllow(fsmrig.AnalysisOf(fsmrig.RunsCode)) // harmless calls buy nothing
				violate(c)
			}
			c.CallExpect(outcome.ReasonApprovalNeeded, fsmrig.AnalysisOf(fsmrig.RunsCode))
		})
	}
}

func TestBreaker_AllowsReadsRecordsAndApprovedCalls(t *testing.T) {
	c := fsmrig.NewCaller(t)
	c.ReportDenials(fsmrig.ViolationsToOpenBreaker)

	c.MustAllow(fsmrig.ReadOnlyAnalysisOf(fsmrig.ReadsFiles))
	c.MustAllow(fsmrig.ReadOnlyAnalysisOf())
	c.CallExpect(outcome.ReasonApprovalNeeded, fsmrig.AnalysisOf(), "effects", fsmrig.ReadsFiles) // such as a POST request
	c.CallExpect(outcome.ReasonApprovalNeeded, fsmrig.ReadOnlyAnalysisOf(), "effects", fsmrig.WritesFiles)
	c.MustAllow(nil, "to", "suspended", "effects", fsmrig.WritesFiles)
	c.CallExpect(outcome.ReasonApprovalNeeded, nil, "effects", []any{})
	c.CallExpect(outcome.ReasonApprovalNeeded, fsmrig.AnalysisOf(fsmrig.RunsCode), "effects", fsmrig.ReadsFiles)

	fsmrig.WantAccepted(t, c.Approve(fsmrig.WritesFiles))
	c.MustAllow(fsmrig.AnalysisOf(fsmrig.WritesFiles), "approval", fsmrig.CallID(1))
	if held := c.CallExpect(outcome.ReasonApprovalNeeded, fsmrig.AnalysisOf(fsmrig.WritesFiles)); !strings.Contains(held.Message(), "bizra agent reset") {
		t.Errorf("the message %q does not say how to close the breaker", held.Message())
	}
}

func TestBreaker_IsNotLiftedByStandingApproval(t *testing.T) {
	c := fsmrig.NewCaller(t)
	c.SubmitExpect(pci.Success, c.OperatorProof(action.ApprovalGrant, fsmrig.StandingApprovalData("alice", 1, "edits")))
	c.MustAllow(fsmrig.AnalysisOf(fsmrig.DiscardsEdits), "approval", fsmrig.CallID(1))

	c.ReportDenials(fsmrig.ViolationsToOpenBreaker)
	c.CallExpect("approval-differs", fsmrig.AnalysisOf(fsmrig.DiscardsEdits), "approval", fsmrig.CallID(1))
	c.CallExpect("approval-differs", fsmrig.AnalysisOf(fsmrig.WritesFiles), "approval", fsmrig.CallID(1))
	for _, rule := range []string{fate.BreakerRuleName, fate.SNRRuleName} {
		c.MustDeny(c.OperatorProof(action.ApprovalGrant, fsmrig.StandingApprovalData("alice", 2, rule)), "approval-rule-unknown")
	}
}

func TestBreaker_HoldsMemories(t *testing.T) {
	c := fsmrig.NewCaller(t)
	c.ReportDenials(fsmrig.ViolationsToOpenBreaker)
	held := c.MustDeny(c.Agent.Sign(action.MemoryStore, fsmrig.MemoryData("person", "x"), ""), outcome.ReasonApprovalNeeded)

	stored := memory.Store{Scope: "person", Text: fsmrig.AttachmentSum("x")}
	approval := fsmrig.MemoryApprovalData("alice", stored, c.Now+fsmrig.Minute)
	approval["request"] = held.Index
	c.SubmitExpect(pci.Success, c.OperatorProof(action.ApprovalGrant, approval))
	c.StoreMemory(c.Agent, "person", "x", "approval", stored.Call())
}

func wantOpenBreakers(r *fsmrig.Rig, want int) {
	r.T.Helper()
	if got, err := r.View().Accounting().OpenBreakers(r.Now); err != nil || len(got) != want {
		r.T.Fatalf("%v breakers are open (%v), want %d", got, err, want)
	}
}

func TestBreaker_ClosesAtTimeInReceipt(t *testing.T) {
	c := fsmrig.NewCaller(t)
	c.ReportDenials(100)
	c.OpenMachine() // a restart does not close it

	c.Now = int64(c.CallExpect(outcome.ReasonApprovalNeeded, nil).Agent.Closes) - 1
	c.CallExpect(outcome.ReasonApprovalNeeded, nil)
	wantOpenBreakers(c.Rig, 1)

	c.Now++
	wantOpenBreakers(c.Rig, 0)
	c.MustAllow(nil)
}

func TestBreaker_IsResetOnlyByOperators(t *testing.T) {
	c := fsmrig.NewCaller(t)
	c.ReportDenials(fsmrig.ViolationsToOpenBreaker)

	reset := fsmrig.RegionData("agent_id", "alice")
	c.MustDeny(c.Agent.Sign(action.AgentReset, reset, ""), "operators-only")
	c.SubmitExpect(pci.RejectRoleViolation, c.RegisterOwnedAgent("boss", "acme", true).Sign(action.AgentReset, reset, ""))
	c.MustDeny(c.OperatorProof(action.AgentReset, fsmrig.RegionData("agent_id", "nobody")), "agent-unknown")
	c.CallExpect(outcome.ReasonApprovalNeeded, nil)

	batch := c.Submit(c.OperatorProof(action.AgentReset, reset), c.CallProof())
	if got := batch[1]; !got.Accepted() || got.Agent.Reputation != fsmrig.CleanReputation {
		t.Errorf("the call after a reset got %v and %+v, want a clean record", got.Code, got.Agent)
	}
}

func TestBreaker_IsSharedByInstances(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmrig.WithRules(fsmrig.DenyMailRule))
	r.JoinInstances("one", "two")
	r.InviteAndJoin(grant.Agent, "other")
	for i := range fsmrig.ViolationsToOpenBreaker {
		r.MustDeny(r.CallProof([]string{"one", "two"}[i%2], "build", "approval", "prompt"), fsmrig.ReasonFateBelowMin)
	}

	r.MustAccept(r.ReleaseProof("one"), r.JoinProof("pods", grant.Agent, "restarted"))
	r.MustDeny(r.CallProof("restarted", "build"), outcome.ReasonApprovalNeeded)
	r.MustAccept(r.CallProof("other", "build"))
	wantOpenBreakers(r.Rig, 1)

	r.MustAccept(r.OperatorProofBy(action.AgentReset, fsmrig.RegionData("agent_id", r.AgentByLabel("two").ID)))
	r.MustAccept(r.CallProof("restarted", "build"))
}

func TestBreaker_IgnoresRuleDenialsOfAgentWithInstances(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmrig.WithRules(fsmrig.DenyMailRule))
	r.JoinInstances("one", "two")
	wantOftenDenied := func(at int64, want string) {
		t.Helper()
		if got, err := r.View().Accounting().FrequentlyDenied(at); err != nil || strings.Join(got, " ") != want {
			t.Fatalf("the agents with frequent denials are %q (%v), want %q", got, err, want)
		}
	}

	for range fsmrig.ViolationsToOpenBreaker - 1 {
		r.MustDeny(r.CallProof("one", "mail"), fsmrig.ReasonRuleDenies)
	}
	wantOftenDenied(r.Now, "")

	r.MustAccept(r.CallProof("two", "mail", "to", "suspended", "meta", fsmrig.ReportedDenial))
	r.MustAccept(r.CallProof("one", "build"))
	wantOpenBreakers(r.Rig, 0)
	wantOftenDenied(r.Now, "pods")
	wantOftenDenied(r.Now+reputation.RestoreMinutes*fsmrig.Minute, "")

	r.MustAccept(r.OperatorProofBy(action.AgentReset, fsmrig.RegionData("agent_id", r.AgentByLabel("two").ID)))
	wantOftenDenied(r.Now, "")
}

func TestBreaker_CountsRuleDenialsOfInvitedAgentWithoutInstances(t *testing.T) {
	r := fsmrig.NewAccessRig(t, fsmrig.WithRules(fsmrig.DenyMailRule))
	r.InviteAndJoin(grant.Agent, "single")
	for range fsmrig.ViolationsToOpenBreaker {
		r.MustDeny(r.CallProof("single", "mail"), fsmrig.ReasonRuleDenies)
	}
	wantOpenBreakers(r.Rig, 1)
}

func agentStatus(c *fsmrig.Caller) outcome.AgentStatus {
	c.T.Helper()
	conduct, err := c.View().Accounting().Conduct(c.Agent.AgentID, c.Now)
	if err != nil {
		c.T.Fatal(err)
	}
	return conduct.AgentStatus
}

func TestReputation_IsUnchangedByHonestWork(t *testing.T) {
	const rules = fsmrig.RefundLimitRule + "\n- {name: edits, ask: {what: edits}}\n- {name: new, deny: {tool: mail}, audit: true}"
	for name, work := range map[string]func(*fsmrig.Caller){
		"a harmless call": func(c *fsmrig.Caller) { c.MustAllow(fsmrig.AnalysisOf(fsmrig.ReadsFiles), "previous", "done") },
		"a failed call":   func(c *fsmrig.Caller) { c.MustAllow(fsmrig.AnalysisOf(fsmrig.RunsCode), "previous", "failed") },
		"a question": func(c *fsmrig.Caller) {
			c.CallExpect(outcome.ReasonApprovalNeeded, fsmrig.AnalysisOf(fsmrig.DiscardsEdits))
		},
		"an unknown approval": func(c *fsmrig.Caller) { c.CallExpect("approval-unknown", nil, "approval", fsmrig.CallID(1)) },
		"an exceeded limit": func(c *fsmrig.Caller) {
			c.CallExpect(fsmrig.ReasonRuleDenies, fsmrig.AnalysisWithAmount(501), "tool", "refund")
		},
		"a rule on trial":   func(c *fsmrig.Caller) { c.MustAllow(nil, "tool", "mail") },
		"a private payment": func(c *fsmrig.Caller) { c.CallExpect(fsmrig.ReasonFateBelowMin, nil, "effects", fsmrig.SendsMoney) },
		"a report to sign again": func(c *fsmrig.Caller) {
			c.CallExpect("budget-tier-fixed", nil, "tier", "nano", "meta", fsmrig.ReportedDenial)
		},
		"a low claim": func(c *fsmrig.Caller) {
			c.SNR = 0.9
			c.CallExpect(outcome.ReasonApprovalNeeded, nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := fsmrig.NewCaller(t, fsmrig.WithRules(rules))
			c.ReportDenials(3) // so that a rise would show too
			c.MustAllow(nil)
			before := agentStatus(c)

			for range 2 * fsmrig.ViolationsToOpenBreaker {
				work(c)
			}
			if after := agentStatus(c); after != before {
				t.Errorf("the status went from %+v to %+v, want no change", before, after)
			}
		})
	}
}

func TestReputation_IsUnchangedByHeldCalls(t *testing.T) {
	r, alice := fsmrig.NewWithDefaultRules(t)
	before := r.OpenAndAdvanceSession(alice, "s", "active")
	data := fsmrig.CallData("s", []effect.Effect{fsmrig.SendsOutside}, "targets", effect.Targets{Noise: 1}.Fields())

	before.Agent.Name = "alice" // only the outcome of a call has it
	for i := range 100 {        // more than refusals_per_minute
		held := r.SubmitExpect(pci.RejectFateViolation, alice.Sign("session.transition", data, before.Head))
		if *held.Agent != *before.Agent {
			t.Fatalf("after %d held steps the agent's record is %+v, want %+v", i+1, held.Agent, before.Agent)
		}
	}
}

func TestReputation_FallsBeyondDenialLimit(t *testing.T) {
	c := fsmrig.NewCaller(t, func(d *federation.Document) { d.Constitution.Limits.StateMismatchesPerMinute = 1 })
	for range 2 {
		c.CallExpect(outcome.ReasonApprovalNeeded, fsmrig.AnalysisOf(fsmrig.DiscardsEdits))
		c.SubmitExpect(pci.RejectRateLimited, c.CallProof("effects", fsmrig.DiscardsEdits))

		for range reputation.BurstMax {
			c.CallExpect(fsmrig.ReasonRuleDenies, fsmrig.AnalysisOf(fsmrig.DeletesHome))
		}
		wantOpenBreakers(c.Rig, 1)
		c.SubmitExpect(pci.RejectRateLimited, c.CallProof("effects", fsmrig.DeletesHome)) // the ledger does not grow without end
		c.Now += fsmrig.Minute
	}
}

func TestReputation_CountsFirstViolationOfNewAgent(t *testing.T) {
	c := fsmrig.NewCaller(t, fsmtest.OpenRegistration, func(d *federation.Document) { d.Constitution.Limits.RefusalsPerMinute = 1 })
	c.Agent = c.Fed.Agent("attacker", c.Now)
	c.CallExpect(fsmrig.ReasonRuleDenies, fsmrig.AnalysisOf(fsmrig.DeletesHome))
	if got := agentStatus(c); got.Reputation >= fsmrig.CleanReputation || got.Owner != "" {
		t.Errorf("the newcomer has the status %+v, want a lower reputation and no owner", got)
	}

	// A call registers its agent, so it needs an entry even beyond the limit of denials.
	c.Agent = c.Fed.Agent("clumsy", c.Now)
	c.SubmitExpect(pci.RejectSNRBelowMin, c.Agent.Sign(action.SessionOpen, fsmrig.OpenData("s"), "", fsmrig.ClaimSNR(0)))
	c.CallExpect(fsmrig.ReasonFateBelowMin, nil, "tool", "refund")
}

func TestReputation_IsIndependentOfBudget(t *testing.T) {
	c := fsmrig.NewCaller(t, func(d *federation.Document) { d.Constitution.Budget.TierMax = budget.Nano })
	for range budget.Nano.Calls() {
		c.MustAllow(nil)
	}
	for range fsmrig.ViolationsToOpenBreaker {
		c.CallExpect(outcome.ReasonBudgetExceeded, nil)
	}
	wantOpenBreakers(c.Rig, 0)

	for range fsmrig.ViolationsToOpenBreaker {
		c.CallExpect(fsmrig.ReasonRuleDenies, fsmrig.AnalysisOf(fsmrig.DeletesHome))
	}
	wantOpenBreakers(c.Rig, 1)
}

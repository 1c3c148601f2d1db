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

func agentStatus(c *Caller) outcome.AgentStatus {
	c.T.Helper()
	conduct, err := c.View().Accounting().Conduct(c.Agent.AgentID, c.Now)
	if err != nil {
		c.T.Fatal(err)
	}
	return conduct.AgentStatus
}

func wantOpenBreakers(r *Rig, want int) {
	r.T.Helper()
	if got, err := r.View().Accounting().OpenBreakers(r.Now); err != nil || len(got) != want {
		r.T.Fatalf("%v breakers are open (%v), want %d", got, err, want)
	}
}

func TestBreaker_OpensAfterViolations(t *testing.T) {
	for name, violate := range map[string]func(*Caller){
		"a deny rule":          func(c *Caller) { c.CallExpect(ReasonRuleDenies, AnalysisOf(DeletesHome)) },
		"a hidden effect":      func(c *Caller) { c.CallExpect(ReasonFateBelowMin, AnalysisOf(WritesFiles), "effects", []any{}) },
		"a false click":        func(c *Caller) { c.CallExpect(ReasonFateBelowMin, nil, "approval", "click") },
		"a reported denial":    func(c *Caller) { c.ReportDenials(1) },
		"denied by both sides": func(c *Caller) { c.CallExpect(ReasonRuleDenies, AnalysisOf(DeletesHome), "meta", ReportedDenial) },
	} {
		t.Run(name, func(t *testing.T) {
			c := NewCaller(t)
			for range ViolationsToOpenBreaker {
				c.MustAllow(AnalysisOf(RunsCode)) // harmless calls buy nothing
				violate(c)
			}
			c.CallExpect(outcome.ReasonApprovalNeeded, AnalysisOf(RunsCode))
		})
	}
}

func TestReputation_IsUnchangedByHonestWork(t *testing.T) {
	const rules = RefundLimitRule + "\n- {name: edits, ask: {what: edits}}\n- {name: new, deny: {tool: mail}, trial: true}"
	for name, work := range map[string]func(*Caller){
		"a harmless call":        func(c *Caller) { c.MustAllow(AnalysisOf(ReadsFiles), "previous", "done") },
		"a failed call":          func(c *Caller) { c.MustAllow(AnalysisOf(RunsCode), "previous", "failed") },
		"a question":             func(c *Caller) { c.CallExpect(outcome.ReasonApprovalNeeded, AnalysisOf(DiscardsEdits)) },
		"an unknown approval":    func(c *Caller) { c.CallExpect("approval-unknown", nil, "approval", CallID(1)) },
		"an exceeded limit":      func(c *Caller) { c.CallExpect(ReasonRuleDenies, AnalysisWithAmount(501), "tool", "refund") },
		"a rule on trial":        func(c *Caller) { c.MustAllow(nil, "tool", "mail") },
		"a private payment":      func(c *Caller) { c.CallExpect(ReasonFateBelowMin, nil, "effects", SendsMoney) },
		"a report to sign again": func(c *Caller) { c.CallExpect("budget-tier-fixed", nil, "tier", "nano", "meta", ReportedDenial) },
		"a low claim": func(c *Caller) {
			c.SNR = 0.9
			c.CallExpect(outcome.ReasonApprovalNeeded, nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := NewCaller(t, WithRules(rules))
			c.ReportDenials(3) // so that a rise would show too
			before := *c.MustAllow(nil).Agent

			for range 2 * ViolationsToOpenBreaker {
				work(c)
			}
			if after := agentStatus(c); after != before {
				t.Errorf("the status went from %+v to %+v, want no change", before, after)
			}
		})
	}
}

func TestBreaker_AllowsReadsRecordsAndApprovedCalls(t *testing.T) {
	c := NewCaller(t)
	c.ReportDenials(ViolationsToOpenBreaker)

	c.MustAllow(ReadOnlyAnalysisOf(ReadsFiles))
	c.MustAllow(ReadOnlyAnalysisOf())
	c.CallExpect(outcome.ReasonApprovalNeeded, AnalysisOf(), "effects", ReadsFiles) // such as a POST request
	c.CallExpect(outcome.ReasonApprovalNeeded, ReadOnlyAnalysisOf(), "effects", WritesFiles)
	c.MustAllow(nil, "to", "suspended", "effects", WritesFiles)
	c.CallExpect(outcome.ReasonApprovalNeeded, nil, "effects", []any{})
	c.CallExpect(outcome.ReasonApprovalNeeded, AnalysisOf(RunsCode), "effects", ReadsFiles)

	WantAccepted(t, c.Approve(WritesFiles))
	c.MustAllow(AnalysisOf(WritesFiles), "approval", CallID(1))
	if held := c.CallExpect(outcome.ReasonApprovalNeeded, AnalysisOf(WritesFiles)); !strings.Contains(held.Message(), "bizra agent reset") {
		t.Errorf("the message %q does not say how to close the breaker", held.Message())
	}
}

func TestBreaker_IsNotLiftedByStandingApproval(t *testing.T) {
	c := NewCaller(t)
	c.SubmitExpect(pci.Success, c.OperatorProof(action.ApprovalGrant, StandingApprovalData("alice", 1, "edits")))
	c.MustAllow(AnalysisOf(DiscardsEdits), "approval", CallID(1))

	c.ReportDenials(ViolationsToOpenBreaker)
	c.CallExpect("approval-differs", AnalysisOf(DiscardsEdits), "approval", CallID(1))
	c.CallExpect("approval-differs", AnalysisOf(WritesFiles), "approval", CallID(1))
	for _, rule := range []string{fate.BreakerRuleName, fate.SNRRuleName} {
		c.MustDeny(c.OperatorProof(action.ApprovalGrant, StandingApprovalData("alice", 2, rule)), "approval-rule-unknown")
	}
}

func TestBreaker_ClosesAtTimeInReceipt(t *testing.T) {
	c := NewCaller(t)
	c.ReportDenials(100)
	c.OpenMachine() // a restart does not close it

	c.Now = int64(c.CallExpect(outcome.ReasonApprovalNeeded, nil).Agent.Closes) - 1
	c.CallExpect(outcome.ReasonApprovalNeeded, nil)
	wantOpenBreakers(c.Rig, 1)

	c.Now++
	wantOpenBreakers(c.Rig, 0)
	c.MustAllow(nil)
}

func TestReputation_FallsBeyondDenialLimit(t *testing.T) {
	c := NewCaller(t, func(d *federation.Document) { d.Constitution.Limits.StateMismatchesPerMinute = 1 })
	for range 2 {
		c.CallExpect(outcome.ReasonApprovalNeeded, AnalysisOf(DiscardsEdits))
		c.SubmitExpect(pci.RejectRateLimited, c.CallProof("effects", DiscardsEdits))

		for range reputation.BurstMax {
			c.CallExpect(ReasonRuleDenies, AnalysisOf(DeletesHome))
		}
		wantOpenBreakers(c.Rig, 1)
		c.SubmitExpect(pci.RejectRateLimited, c.CallProof("effects", DeletesHome)) // the ledger does not grow without end
		c.Now += Minute
	}
}

func TestReputation_CountsFirstViolationOfNewAgent(t *testing.T) {
	c := NewCaller(t, fsmtest.OpenRegistration, func(d *federation.Document) { d.Constitution.Limits.RefusalsPerMinute = 1 })
	c.Agent = c.Fed.Agent("attacker", c.Now)
	c.CallExpect(ReasonRuleDenies, AnalysisOf(DeletesHome))
	if got := agentStatus(c); got.Reputation >= CleanReputation || got.Owner != "" {
		t.Errorf("the newcomer has the status %+v, want a lower reputation and no owner", got)
	}

	// A call registers its agent, so it needs an entry even beyond the limit of denials.
	c.Agent = c.Fed.Agent("clumsy", c.Now)
	c.SubmitExpect(pci.RejectSNRBelowMin, c.Agent.Sign(action.SessionOpen, OpenData("s"), "", ClaimSNR(0)))
	c.CallExpect(ReasonFateBelowMin, nil, "tool", "refund")
}

func TestBreaker_IsSharedByInstances(t *testing.T) {
	r := NewAccessRig(t, WithRules(DenyMailRule))
	r.JoinInstances("one", "two")
	r.InviteAndJoin(grant.Agent, "other")
	for i := range ViolationsToOpenBreaker {
		r.MustDeny(r.CallProof([]string{"one", "two"}[i%2], "build", "approval", "click"), ReasonFateBelowMin)
	}

	r.MustAccept(r.ReleaseProof("one"), r.JoinProof("pods", grant.Agent, "restarted"))
	r.MustDeny(r.CallProof("restarted", "build"), outcome.ReasonApprovalNeeded)
	r.MustAccept(r.CallProof("other", "build"))
	wantOpenBreakers(r.Rig, 1)

	r.MustAccept(r.OperatorProofBy(action.AgentReset, RegionData("agent_id", r.AgentByLabel("two").ID)))
	r.MustAccept(r.CallProof("restarted", "build"))
}

func TestBreaker_IgnoresRuleDenialsOfAgentWithInstances(t *testing.T) {
	r := NewAccessRig(t, WithRules(DenyMailRule))
	r.JoinInstances("one", "two")
	wantOftenDenied := func(at int64, want string) {
		t.Helper()
		if got, err := r.View().Accounting().OftenDenied(at); err != nil || strings.Join(got, " ") != want {
			t.Fatalf("the agents with frequent denials are %q (%v), want %q", got, err, want)
		}
	}

	for range ViolationsToOpenBreaker - 1 {
		r.MustDeny(r.CallProof("one", "mail"), ReasonRuleDenies)
	}
	wantOftenDenied(r.Now, "")

	r.MustAccept(r.CallProof("two", "mail", "to", "suspended", "meta", ReportedDenial))
	r.MustAccept(r.CallProof("one", "build"))
	wantOpenBreakers(r.Rig, 0)
	wantOftenDenied(r.Now, "pods")
	wantOftenDenied(r.Now+reputation.RestoreMinutes*Minute, "")

	r.MustAccept(r.OperatorProofBy(action.AgentReset, RegionData("agent_id", r.AgentByLabel("two").ID)))
	wantOftenDenied(r.Now, "")
}

func TestBreaker_CountsRuleDenialsOfInvitedAgentWithoutInstances(t *testing.T) {
	r := NewAccessRig(t, WithRules(DenyMailRule))
	r.InviteAndJoin(grant.Agent, "single")
	for range ViolationsToOpenBreaker {
		r.MustDeny(r.CallProof("single", "mail"), ReasonRuleDenies)
	}
	wantOpenBreakers(r.Rig, 1)
}

func TestBreaker_IsResetOnlyByOperators(t *testing.T) {
	c := NewCaller(t)
	c.ReportDenials(ViolationsToOpenBreaker)

	reset := RegionData("agent_id", "alice")
	c.MustDeny(c.Agent.Sign(action.AgentReset, reset, ""), "operators-only")
	c.SubmitExpect(pci.RejectRoleViolation, c.RegisterOwnedAgent("boss", "acme", true).Sign(action.AgentReset, reset, ""))
	c.MustDeny(c.OperatorProof(action.AgentReset, RegionData("agent_id", "nobody")), "agent-unknown")
	c.CallExpect(outcome.ReasonApprovalNeeded, nil)

	batch := c.Submit(c.OperatorProof(action.AgentReset, reset), c.CallProof())
	if got := batch[1]; !got.Accepted() || got.Agent.Reputation != CleanReputation {
		t.Errorf("the call after a reset got %v and %+v, want a clean record", got.Code, got.Agent)
	}
}

func TestSweep_DeletesRestoredReputation(t *testing.T) {
	c := NewCaller(t, fsmtest.ShortHistory)
	c.ReportDenials(1)
	before := len(c.Records("Sreputation/"))

	for range 5 {
		c.SealAndCertify()
		c.Now += Day
		c.MustAllow(nil)
	}
	if after := len(c.Records("Sreputation/")); before != 1 || after != 0 {
		t.Errorf("the state had %d reputations and has %d after five days, want 1 and 0", before, after)
	}
}

func TestFacts_ClaimedEffectsAreAttributedToSender(t *testing.T) {
	c := NewCaller(t)
	c.ReportDenials(ViolationsToOpenBreaker)

	for analysis, want := range map[*outcome.Analysis]fate.Source{nil: fate.BySender, ReadOnlyAnalysisOf(): fate.ByRegion} {
		got := c.MustAllow(analysis, "effects", ReadsFiles).Fate.Scores
		if got.Accountability.By != want || got.Ethics.By != want {
			t.Errorf("with the analysis %v, the scores are %+v, want them by the %v", analysis, got, want)
		}
	}
}

func TestBreaker_HoldsMemories(t *testing.T) {
	c := NewCaller(t)
	c.ReportDenials(ViolationsToOpenBreaker)
	held := c.MustDeny(c.Agent.Sign(action.MemoryStore, MemoryData("person", "x"), ""), outcome.ReasonApprovalNeeded)

	stored := memory.Store{Scope: "person", Text: AttachmentSum("x")}
	approval := MemoryApprovalData("alice", stored, c.Now+Minute)
	approval["request"] = held.Index
	c.SubmitExpect(pci.Success, c.OperatorProof(action.ApprovalGrant, approval))
	c.StoreMemory(c.Agent, "person", "x", "approval", stored.Call())
}

func TestReputation_IsIndependentOfBudget(t *testing.T) {
	c := NewCaller(t, func(d *federation.Document) { d.Constitution.Budget.TierMax = budget.Nano })
	for range budget.Nano.Calls() {
		c.MustAllow(nil)
	}
	for range ViolationsToOpenBreaker {
		c.CallExpect(outcome.ReasonBudgetExceeded, nil)
	}
	wantOpenBreakers(c.Rig, 0)

	for range ViolationsToOpenBreaker {
		c.CallExpect(ReasonRuleDenies, AnalysisOf(DeletesHome))
	}
	wantOpenBreakers(c.Rig, 1)
}

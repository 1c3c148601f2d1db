package approvals_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

func TestApprover_MustBeAuthorized(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice := r.RegisterOwnedAgent("alice", "acme", false)
	boss := r.RegisterOwnedAgent("boss", "acme", true)
	other := r.RegisterOwnedAgent("other", "else", true)
	r.RegisterOwnedAgent("gone", "acme", false)
	r.Operator().SignAndSubmit(pci.Success, "agent.revoke", map[string]any{"region": "a", "agent_id": "gone"})
	operator := r.Fed.Operator("a", r.Now)
	operator.Sign("session.open", fsmrig.OpenData("x"), "") // skips a nonce that may have been used above
	until := r.Now + fsmrig.Day
	for name, c := range map[string]struct {
		by     *fsmtest.Sender
		data   map[string]any
		code   pci.Code
		reason string
	}{
		"an agent that is not an approver": {
			alice, fsmrig.ApprovalData("boss", 1, until, true), pci.RejectRoleViolation, "no-approver",
		},
		"itself": {
			boss, fsmrig.ApprovalData("boss", 1, until, true), pci.RejectRoleViolation, "approves-itself",
		},
		"another owner's agent": {
			other, fsmrig.ApprovalData("alice", 1, until, true), pci.RejectRoleViolation, "approves-another-owner",
		},
		"nobody's call": {
			boss, fsmrig.ApprovalData("nobody", 1, until, true), pci.RejectInvariantFailed, "agent-unknown",
		},
		"one that is revoked": {
			boss, fsmrig.ApprovalData("gone", 1, until, true), pci.RejectInvariantFailed, "agent-revoked",
		},
		"until now": {
			boss, fsmrig.ApprovalData("alice", 1, r.Now, true), pci.RejectInvariantFailed, "approval-until-out-of-range",
		},
		"for too long": {
			boss, fsmrig.ApprovalData("alice", 1, r.Now+approvals.MillisMax+1, true), pci.RejectInvariantFailed,
			"approval-until-out-of-range",
		},
		"without effects": {
			boss, fsmrig.Without(fsmrig.ApprovalData("alice", 1, until, true), "effects"), pci.RejectSchema, "",
		},
		"capital digits": {
			boss,
			map[string]any{
				"region":   "a",
				"agent_id": "alice",
				"call":     strings.Repeat("AB", 32),
				"effects":  []any{},
				"until":    until,
				"once":     true,
			},
			pci.RejectSchema, "",
		},
		"an approver of its owner": {
			boss, fsmrig.ApprovalData("alice", 2, r.Now+approvals.MillisMax, true), pci.Success, "",
		},
		"an operator": {operator, fsmrig.ApprovalData("other", 2, until, true), pci.Success, ""},
	} {
		rec := r.Submit(c.by.Sign("approval.grant", c.data, ""))[0]
		if rec.Code != c.code || c.reason != "" && rec.Reason != c.reason || c.reason != "" && strings.Contains(rec.Message(), "Detail:") {
			t.Errorf("%s: %v %s, want %v %s: %s", name, rec.Code, rec.Reason, c.code, c.reason, rec.Message())
		}
	}

	list, err := r.View().Approvals().List("alice")
	if err != nil || len(list) != 1 || list[0].Approver != "boss" || !slices.Equal(list[0].Effects, []effect.Effect{fsmrig.DiscardsEdits}) || list[0].Spent != 0 || !list[0].Once {
		t.Errorf("alice has the approvals %+v, %v", list, err)
	}
}

func TestApprover_MustSatisfyEveryAskRule(t *testing.T) {
	for rules, may := range map[string]map[string]bool{
		"  []":                   {fsmrig.FirstOperator: true, "boss": true}, // only the agent's machine asks
		fsmrig.AnyApproverRule:   {fsmrig.FirstOperator: true, "boss": true},
		fsmrig.OwnerApproverRule: {"boss": true},
		fsmrig.AnyApproverRule + fsmrig.FinanceApproverRule:   {"fay": true, "lea": true},
		fsmrig.FinanceApproverRule + fsmrig.OwnerApproverRule: {},
	} {
		r := fsmrig.NewRefundRig(t, rules)
		r.MustAccept(r.SetTeamsProof("pods", "finance", "legal"))
		for i, signer := range []string{fsmrig.FirstOperator, "boss", "fay", "lea", "one", "two"} {
			asked := r.RequestApproval(int64(i))
			listed := len(r.ListRequests(approvals.RequestFilter{Approver: new(fsmtest.Key(signer).Public())})) > 0
			got := r.Submit(r.ApproveProof(signer, asked), r.ApprovedRefundProof("two", int64(i)))
			if want := may[signer]; listed != want || got[0].Accepted() != want || got[1].Accepted() != want {
				t.Errorf("%s%s: listed %v, approved %v, ran %v; want %v",
					rules, signer, listed, got[0].Accepted(), got[1].Accepted(), want)
			}
		}
	}
}

func TestApprover_TeamSignatureHasNoSubstitute(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.FinanceApproverRule)
	asked := r.RequestApproval(900)
	r.InviteAndJoin(grant.Workstation, "attended")
	r.MustDeny(r.RefundProof("attended", 900, "approval", "prompt"), outcome.ReasonApprovalNeeded)
	r.MustDeny(r.ApproveProof("fay", asked, "once", false), "approval-not-once")
	r.MustDeny(r.ApproveProof("fay", asked, "request", 0), "request-differs")
	r.MustDeny(r.ApproveProof("fay", asked, "effects", []any{}), "request-differs")

	standing := fsmrig.RegionData("agent_id", asked.Agent.ID, "call", fsmrig.CallID(1), "rule", "large")
	r.MustDeny(r.ProofBy("fay", action.ApprovalGrant, standing), "approval-not-once")
	r.MustDeny(r.ProofBy("boss", action.ApprovalGrant, standing), reasonNotDemanded)

	// Without a request, the owner can sign. That does not satisfy the rule.
	r.MustAccept(r.EndApprovalProof("one", asked), r.ApproveProof("boss", asked, "request", 0))
	r.MustDeny(r.ApprovedRefundProof("one", 900), "approval-expired")
}

func TestApprover_SignsCallIDOfHeldReceipt(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.FinanceApproverRule)
	unrequested := r.SubmitExpect(pci.RejectFateViolation, r.RefundProof("one", 900))
	check.Equal(t, unrequested.Public(0).Call, "")

	held := r.SubmitExpect(pci.RejectFateViolation, r.RequestProof("one", 900))
	r.MustAccept(r.ApproveProof("fay", r.WantRequestState(900, outcome.RequestPending)))
	r.MustAccept(r.RefundProof("one", 900, "approval", held.Public(0).Call))
}

func TestApprover_RulesOfDifferentTeamsDenyCall(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.AnyApproverRule+fsmrig.FinanceApproverRule+legalApproverRule)

	denied := r.SubmitExpect(pci.RejectFateViolation, r.RequestProof("one", 900))
	if denied.Verdict != outcome.Denied || !strings.Contains(denied.Message(), "rules large and risky") {
		t.Errorf("the call is %s: %s; want a denial that names both rules", denied.Verdict, denied.Message())
	}
	if denied.Agent.Reputation < fsmrig.CleanReputation {
		t.Errorf("the agent's reputation fell to %v, want no cost for a fault of the policy", denied.Agent.Reputation)
	}
	if pending := r.ListRequests(approvals.RequestFilter{}); len(pending) > 0 {
		t.Errorf("the inbox has %+v, want no request", pending)
	}
}

func TestApprover_IsNotRequiredByTrialRule(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.AnyApproverRule)
	r.MustAccept(r.SetRulesProof(fsmrig.FinanceApproverRule))
	asked := r.RequestApproval(1)
	r.MustDeny(r.ApproveProof("boss", asked), reasonNotDemanded)

	r.MustAccept(r.SetRulesProof("- {name: large, ask: {tool: refund}, by: 'team:finance', audit: true}"))
	r.MustAccept(r.ApproveProof("boss", asked), r.ApprovedRefundProof("two", 1))
}

func TestApprover_IsRecheckedAtUse(t *testing.T) {
	for name, change := range map[string]func(fsmrig.RefundRig) *pci.Envelope{
		"the signer leaves the team": func(r fsmrig.RefundRig) *pci.Envelope { return r.SetTeamsProof("fay") },
		"the rule names another team": func(r fsmrig.RefundRig) *pci.Envelope {
			return r.SetRulesProof("- {name: large, ask: {tool: refund}, by: 'team:legal'}")
		},
		"a further rule asks": func(r fsmrig.RefundRig) *pci.Envelope {
			return r.SetRulesProof(fsmrig.AnyApproverRule + legalApproverRule)
		},
		"the signer is revoked": func(r fsmrig.RefundRig) *pci.Envelope {
			return r.OperatorProofBy(action.AgentRevoke, fsmrig.RegionData("agent_id", "fay"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := fsmrig.NewRefundRig(t, fsmrig.AnyApproverRule)
			r.MustAccept(r.SetRulesProof(fsmrig.FinanceApproverRule))
			r.MustAccept(r.ApproveProof("fay", r.RequestApproval(900)), change(r))
			r.MustDeny(r.ApprovedRefundProof("two", 900), "approval-expired")
			r.MustAccept(r.ApproveProof("lea", r.RequestApproval(900)), r.ApprovedRefundProof("two", 900))
		})
	}
}

func TestApprover_StolenKeyDoesNotBlockOthers(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice := r.RegisterOwnedAgent("alice", "acme", false)
	thief := r.RegisterOwnedAgent("boss", "acme", true)
	deputy := r.RegisterOwnedAgent("deputy", "acme", true)
	for call := range approvals.StandingMax {
		r.SubmitExpect(pci.Success, thief.Sign("approval.grant", fsmrig.StandingApprovalData("alice", call, "edits"), ""))
	}

	// This grant equals one of the thief's, but must outlast it.
	r.SubmitExpect(pci.Success, deputy.Sign("approval.grant", fsmrig.StandingApprovalData("alice", 1, "edits"), ""))
	r.RevokeAgent("boss")
	fsmrig.WantAccepted(t, submitApprovedCall(r, alice, fsmrig.DiscardsEdits))

	r.SubmitExpect(pci.Success, deputy.Sign("approval.grant", fsmrig.StandingApprovalData("alice", approvals.StandingMax, "edits"), ""))
}

// registerKey registers an agent with the key that it has now.
func registerKey(r *fsmrig.Rig, agent *fsmtest.Sender, owner string, approver bool) {
	r.T.Helper()
	r.SubmitExpect(pci.Success, r.OperatorProof("agent.register", map[string]any{
		"region": "a", "agent_id": agent.AgentID, "agent_type": "PAT", "owner": owner, "approver": approver,
		"public_key": fmt.Sprintf("%x", agent.Key.Public()),
	}))
}

// replaceKey revokes an agent, and registers its ID again with a new key.
func replaceKey(r *fsmrig.Rig, agent *fsmtest.Sender, approver bool) {
	r.T.Helper()
	r.RevokeAgent(agent.AgentID)
	agent.Key = fsmtest.Key("a new key")
	registerKey(r, agent, "acme", approver)
}

func TestApproval_EndsWithKeyOfSignerOrAgent(t *testing.T) {
	cases := map[string]struct {
		byOperator bool
		change     func(r *fsmrig.Rig, agent, signer *fsmtest.Sender)
	}{
		"the approver is revoked": {change: func(r *fsmrig.Rig, _, signer *fsmtest.Sender) { r.RevokeAgent(signer.AgentID) }},
		"it gets a new key":       {change: func(r *fsmrig.Rig, _, signer *fsmtest.Sender) { replaceKey(r, signer, true) }},
		"an agent gets its id":    {change: func(r *fsmrig.Rig, _, signer *fsmtest.Sender) { replaceKey(r, signer, false) }},
		"the agent has a new key": {change: func(r *fsmrig.Rig, agent, _ *fsmtest.Sender) { replaceKey(r, agent, false) }},
		"the operator is removed": {byOperator: true, change: func(r *fsmrig.Rig, _, _ *fsmtest.Sender) {
			r.Adopt(r.Fed.Next(func(d *federation.Document) {
				d.Regions[0].Operators = []federation.Key{fsmtest.Key("successor").Public()}
			}))
		}},
	}
	grants := map[string]map[string]any{
		"standing":  fsmrig.StandingApprovalData("alice", 1, "edits"),
		"for a day": fsmrig.ApprovalData("alice", 1, fsmrig.Start+fsmrig.Day, false),
	}

	for name, c := range cases {
		for kind, data := range grants {
			t.Run(name+"/"+kind, func(t *testing.T) {
				r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Rules))
				alice := r.RegisterOwnedAgent("alice", "acme", false)
				signer := r.RegisterOwnedAgent("boss", "acme", true)
				deputy := r.RegisterOwnedAgent("deputy", "acme", true)
				if c.byOperator {
					r.SubmitExpect(pci.Success, r.OperatorProof("approval.grant", data))
				} else {
					r.SubmitExpect(pci.Success, signer.Sign("approval.grant", data, ""))
				}
				fsmrig.WantAccepted(t, submitApprovedCall(r, alice, fsmrig.DiscardsEdits))

				c.change(r, alice, signer)
				alice.Document = r.Fed.Agent("alice", r.Now).Document // a new session names the active document
				if got := submitApprovedCall(r, alice, fsmrig.DiscardsEdits); !strings.HasPrefix(got.Reason, "approval-") {
					t.Errorf("a step with the old approval got %v %q, want a refusal", got.Code, got.Reason)
				}
				if list, err := r.View().Approvals().List("alice"); len(list) != 0 || err != nil {
					t.Errorf("the list has %+v (%v), want no approval", list, err)
				}

				r.SubmitExpect(pci.Success, deputy.Sign("approval.grant", data, ""))
				fsmrig.WantAccepted(t, submitApprovedCall(r, alice, fsmrig.DiscardsEdits))
			})
		}
	}
}

// An agent that registered itself is its own owner, until an operator names another one.
func TestApproval_EndsWhenOwnerChanges(t *testing.T) {
	openRegistration := func(d *federation.Document) { d.Constitution.Limits.OpenRegistration = true }
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Rules, openRegistration))
	alice := r.Fed.Agent("alice", r.Now)
	r.OpenAndAdvanceSession(alice, "first", "active")
	r.SubmitExpect(pci.Success, r.RegisterOwnedAgent("boss", "alice", true).Sign("approval.grant", fsmrig.StandingApprovalData("alice", 1, "edits"), ""))
	fsmrig.WantAccepted(t, submitApprovedCall(r, alice, fsmrig.DiscardsEdits))

	registerKey(r, alice, "acme", false)
	fsmrig.WantReason(t, submitApprovedCall(r, alice, fsmrig.DiscardsEdits), "approval-unknown")
}

func TestApproval_ReusableEndsWhenRuleNamesTeam(t *testing.T) {
	r := fsmrig.NewRefundRig(t, "  []")
	r.MustAccept(r.SetRulesProof(fsmrig.AnyApproverRule))
	r.MustAccept(r.ApproveProof("boss", r.RequestApproval(1), "once", false), r.ApprovedRefundProof("two", 1))
	r.MustAccept(r.SetRulesProof("- {name: payment, ask: {tool: refund}, by: 'team:finance'}"))
	r.MustDeny(r.ApprovedRefundProof("two", 1), "approval-expired")
}

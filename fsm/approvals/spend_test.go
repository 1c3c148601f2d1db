package approvals_test

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

func TestSpend(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice := r.RegisterOwnedAgent("alice", "acme", false)
	boss := r.RegisterOwnedAgent("boss", "acme", true)
	bob := r.RegisterOwnedAgent("bob", "acme", false)
	head := r.OpenAndAdvanceSession(alice, "s", "active").Head
	mustDeny := func(env *pci.Envelope, reason string) {
		t.Helper()
		rec := r.SubmitExpect(pci.RejectFateViolation, env)
		fsmrig.WantReason(t, rec, reason)
		if rec.Ruling == nil || rec.Ruling.Approval != "" || !strings.Contains(rec.Message(), `"edits" requires approval`) {
			t.Errorf("%s: ruling %+v: %s", reason, rec.Ruling, rec.Message())
		}
	}
	mustDeny(fsmrig.DiscardEditsProof(alice, "s", head, ""), "approval-needed")
	mustDeny(fsmrig.DiscardEditsProof(alice, "s", head, fsmrig.CallID(1)), "approval-unknown")
	granted := r.SubmitExpect(pci.Success, boss.Sign("approval.grant", fsmrig.ApprovalData("alice", 1, r.Now+fsmrig.Minute, true), ""))
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", fsmrig.ApprovalData("alice", 2, r.Now+fsmrig.Minute, false), ""))
	mustDeny(fsmrig.DiscardEditsProof(bob, "b", r.OpenAndAdvanceSession(bob, "b", "active").Head, fsmrig.CallID(1)), "approval-unknown") // it is alice's
	branch := effect.Effect{Does: "delete", What: "edits", Where: "home"}
	mustDeny(alice.Sign("session.transition", fsmrig.CallData("s", []effect.Effect{branch}, "approval", fsmrig.CallID(1)), head), "approval-differs")

	// A step that another gate denies spends nothing.
	r.SubmitExpect(pci.RejectInvariantFailed, alice.Sign("session.transition", fsmrig.CallData("s", []effect.Effect{fsmrig.DiscardsEdits}, "approval", fsmrig.CallID(1), "previous", "done"), head))
	used := r.SubmitExpect(pci.Success, fsmrig.DiscardEditsProof(alice, "s", head, fsmrig.CallID(1)))
	if want := (outcome.RuleDecision{Rule: "edits", Verdict: effect.Ask, Effect: fsmrig.DiscardsEdits, Approval: outcome.ApprovalSigned, Approver: "boss", ApprovedBy: "acme", Grant: granted.Index}); !reflect.DeepEqual(used.Ruling, &want) {
		t.Errorf("the step has the ruling %+v, want %+v", used.Ruling, want)
	}
	if list, err := r.View().Approvals().List("alice"); err != nil || len(list) != 2 || list[0].Spent != used.Index || list[1].Spent != 0 {
		t.Errorf("after entry %d the approvals are %+v, %v", used.Index, list, err)
	}
	next := r.OpenAndAdvanceSession(alice, "t", "active").Head
	mustDeny(fsmrig.DiscardEditsProof(alice, "t", next, fsmrig.CallID(1)), "approval-spent")

	// A client that got no response may sign the same approval again. That does not make it usable again; a new approval
	// does.
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", fsmrig.ApprovalData("alice", 1, r.Now+fsmrig.Minute, true), ""))
	mustDeny(fsmrig.DiscardEditsProof(alice, "t", next, fsmrig.CallID(1)), "approval-spent")
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", fsmrig.ApprovalData("alice", 1, r.Now+fsmrig.Minute+1, true), ""))
	r.SubmitExpect(pci.Success, fsmrig.DiscardEditsProof(alice, "t", next, fsmrig.CallID(1)))

	// Until it expires, it may be used many times.
	for _, id := range []string{"u", "v"} {
		r.SubmitExpect(pci.Success, fsmrig.DiscardEditsProof(alice, id, r.OpenAndAdvanceSession(alice, id, "active").Head, fsmrig.CallID(2)))
	}
	head = r.OpenAndAdvanceSession(alice, "w", "active").Head
	r.Now += fsmrig.Minute
	alice.NowMillis = r.Now
	mustDeny(fsmrig.DiscardEditsProof(alice, "w", head, fsmrig.CallID(2)), "approval-expired")
}

// TestSpend_UsesSingleUseApprovalOnce submits steps that use the same approvals, in any order, in any batches and as
// retries. The replica restarts now and then. Only one step may use a single-use approval, and replaying the ledger
// must give the same state.
func TestSpend_UsesSingleUseApprovalOnce(t *testing.T) {
	retried, spent := 0, 0
	rapid.Check(t, func(rt *rapid.T) {
		r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Rules))
		alice, boss := r.RegisterOwnedAgent("alice", "acme", false), r.RegisterOwnedAgent("boss", "acme", true)
		calls := rapid.IntRange(1, 3).Draw(rt, "calls")
		var sent []*pci.Envelope
		for call := range calls {
			r.SubmitExpect(pci.Success, boss.Sign("approval.grant", fsmrig.ApprovalData("alice", call, r.Now+fsmrig.Day, true), ""))
			for try := range 3 {
				id := fmt.Sprintf("s%d-%d", call, try)
				sent = append(sent, fsmrig.DiscardEditsProof(alice, id, r.OpenAndAdvanceSession(alice, id, "active").Head, fsmrig.CallID(call)))
			}
		}

		first := map[[32]byte]fsm.Receipt{}
		used := map[string]int{}
		for range rapid.IntRange(1, 8).Draw(rt, "batches") {
			if rapid.IntRange(0, 3).Draw(rt, "restart") == 0 {
				r.OpenMachine()
			}

			batch := rapid.SliceOfN(rapid.SampledFrom(sent), 1, 6).Draw(rt, "batch")
			for i, rec := range r.Submit(batch...) {
				was, again := first[rec.Digest]
				if again {
					retried++
					if rec.Code != was.Code || rec.Index != was.Index || rec.Reason != was.Reason || !rec.Repeated {
						rt.Fatalf("a retry got %v at %d (%s), the first receipt was %v at %d (%s)",
							rec.Code, rec.Index, rec.Reason, was.Code, was.Index, was.Reason)
					}
					continue
				}

				first[rec.Digest] = rec
				if rec.Accepted() {
					v, _ := batch[i].Payload.Data.Get("approval")
					used[v.String()]++
				} else if rec.Reason != "approval-spent" {
					rt.Fatalf("refused as %s: %s", rec.Reason, rec.Message())
				}
			}
		}

		for call, n := range used {
			spent++
			if n != 1 {
				rt.Fatalf("call %s was let pass %d times by one approval", call, n)
			}
		}

		if _, err := fsm.Rederive(r.T.Context(), r.Store, store.NewMemory(), fsm.Config{Region: "a"}, fsmrig.NoProgress); err != nil {
			rt.Fatal(err)
		}
	})

	if retried < 20 || spent < 20 {
		t.Errorf("%d retries, %d approvals spent: the test did little", retried, spent)
	}
}

func TestSpend_StandingApprovalCoversOneRule(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice, boss := r.RegisterOwnedAgent("alice", "acme", false), r.RegisterOwnedAgent("boss", "acme", true)
	sessions := 0
	step := func(code pci.Code, reason string, effects ...effect.Effect) *outcome.RuleDecision {
		t.Helper()
		sessions++
		id := fmt.Sprint("s", sessions)
		rec := r.SubmitExpect(code, alice.Sign("session.transition", fsmrig.CallData(id, effect.Normalize(effects), "approval", fsmrig.CallID(1)), r.OpenAndAdvanceSession(alice, id, "active").Head))
		if rec.Reason != reason {
			t.Errorf("a step with the effects %v has the reason %q, want %q", effects, rec.Reason, reason)
		}
		return rec.Ruling
	}
	r.SubmitExpect(pci.RejectRoleViolation, alice.Sign("approval.grant", fsmrig.StandingApprovalData("alice", 1, "edits"), ""))
	for _, rule := range []string{"home", "none"} {
		fsmrig.WantReason(t, r.SubmitExpect(pci.RejectInvariantFailed, boss.Sign("approval.grant", fsmrig.StandingApprovalData("alice", 1, rule), "")), "approval-rule-unknown")
	}
	granted := boss.Sign("approval.grant", fsmrig.StandingApprovalData("alice", 1, "edits"), "")
	r.SubmitExpect(pci.Success, granted)
	for _, e := range []effect.Effect{fsmrig.DiscardsEdits, {Does: "delete", What: "edits", Where: "home"}} {
		if got := step(pci.Success, "", e); got.Approval != outcome.ApprovalStanding || got.Approver != "boss" {
			t.Errorf("the step has the ruling %+v, want a standing approval by boss", got)
		}
	}
	production := effect.Effect{Does: "write", What: "data", Where: "remote", Labels: "production"}
	step(pci.RejectFateViolation, "approval-differs", production)
	step(pci.RejectFateViolation, "approval-differs", fsmrig.DiscardsEdits, production)
	step(pci.RejectFateViolation, "fate-rule-denies", effect.Effect{
		Does:  "delete",
		What:  "edits",
		Where: "home",
		Whole: true,
	})

	r.SubmitExpect(pci.Success, alice.Sign("approval.end", fsmrig.Without(fsmrig.StandingApprovalData("alice", 1, ""), "rule"), ""))
	r.Submit(granted) // anybody can send the same proof again
	step(pci.RejectFateViolation, "approval-spent", fsmrig.DiscardsEdits)
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", fsmrig.StandingApprovalData("alice", 1, "edits"), ""))
	r.Now += approvals.MillisMax + fsmrig.Day
	alice.NowMillis = r.Now
	step(pci.Success, "", fsmrig.DiscardsEdits)
}

// No rule of this region asks about running code, or about a person's memory.
func TestSpend_ChecksApprovalThatNoRuleRequires(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice := r.RegisterOwnedAgent("alice", "acme", false)
	boss := r.RegisterOwnedAgent("boss", "acme", true)
	fsmrig.WantReason(t, submitApprovedCall(r, alice, fsmrig.RunsCode), "approval-unknown")
	fsmrig.WantReason(t, submitApprovedCall(r, alice), "approval-unknown")

	once := fsmrig.ApprovalData("alice", 1, r.Now+fsmrig.Minute, true)
	for _, forOtherEffects := range []map[string]any{fsmrig.StandingApprovalData("alice", 1, "edits"), once} {
		r.SubmitExpect(pci.Success, boss.Sign("approval.grant", forOtherEffects, ""))
		fsmrig.WantReason(t, submitApprovedCall(r, alice, fsmrig.RunsCode), "approval-differs")
	}

	once["effects"] = fsmrig.EffectsData([]effect.Effect{fsmrig.RunsCode})
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", once, ""))
	ruling := submitApprovedCall(r, alice, fsmrig.RunsCode).Ruling
	if ruling == nil || ruling.Approval != outcome.ApprovalSigned || ruling.Approver != "boss" || ruling.Rule != "" {
		t.Errorf("the approved step has the ruling %+v, want the signature of boss and no rule", ruling)
	}
	fsmrig.WantReason(t, submitApprovedCall(r, alice, fsmrig.RunsCode), "approval-spent")

	const fact = "The tests need Docker."
	stored := memory.Store{Scope: "person", Text: fsmrig.AttachmentSum(fact)}
	remembered := fsmrig.MemoryData("person", fact, "approval", stored.Call())
	r.MustDeny(alice.Sign("memory.store", remembered, ""), "approval-unknown")
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", fsmrig.MemoryApprovalData("alice", stored, r.Now+fsmrig.Minute), ""))
	r.SubmitExpect(pci.Success, alice.Sign("memory.store", remembered, ""))
}

func TestBinding_CoversTermsOfRequest(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.FinanceApproverRule)
	asked := r.RequestApproval(900)
	call := fmt.Sprintf("%x", asked.Call)
	r.MustAccept(r.ApproveProof("fay", asked))

	amounts := map[string]any{"amount": 900 * effect.AmountUnit}
	r.MustDeny(r.RefundProof("one", 9000, "approval", call), "approval-differs")
	r.MustDeny(r.CallProof("one", "transfer", "approval", call, "amounts", amounts), "approval-differs")
	r.MustDeny(r.RefundProof("one", 900, "approval", call, "effects", []any{}), "approval-differs")
	r.MustDeny(r.RefundProof("one", 900, "approval", call, "request", fsmrig.RefundRequestData(900)), outcome.ReasonApprovalNeeded)
	r.WantRequestState(900, outcome.RequestApproved)

	// The agent changes the amount under the same id.
	r.MustDeny(r.RefundProof("one", 9000, "request", fsmrig.RefundRequestData(900)), outcome.ReasonApprovalNeeded)
	r.MustDeny(r.RefundProof("one", 9000, "approval", call), "approval-spent")
	r.MustDeny(r.ApproveProof("lea", asked), "request-unknown")

	// The tool is bound too.
	r.MustDeny(r.CallProof("one", "refund", "request", fsmrig.RefundRequestData(900)), outcome.ReasonApprovalNeeded)
	r.MustAccept(r.ApproveProof("fay", r.WantRequestState(900, outcome.RequestPending)))
	r.MustDeny(r.CallProof("one", "transfer", "approval", call), "approval-differs")
}

func TestBinding_CoversInput(t *testing.T) {
	request := map[string]any{"sha256": fsmrig.CallID(1), "length": 1, "entropy": 0.0}
	found := fsmrig.AnalysisOf(fsmrig.DiscardsEdits)

	for _, asks := range []bool{true, false} {
		c := fsmrig.NewCaller(t, fsmtest.Market)
		if asks {
			c.CallExpect(outcome.ReasonApprovalNeeded, found, "request", request, "input", "another")
			fsmrig.WantReason(t, c.Approve(fsmrig.DiscardsEdits), "request-differs")
			c.CallExpect(outcome.ReasonApprovalNeeded, found, "request", request) // replaces the first request
		}
		fsmrig.WantAccepted(t, c.Approve(fsmrig.DiscardsEdits))

		for name, value := range map[string]any{
			"input":       "another",
			"tool":        "shell",
			"directories": map[string]any{"dir": "/srv"},
			"resource":    map[string]any{"type": "gpu", "quantity": 8},
		} {
			c.CallExpect("approval-differs", found, "approval", fsmrig.CallID(1), name, value)
		}
		c.CallExpect("approval-differs", nil, "approval", fsmrig.CallID(1), "effects", fsmrig.DiscardsEdits)
		c.MustAllow(found, "approval", fsmrig.CallID(1))
	}

	// The digest is the same, but nobody could read its text when the call asked.
	c := fsmrig.NewCaller(t)
	c.CallExpect(outcome.ReasonApprovalNeeded, nil, "request", request, "effects", fsmrig.DiscardsEdits)
	c.Submit(c.OperatorProof(action.ApprovalGrant, fsmrig.ApprovalData(c.Agent.AgentID, 1, c.Now+fsmrig.Minute, true)))
	c.CallExpect("approval-differs", found, "approval", fsmrig.CallID(1), "effects", fsmrig.DiscardsEdits)
	c.MustAllow(nil, "approval", fsmrig.CallID(1), "effects", fsmrig.DiscardsEdits)
}

func TestBinding_CoversAddedEffectsAndAmounts(t *testing.T) {
	analysis := func(amount int64, effects ...effect.Effect) *outcome.Analysis {
		return &outcome.Analysis{Effects: effects, Amounts: fsmrig.AnalysisWithAmount(amount).Amounts}
	}

	c := fsmrig.NewCaller(t)
	request := map[string]any{"sha256": fsmrig.CallID(1), "length": 1, "entropy": 0.0}
	c.CallExpect(outcome.ReasonApprovalNeeded, analysis(5, fsmrig.DiscardsEdits), "effects", fsmrig.RunsCode, "request", request)
	fsmrig.WantReason(t, c.Approve(fsmrig.RunsCode), "request-differs")
	fsmrig.WantAccepted(t, c.Approve(fsmrig.RunsCode, fsmrig.DiscardsEdits))

	approved := []any{"effects", fsmrig.RunsCode, "approval", fsmrig.CallID(1)}
	c.CallExpect("approval-differs", analysis(5, fsmrig.DiscardsEdits, fsmrig.WritesFiles), approved...)
	c.CallExpect("approval-differs", analysis(6, fsmrig.DiscardsEdits), approved...)
	c.CallExpect("approval-differs", nil, approved...)
	c.MustAllow(analysis(5, fsmrig.DiscardsEdits), approved...)
}

func TestBinding_HasRoomForAddedEffects(t *testing.T) {
	var signed []effect.Effect
	for i := range effect.Max {
		labeled := fsmrig.RunsCode
		labeled.Labels, _ = effect.ParseLabels([]string{fmt.Sprintf("l%02d", i)})
		signed = append(signed, labeled)
	}

	c := fsmrig.NewCaller(t)
	fsmrig.WantAccepted(t, c.Approve(effect.Union(signed, []effect.Effect{fsmrig.DiscardsEdits})...))
	c.MustAllow(fsmrig.AnalysisOf(fsmrig.DiscardsEdits), "effects", fsmrig.EffectsData(signed), "approval", fsmrig.CallID(1))
}

func TestBinding_CoversOriginOfTargets(t *testing.T) {
	r, alice := fsmrig.NewWithDefaultRules(t)
	steered := fsmrig.DiscardsEdits
	steered.TargetOrigin = effect.Outside
	forCall := fsmrig.ApprovalData("alice", 1, r.Now+60_000, false)

	for _, grant := range []map[string]any{fsmrig.StandingApprovalData("alice", 1, "uncommitted-work"), forCall} {
		r.SubmitExpect(pci.Success, r.OperatorProof("approval.grant", grant))
		fsmrig.WantAccepted(t, submitApprovedCall(r, alice, fsmrig.DiscardsEdits))
		fsmrig.WantReason(t, submitApprovedCall(r, alice, steered), "approval-differs")
	}

	always := r.OperatorProof("approval.grant", fsmrig.StandingApprovalData("alice", 1, effect.OutsideRule))
	fsmrig.WantReason(t, r.SubmitExpect(pci.RejectInvariantFailed, always), "approval-rule-unknown")

	forCall["effects"] = fsmrig.EffectsData([]effect.Effect{steered})
	r.SubmitExpect(pci.Success, r.OperatorProof("approval.grant", forCall))
	fsmrig.WantAccepted(t, submitApprovedCall(r, alice, steered))
}

func TestSpend_MemoryUsesUpReusableApproval(t *testing.T) {
	r := fsmrig.NewRefundRig(t, "- {name: note, ask: {tool: memory}}\n")
	note := memory.Store{Scope: "person", Text: fsmrig.AttachmentSum("x")}
	agentID := r.AgentByLabel("one").ID
	r.MustAccept(r.ProofBy("boss", action.ApprovalGrant, fsmrig.MemoryApprovalData(agentID, note, r.Now+fsmrig.Day)))

	data := fsmrig.MemoryData("person", "x", "approval", note.Call())
	stored := r.SubmitExpect(pci.Success, r.ProofBy("one", action.MemoryStore, data))

	list, err := r.View().Approvals().List(agentID)
	check.NoError(t, err)
	if len(list) != 1 {
		t.Fatalf("the agent has the approvals %+v, want one", list)
	}
	check.Equal(t, list[0].Spent, stored.Index)
}

func TestSpend_StandingApprovalDoesNotCoverMemory(t *testing.T) {
	r := fsmrig.NewRefundRig(t, "- {name: note, ask: {tool: memory}}\n")
	note := memory.Store{Scope: "person", Text: fsmrig.AttachmentSum("x")}
	standing := fsmrig.StandingApprovalData(r.AgentByLabel("one").ID, 1, "note")
	standing["call"] = note.Call()
	r.MustAccept(r.ProofBy("boss", action.ApprovalGrant, standing))

	r.MustAccept(r.CallProof("one", "memory", "approval", note.Call()))
	data := fsmrig.MemoryData("person", "x", "approval", note.Call())
	r.MustDeny(r.ProofBy("one", action.MemoryStore, data), "approval-differs")
}

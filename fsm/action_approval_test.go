package fsm_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
)

const (
	Minute = int64(60_000)
	Hour   = 60 * Minute
	Day    = 24 * Hour
)

func CallID(n int) string { return strings.Repeat(fmt.Sprintf("%02x", n), 32) }

// ApprovalData is payload.data of an approval of a call that discards edits.
func ApprovalData(agent string, call int, until int64, once bool) map[string]any {
	return map[string]any{
		"region":   "a",
		"agent_id": agent,
		"call":     CallID(call),
		"effects":  EffectsData([]effect.Effect{DiscardsEdits}),
		"until":    until,
		"once":     once,
	}
}

// RegisterOwnedAgent registers an agent of an owner, as an approver or not.
func (r *Rig) RegisterOwnedAgent(id, owner string, approver bool) *fsmtest.Sender {
	r.T.Helper()
	a := r.Fed.Agent(id, r.Now)
	r.SubmitExpect(pci.Success, r.Fed.Operator("a", r.Now).Sign("agent.register", map[string]any{
		"region": "a", "agent_id": id, "agent_type": "PAT",
		"public_key": fmt.Sprintf("%x", a.Key.Public()), "owner": owner, "approver": approver,
	}, "", func(d *pci.Draft) { d.Nonce = fsmtest.Key("owned-" + id).Seed() }))
	return a
}

// DiscardEditsProof is a step into computing that needs an approval. With "" it names none.
func DiscardEditsProof(a *fsmtest.Sender, session, head, approval string) *pci.Envelope {
	more := []any{}
	if approval != "" {
		more = append(more, "approval", approval)
	}
	return a.Sign("session.transition", CallData(session, []effect.Effect{DiscardsEdits}, more...), head)
}

func TestApprover_MustBeAuthorized(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice := r.RegisterOwnedAgent("alice", "acme", false)
	boss := r.RegisterOwnedAgent("boss", "acme", true)
	other := r.RegisterOwnedAgent("other", "else", true)
	r.RegisterOwnedAgent("gone", "acme", false)
	r.Operator().SignAndSubmit(pci.Success, "agent.revoke", map[string]any{"region": "a", "agent_id": "gone"})
	operator := r.Fed.Operator("a", r.Now)
	operator.Sign("session.open", OpenData("x"), "") // the count of its nonces is ahead of those used above
	until := r.Now + Day
	for name, c := range map[string]struct {
		by     *fsmtest.Sender
		data   map[string]any
		code   pci.Code
		reason string
	}{
		"an agent that is not an approver": {
			alice, ApprovalData("boss", 1, until, true), pci.RejectRoleViolation, "no-approver",
		},
		"itself": {
			boss, ApprovalData("boss", 1, until, true), pci.RejectRoleViolation, "approves-itself",
		},
		"another owner's agent": {
			other, ApprovalData("alice", 1, until, true), pci.RejectRoleViolation, "approves-another-owner",
		},
		"nobody's call": {
			boss, ApprovalData("nobody", 1, until, true), pci.RejectInvariantFailed, "agent-unknown",
		},
		"one that is revoked": {
			boss, ApprovalData("gone", 1, until, true), pci.RejectInvariantFailed, "agent-revoked",
		},
		"until now": {
			boss, ApprovalData("alice", 1, r.Now, true), pci.RejectInvariantFailed, "approval-until-out-of-range",
		},
		"for too long": {
			boss, ApprovalData("alice", 1, r.Now+approvals.MillisMax+1, true), pci.RejectInvariantFailed,
			"approval-until-out-of-range",
		},
		"without effects": {
			boss, Without(ApprovalData("alice", 1, until, true), "effects"), pci.RejectSchema, "",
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
			boss, ApprovalData("alice", 2, r.Now+approvals.MillisMax, true), pci.Success, "",
		},
		"an operator": {operator, ApprovalData("other", 2, until, true), pci.Success, ""},
	} {
		rec := r.Submit(c.by.Sign("approval.grant", c.data, ""))[0]
		if rec.Code != c.code || c.reason != "" && rec.Reason != c.reason || c.reason != "" && strings.Contains(rec.Message(), "Detail:") {
			t.Errorf("%s: %v %s, want %v %s: %s", name, rec.Code, rec.Reason, c.code, c.reason, rec.Message())
		}
	}

	list, err := r.View().Approvals().List("alice")
	if err != nil || len(list) != 1 || list[0].Approver != "boss" || !slices.Equal(list[0].Effects, []effect.Effect{DiscardsEdits}) || list[0].Spent != 0 || !list[0].Once {
		t.Errorf("alice has the approvals %+v, %v", list, err)
	}
}

func TestSpend(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice := r.RegisterOwnedAgent("alice", "acme", false)
	boss := r.RegisterOwnedAgent("boss", "acme", true)
	bob := r.RegisterOwnedAgent("bob", "acme", false)
	head := r.OpenAndAdvanceSession(alice, "s", "active").Head
	mustDeny := func(env *pci.Envelope, reason string) {
		t.Helper()
		rec := r.SubmitExpect(pci.RejectFateViolation, env)
		WantReason(t, rec, reason)
		if rec.Ruling == nil || rec.Ruling.Approval != "" || !strings.Contains(rec.Message(), `"edits" requires approval`) {
			t.Errorf("%s: ruling %+v: %s", reason, rec.Ruling, rec.Message())
		}
	}
	mustDeny(DiscardEditsProof(alice, "s", head, ""), "approval-needed")
	mustDeny(DiscardEditsProof(alice, "s", head, CallID(1)), "approval-unknown")
	granted := r.SubmitExpect(pci.Success, boss.Sign("approval.grant", ApprovalData("alice", 1, r.Now+Minute, true), ""))
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", ApprovalData("alice", 2, r.Now+Minute, false), ""))
	mustDeny(DiscardEditsProof(bob, "b", r.OpenAndAdvanceSession(bob, "b", "active").Head, CallID(1)), "approval-unknown") // it is alice's
	branch := effect.Effect{Does: "delete", What: "edits", Where: "home"}
	mustDeny(alice.Sign("session.transition", CallData("s", []effect.Effect{branch}, "approval", CallID(1)), head), "approval-differs")

	// A step that another gate refuses spends nothing.
	r.SubmitExpect(pci.RejectInvariantFailed, alice.Sign("session.transition", CallData("s", []effect.Effect{DiscardsEdits}, "approval", CallID(1), "previous", "done"), head))
	used := r.SubmitExpect(pci.Success, DiscardEditsProof(alice, "s", head, CallID(1)))
	if want := (outcome.RuleDecision{Rule: "edits", Verdict: effect.Ask, Effect: DiscardsEdits, Approval: outcome.ApprovalSigned, Approver: "boss", ApprovedBy: "acme", Grant: granted.Index}); used.Ruling == nil || *used.Ruling != want {
		t.Errorf("the step has the ruling %+v, want %+v", used.Ruling, want)
	}
	if list, err := r.View().Approvals().List("alice"); err != nil || len(list) != 2 || list[0].Spent != used.Index || list[1].Spent != 0 {
		t.Errorf("after entry %d the approvals are %+v, %v", used.Index, list, err)
	}
	next := r.OpenAndAdvanceSession(alice, "t", "active").Head
	mustDeny(DiscardEditsProof(alice, "t", next, CallID(1)), "approval-spent")

	// A client that got no answer may sign the same approval again. That does not make it usable again; a new approval
	// does.
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", ApprovalData("alice", 1, r.Now+Minute, true), ""))
	mustDeny(DiscardEditsProof(alice, "t", next, CallID(1)), "approval-spent")
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", ApprovalData("alice", 1, r.Now+Minute+1, true), ""))
	r.SubmitExpect(pci.Success, DiscardEditsProof(alice, "t", next, CallID(1)))

	// Until it expires, it may be used many times.
	for _, id := range []string{"u", "v"} {
		r.SubmitExpect(pci.Success, DiscardEditsProof(alice, id, r.OpenAndAdvanceSession(alice, id, "active").Head, CallID(2)))
	}
	head = r.OpenAndAdvanceSession(alice, "w", "active").Head
	r.Now += Minute
	alice.NowMillis = r.Now
	mustDeny(DiscardEditsProof(alice, "w", head, CallID(2)), "approval-expired")
}

func TestEnd_SpendsApproval(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice := r.RegisterOwnedAgent("alice", "acme", false)
	boss := r.RegisterOwnedAgent("boss", "acme", true)
	bob := r.RegisterOwnedAgent("bob", "acme", false)
	other := r.RegisterOwnedAgent("other", "else", true)
	end := func(call int) map[string]any {
		return map[string]any{"region": "a", "agent_id": "alice", "call": CallID(call)}
	}
	sessions := 0
	use := func(code pci.Code, call int, reason string) {
		t.Helper()
		sessions++
		id := fmt.Sprint("s", sessions)
		step := DiscardEditsProof(alice, id, r.OpenAndAdvanceSession(alice, id, "active").Head, CallID(call))
		if rec := r.SubmitExpect(code, step); rec.Reason != reason {
			t.Errorf("step %d, with call %d, has the reason %q, want %q", sessions, call, rec.Reason, reason)
		}
	}
	for call := 1; call <= 3; call++ {
		r.SubmitExpect(pci.Success, boss.Sign("approval.grant", ApprovalData("alice", call, r.Now+Day, call == 2), ""))
	}
	WantReason(t, r.SubmitExpect(pci.RejectRoleViolation, bob.Sign("approval.end", end(1), "")), "no-approver")
	WantReason(t, r.SubmitExpect(pci.RejectRoleViolation, other.Sign("approval.end", end(1), "")), "approves-another-owner")
	use(pci.Success, 1, "")

	for _, call := range []int{1, 1, 9} { // a repetition, and a call without an approval
		r.SubmitExpect(pci.Success, alice.Sign("approval.end", end(call), ""))
	}
	r.SubmitExpect(pci.Success, boss.Sign("approval.end", end(2), ""))
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", ApprovalData("alice", 1, r.Now+Day, false), "")) // a late repetition of the grant
	use(pci.RejectFateViolation, 1, "approval-spent")
	use(pci.RejectFateViolation, 2, "approval-spent")
	use(pci.Success, 3, "")

	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", ApprovalData("alice", 1, r.Now+Day+1, false), ""))
	use(pci.Success, 1, "")
	r.Operator().SignAndSubmit(pci.Success, "agent.revoke", map[string]any{"region": "a", "agent_id": "boss"})
	use(pci.RejectFateViolation, 1, "approval-expired")
}

// The newest approvals are kept. A spent one is dropped before an unused one.
func TestApprovalLimit_EvictsSpentThenOldest(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice, boss := r.RegisterOwnedAgent("alice", "acme", false), r.RegisterOwnedAgent("boss", "acme", true)
	for i := range approvals.PerAccountMax {
		r.SubmitExpect(pci.Success, boss.Sign("approval.grant", ApprovalData("alice", i, r.Now+Day, true), ""))
	}

	r.SubmitExpect(pci.Success, DiscardEditsProof(alice, "s", r.OpenAndAdvanceSession(alice, "s", "active").Head, CallID(3)))
	for i, gone := range []int{3, 0, 1} {
		r.SubmitExpect(pci.Success, boss.Sign("approval.grant", ApprovalData("alice", 100+i, r.Now+Day, true), ""))
		list, err := r.View().Approvals().List("alice")
		if err != nil || len(list) != approvals.PerAccountMax || slices.ContainsFunc(list, func(p approvals.Approval) bool { return fmt.Sprintf("%x", p.Call) == CallID(gone) }) {
			t.Fatalf("grant %d leaves %d approvals, call %d among them, or %v; want %d without it",
				i, len(list), gone, err, approvals.PerAccountMax)
		}
	}
}

// TestSpend_UsesSingleUseApprovalOnce submits steps that use the same approvals, in any order, in any batches and as retries. The
// replica restarts now and then. Only one step may use a single-use approval, and re-executing the ledger must give the
// same state.
func TestSpend_UsesSingleUseApprovalOnce(t *testing.T) {
	retried, spent := 0, 0
	rapid.Check(t, func(rt *rapid.T) {
		r := New(t, fsmtest.New(1, 3, fsmtest.Rules))
		alice, boss := r.RegisterOwnedAgent("alice", "acme", false), r.RegisterOwnedAgent("boss", "acme", true)
		calls := rapid.IntRange(1, 3).Draw(rt, "calls")
		var sent []*pci.Envelope
		for call := range calls {
			r.SubmitExpect(pci.Success, boss.Sign("approval.grant", ApprovalData("alice", call, r.Now+Day, true), ""))
			for try := range 3 {
				id := fmt.Sprintf("s%d-%d", call, try)
				sent = append(sent, DiscardEditsProof(alice, id, r.OpenAndAdvanceSession(alice, id, "active").Head, CallID(call)))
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

		if _, err := fsm.Rederive(r.T.Context(), r.Store, store.NewMemory(), fsm.Config{Region: "a"}, NoProgress); err != nil {
			rt.Fatal(err)
		}
	})

	if retried < 20 || spent < 20 {
		t.Errorf("%d retries, %d approvals spent: the test did little", retried, spent)
	}
}

func StandingApprovalData(agent string, call int, rule string) map[string]any {
	return map[string]any{"region": "a", "agent_id": agent, "call": CallID(call), "rule": rule}
}

func TestSpend_StandingApprovalCoversOneRule(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice, boss := r.RegisterOwnedAgent("alice", "acme", false), r.RegisterOwnedAgent("boss", "acme", true)
	sessions := 0
	step := func(code pci.Code, reason string, effects ...effect.Effect) *outcome.RuleDecision {
		t.Helper()
		sessions++
		id := fmt.Sprint("s", sessions)
		rec := r.SubmitExpect(code, alice.Sign("session.transition", CallData(id, effect.Normalize(effects), "approval", CallID(1)), r.OpenAndAdvanceSession(alice, id, "active").Head))
		if rec.Reason != reason {
			t.Errorf("a step with the effects %v has the reason %q, want %q", effects, rec.Reason, reason)
		}
		return rec.Ruling
	}
	r.SubmitExpect(pci.RejectRoleViolation, alice.Sign("approval.grant", StandingApprovalData("alice", 1, "edits"), ""))
	for _, rule := range []string{"home", "none"} {
		WantReason(t, r.SubmitExpect(pci.RejectInvariantFailed, boss.Sign("approval.grant", StandingApprovalData("alice", 1, rule), "")), "approval-rule-unknown")
	}
	granted := boss.Sign("approval.grant", StandingApprovalData("alice", 1, "edits"), "")
	r.SubmitExpect(pci.Success, granted)
	for _, e := range []effect.Effect{DiscardsEdits, {Does: "delete", What: "edits", Where: "home"}} {
		if got := step(pci.Success, "", e); got.Approval != outcome.ApprovalStanding || got.Approver != "boss" {
			t.Errorf("the step has the ruling %+v, want a standing approval by boss", got)
		}
	}
	production := effect.Effect{Does: "write", What: "data", Where: "remote", Labels: "production"}
	step(pci.RejectFateViolation, "approval-differs", production)
	step(pci.RejectFateViolation, "approval-differs", DiscardsEdits, production)
	step(pci.RejectFateViolation, "fate-rule-denies", effect.Effect{
		Does:  "delete",
		What:  "edits",
		Where: "home",
		Whole: true,
	})

	r.SubmitExpect(pci.Success, alice.Sign("approval.end", Without(StandingApprovalData("alice", 1, ""), "rule"), ""))
	r.Submit(granted) // anybody can send the same proof again
	step(pci.RejectFateViolation, "approval-spent", DiscardsEdits)
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", StandingApprovalData("alice", 1, "edits"), ""))
	r.Now += approvals.MillisMax + Day
	alice.NowMillis = r.Now
	step(pci.Success, "", DiscardsEdits)
}

func TestApprovalLimit_CountsStandingApprovalsSeparately(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Rules))
	r.RegisterOwnedAgent("alice", "acme", false)
	boss := r.RegisterOwnedAgent("boss", "acme", true)
	for i := range approvals.StandingMax {
		r.SubmitExpect(pci.Success, boss.Sign("approval.grant", StandingApprovalData("alice", i, "edits"), ""))
	}

	WantReason(t, r.SubmitExpect(pci.RejectInvariantFailed, boss.Sign("approval.grant", StandingApprovalData("alice", 99, "edits"), "")), "approval-limit-reached")
	for i := range approvals.PerAccountMax + 1 {
		r.SubmitExpect(pci.Success, boss.Sign("approval.grant", ApprovalData("alice", 100+i, r.Now+Minute, true), ""))
	}

	list, err := r.View().Approvals().List("alice")
	if err != nil || len(list) != approvals.StandingMax+approvals.PerAccountMax || list[0].Rule != "edits" || list[approvals.StandingMax-1].Rule != "edits" {
		t.Errorf("alice has %d approvals (%v), want all standing ones and %d others", len(list), err, approvals.PerAccountMax)
	}
}

// submitApprovedCall submits a step that names the approval CallID(1), in a new session. The prediction must agree.
func submitApprovedCall(r *Rig, agent *fsmtest.Sender, effects ...effect.Effect) fsm.Receipt {
	r.T.Helper()
	id := fmt.Sprint("s", r.Index)
	head := r.OpenAndAdvanceSession(agent, id, "active").Head
	step := agent.Sign("session.transition", CallData(id, effects, "approval", CallID(1)), head)

	return r.Submit(step)[0]
}

func WantAccepted(t *testing.T, receipt fsm.Receipt) {
	t.Helper()
	if !receipt.Accepted() {
		t.Fatalf("the step was refused: %s", receipt.Message())
	}
}

func (r *Rig) RevokeAgent(id string) {
	r.T.Helper()
	r.SubmitExpect(pci.Success, r.OperatorProof("agent.revoke", map[string]any{"region": "a", "agent_id": id}))
}

// registerKey registers an agent with the key that it has now.
func registerKey(r *Rig, agent *fsmtest.Sender, owner string, approver bool) {
	r.T.Helper()
	r.SubmitExpect(pci.Success, r.OperatorProof("agent.register", map[string]any{
		"region": "a", "agent_id": agent.AgentID, "agent_type": "PAT", "owner": owner, "approver": approver,
		"public_key": fmt.Sprintf("%x", agent.Key.Public()),
	}))
}

func replaceKey(r *Rig, agent *fsmtest.Sender, approver bool) {
	r.T.Helper()
	r.RevokeAgent(agent.AgentID)
	agent.Key = fsmtest.Key("a new key")
	registerKey(r, agent, "acme", approver)
}

func TestApproval_EndsWithKeyOfSignerOrAgent(t *testing.T) {
	cases := map[string]struct {
		byOperator bool
		change     func(r *Rig, agent, signer *fsmtest.Sender)
	}{
		"the approver is revoked": {change: func(r *Rig, _, signer *fsmtest.Sender) { r.RevokeAgent(signer.AgentID) }},
		"it gets a new key":       {change: func(r *Rig, _, signer *fsmtest.Sender) { replaceKey(r, signer, true) }},
		"an agent gets its id":    {change: func(r *Rig, _, signer *fsmtest.Sender) { replaceKey(r, signer, false) }},
		"the agent has a new key": {change: func(r *Rig, agent, _ *fsmtest.Sender) { replaceKey(r, agent, false) }},
		"the operator is removed": {byOperator: true, change: func(r *Rig, _, _ *fsmtest.Sender) {
			r.Adopt(r.Fed.Next(func(d *federation.Document) {
				d.Regions[0].Operators = []federation.Key{fsmtest.Key("successor").Public()}
			}))
		}},
	}
	grants := map[string]map[string]any{
		"standing":  StandingApprovalData("alice", 1, "edits"),
		"for a day": ApprovalData("alice", 1, Start+Day, false),
	}

	for name, c := range cases {
		for kind, data := range grants {
			t.Run(name+"/"+kind, func(t *testing.T) {
				r := New(t, fsmtest.New(1, 3, fsmtest.Rules))
				alice := r.RegisterOwnedAgent("alice", "acme", false)
				signer := r.RegisterOwnedAgent("boss", "acme", true)
				deputy := r.RegisterOwnedAgent("deputy", "acme", true)
				if c.byOperator {
					r.SubmitExpect(pci.Success, r.OperatorProof("approval.grant", data))
				} else {
					r.SubmitExpect(pci.Success, signer.Sign("approval.grant", data, ""))
				}
				WantAccepted(t, submitApprovedCall(r, alice, DiscardsEdits))

				c.change(r, alice, signer)
				alice.Document = r.Fed.Agent("alice", r.Now).Document // a new session names the document in force
				if got := submitApprovedCall(r, alice, DiscardsEdits); !strings.HasPrefix(got.Reason, "approval-") {
					t.Errorf("a step with the old approval got %v %q, want a refusal", got.Code, got.Reason)
				}
				if list, err := r.View().Approvals().List("alice"); len(list) != 0 || err != nil {
					t.Errorf("the list has %+v (%v), want no approval", list, err)
				}

				r.SubmitExpect(pci.Success, deputy.Sign("approval.grant", data, ""))
				WantAccepted(t, submitApprovedCall(r, alice, DiscardsEdits))
			})
		}
	}
}

// An agent that registered itself is its own owner, until an operator names another one.
func TestApproval_EndsWhenOwnerChanges(t *testing.T) {
	openRegistration := func(d *federation.Document) { d.Constitution.Limits.OpenRegistration = true }
	r := New(t, fsmtest.New(1, 3, fsmtest.Rules, openRegistration))
	alice := r.Fed.Agent("alice", r.Now)
	r.OpenAndAdvanceSession(alice, "first", "active")
	r.SubmitExpect(pci.Success, r.RegisterOwnedAgent("boss", "alice", true).Sign("approval.grant", StandingApprovalData("alice", 1, "edits"), ""))
	WantAccepted(t, submitApprovedCall(r, alice, DiscardsEdits))

	registerKey(r, alice, "acme", false)
	WantReason(t, submitApprovedCall(r, alice, DiscardsEdits), "approval-unknown")
}

func TestApprover_StolenKeyDoesNotBlockOthers(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice := r.RegisterOwnedAgent("alice", "acme", false)
	thief := r.RegisterOwnedAgent("boss", "acme", true)
	deputy := r.RegisterOwnedAgent("deputy", "acme", true)
	for call := range approvals.StandingMax {
		r.SubmitExpect(pci.Success, thief.Sign("approval.grant", StandingApprovalData("alice", call, "edits"), ""))
	}

	// This grant equals one of the thief's, but must outlast it.
	r.SubmitExpect(pci.Success, deputy.Sign("approval.grant", StandingApprovalData("alice", 1, "edits"), ""))
	r.RevokeAgent("boss")
	WantAccepted(t, submitApprovedCall(r, alice, DiscardsEdits))

	r.SubmitExpect(pci.Success, deputy.Sign("approval.grant", StandingApprovalData("alice", approvals.StandingMax, "edits"), ""))
}

// No rule of this region asks about running code, or about a person's memory.
func TestSpend_ChecksApprovalThatNoRuleRequires(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice := r.RegisterOwnedAgent("alice", "acme", false)
	boss := r.RegisterOwnedAgent("boss", "acme", true)
	WantReason(t, submitApprovedCall(r, alice, RunsCode), "approval-unknown")
	WantReason(t, submitApprovedCall(r, alice), "approval-unknown")

	once := ApprovalData("alice", 1, r.Now+Minute, true)
	for _, forOtherEffects := range []map[string]any{StandingApprovalData("alice", 1, "edits"), once} {
		r.SubmitExpect(pci.Success, boss.Sign("approval.grant", forOtherEffects, ""))
		WantReason(t, submitApprovedCall(r, alice, RunsCode), "approval-differs")
	}

	once["effects"] = EffectsData([]effect.Effect{RunsCode})
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", once, ""))
	ruling := submitApprovedCall(r, alice, RunsCode).Ruling
	if ruling == nil || ruling.Approval != outcome.ApprovalSigned || ruling.Approver != "boss" || ruling.Rule != "" {
		t.Errorf("the approved step has the ruling %+v, want the signature of boss and no rule", ruling)
	}
	WantReason(t, submitApprovedCall(r, alice, RunsCode), "approval-spent")

	const fact = "The tests need Docker."
	stored := memory.Store{Scope: "person", Text: AttachmentSum(fact)}
	remembered := MemoryData("person", fact, "approval", stored.Call())
	r.MustDeny(alice.Sign("memory.store", remembered, ""), "approval-unknown")
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", MemoryApprovalData("alice", stored, r.Now+Minute), ""))
	r.SubmitExpect(pci.Success, alice.Sign("memory.store", remembered, ""))
}

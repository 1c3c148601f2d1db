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
	minute = int64(60_000)
	oneDay = 24 * 60 * minute
)

func callID(n int) string { return strings.Repeat(fmt.Sprintf("%02x", n), 32) }

// approvalData is payload.data of an approval of a call that discards edits.
func approvalData(agent string, call int, until int64, once bool) map[string]any {
	return map[string]any{
		"region":   "a",
		"agent_id": agent,
		"call":     callID(call),
		"effects":  asMembers([]effect.Effect{discardsEdits}),
		"until":    until,
		"once":     once,
	}
}

// owned registers an agent of an owner, as an approver or not.
func (r *rig) owned(id, owner string, approver bool) *fsmtest.Sender {
	r.t.Helper()
	a := r.fed.Agent(id, r.now)
	r.want(pci.Success, r.fed.Operator("a", r.now).Sign("agent.register", map[string]any{
		"region": "a", "agent_id": id, "agent_type": "PAT",
		"public_key": fmt.Sprintf("%x", a.Key.Public()), "owner": owner, "approver": approver,
	}, "", func(d *pci.Draft) { d.Nonce = fsmtest.Key("owned-" + id).Seed() }))
	return a
}

// discard is a step into computing that needs an approval. With "" it names none.
func discard(a *fsmtest.Sender, session, head, approval string) *pci.Envelope {
	more := []any{}
	if approval != "" {
		more = append(more, "approval", approval)
	}
	return a.Sign("session.transition", computing(session, []effect.Effect{discardsEdits}, more...), head)
}

func TestWhoMayApprove(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice := r.owned("alice", "acme", false)
	boss := r.owned("boss", "acme", true)
	other := r.owned("other", "else", true)
	r.owned("gone", "acme", false)
	r.operator().do(pci.Success, "agent.revoke", map[string]any{"region": "a", "agent_id": "gone"})
	operator := r.fed.Operator("a", r.now)
	operator.Sign("session.open", open("x"), "") // the count of its nonces is ahead of those used above
	until := r.now + oneDay
	for name, c := range map[string]struct {
		by     *fsmtest.Sender
		data   map[string]any
		code   pci.Code
		reason string
	}{
		"an agent that is not an approver": {
			alice, approvalData("boss", 1, until, true), pci.RejectRoleViolation, "no-approver",
		},
		"itself": {
			boss, approvalData("boss", 1, until, true), pci.RejectRoleViolation, "approves-itself",
		},
		"another owner's agent": {
			other, approvalData("alice", 1, until, true), pci.RejectRoleViolation, "approves-another-owner",
		},
		"nobody's call": {
			boss, approvalData("nobody", 1, until, true), pci.RejectInvariantFailed, "agent-unknown",
		},
		"one that is revoked": {
			boss, approvalData("gone", 1, until, true), pci.RejectInvariantFailed, "agent-revoked",
		},
		"until now": {
			boss, approvalData("alice", 1, r.now, true), pci.RejectInvariantFailed, "approval-until-out-of-range",
		},
		"for too long": {
			boss, approvalData("alice", 1, r.now+approvals.MillisMax+1, true), pci.RejectInvariantFailed,
			"approval-until-out-of-range",
		},
		"without effects": {
			boss, without(approvalData("alice", 1, until, true), "effects"), pci.RejectSchema, "",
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
			boss, approvalData("alice", 2, r.now+approvals.MillisMax, true), pci.Success, "",
		},
		"an operator": {operator, approvalData("other", 2, until, true), pci.Success, ""},
	} {
		rec := r.submit(c.by.Sign("approval.grant", c.data, ""))[0]
		if rec.Code != c.code || c.reason != "" && rec.Reason != c.reason || c.reason != "" && strings.Contains(rec.Message(), "Detail:") {
			t.Errorf("%s: %v %s, want %v %s: %s", name, rec.Code, rec.Reason, c.code, c.reason, rec.Message())
		}
	}

	list, err := r.view().Approvals().List("alice")
	if err != nil || len(list) != 1 || list[0].Approver != "boss" || !slices.Equal(list[0].Effects, []effect.Effect{discardsEdits}) || list[0].Spent != 0 || !list[0].Once {
		t.Errorf("alice has the approvals %+v, %v", list, err)
	}
}

func TestApprovalIsUsed(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice := r.owned("alice", "acme", false)
	boss := r.owned("boss", "acme", true)
	bob := r.owned("bob", "acme", false)
	head := r.walk(alice, "s", "active").Head
	refused := func(env *pci.Envelope, reason string) {
		t.Helper()
		rec := r.want(pci.RejectFateViolation, env)
		wantReason(t, rec, reason)
		if rec.Ruling == nil || rec.Ruling.Approval != "" || !strings.Contains(rec.Message(), `"edits" requires approval`) {
			t.Errorf("%s: ruling %+v: %s", reason, rec.Ruling, rec.Message())
		}
	}
	refused(discard(alice, "s", head, ""), "approval-needed")
	refused(discard(alice, "s", head, callID(1)), "approval-unknown")
	granted := r.want(pci.Success, boss.Sign("approval.grant", approvalData("alice", 1, r.now+minute, true), ""))
	r.want(pci.Success, boss.Sign("approval.grant", approvalData("alice", 2, r.now+minute, false), ""))
	refused(discard(bob, "b", r.walk(bob, "b", "active").Head, callID(1)), "approval-unknown") // it is alice's
	branch := effect.Effect{Does: "delete", What: "edits", Where: "home"}
	refused(alice.Sign("session.transition", computing("s", []effect.Effect{branch}, "approval", callID(1)), head), "approval-differs")

	// A step that another gate refuses spends nothing.
	r.want(pci.RejectInvariantFailed, alice.Sign("session.transition", computing("s", []effect.Effect{discardsEdits}, "approval", callID(1), "previous", "done"), head))
	used := r.want(pci.Success, discard(alice, "s", head, callID(1)))
	if want := (outcome.RuleDecision{Rule: "edits", Verdict: effect.Ask, Effect: discardsEdits, Approval: outcome.ApprovalSigned, Approver: "boss", ApprovedBy: "acme", Grant: granted.Index}); used.Ruling == nil || *used.Ruling != want {
		t.Errorf("the step has the ruling %+v, want %+v", used.Ruling, want)
	}
	if list, err := r.view().Approvals().List("alice"); err != nil || len(list) != 2 || list[0].Spent != used.Index || list[1].Spent != 0 {
		t.Errorf("after entry %d the approvals are %+v, %v", used.Index, list, err)
	}
	next := r.walk(alice, "t", "active").Head
	refused(discard(alice, "t", next, callID(1)), "approval-spent")

	// A client that got no answer may sign the same approval again. That does not make it usable again; a new approval
	// does.
	r.want(pci.Success, boss.Sign("approval.grant", approvalData("alice", 1, r.now+minute, true), ""))
	refused(discard(alice, "t", next, callID(1)), "approval-spent")
	r.want(pci.Success, boss.Sign("approval.grant", approvalData("alice", 1, r.now+minute+1, true), ""))
	r.want(pci.Success, discard(alice, "t", next, callID(1)))

	// Until it expires, it may be used many times.
	for _, id := range []string{"u", "v"} {
		r.want(pci.Success, discard(alice, id, r.walk(alice, id, "active").Head, callID(2)))
	}
	head = r.walk(alice, "w", "active").Head
	r.now += minute
	alice.NowMillis = r.now
	refused(discard(alice, "w", head, callID(2)), "approval-expired")
}

func TestApprovalEnds(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice := r.owned("alice", "acme", false)
	boss := r.owned("boss", "acme", true)
	bob := r.owned("bob", "acme", false)
	other := r.owned("other", "else", true)
	end := func(call int) map[string]any {
		return map[string]any{"region": "a", "agent_id": "alice", "call": callID(call)}
	}
	sessions := 0
	use := func(code pci.Code, call int, reason string) {
		t.Helper()
		sessions++
		id := fmt.Sprint("s", sessions)
		step := discard(alice, id, r.walk(alice, id, "active").Head, callID(call))
		if rec := r.want(code, step); rec.Reason != reason {
			t.Errorf("step %d, with call %d, has the reason %q, want %q", sessions, call, rec.Reason, reason)
		}
	}
	for call := 1; call <= 3; call++ {
		r.want(pci.Success, boss.Sign("approval.grant", approvalData("alice", call, r.now+oneDay, call == 2), ""))
	}
	wantReason(t, r.want(pci.RejectRoleViolation, bob.Sign("approval.end", end(1), "")), "no-approver")
	wantReason(t, r.want(pci.RejectRoleViolation, other.Sign("approval.end", end(1), "")), "approves-another-owner")
	use(pci.Success, 1, "")

	for _, call := range []int{1, 1, 9} { // a repetition, and a call without an approval
		r.want(pci.Success, alice.Sign("approval.end", end(call), ""))
	}
	r.want(pci.Success, boss.Sign("approval.end", end(2), ""))
	r.want(pci.Success, boss.Sign("approval.grant", approvalData("alice", 1, r.now+oneDay, false), "")) // a late repetition of the grant
	use(pci.RejectFateViolation, 1, "approval-spent")
	use(pci.RejectFateViolation, 2, "approval-spent")
	use(pci.Success, 3, "")

	r.want(pci.Success, boss.Sign("approval.grant", approvalData("alice", 1, r.now+oneDay+1, false), ""))
	use(pci.Success, 1, "")
	r.operator().do(pci.Success, "agent.revoke", map[string]any{"region": "a", "agent_id": "boss"})
	use(pci.RejectFateViolation, 1, "approval-expired")
}

// The newest approvals are kept. A spent one is dropped before an unused one.
func TestApprovalsAreBounded(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice, boss := r.owned("alice", "acme", false), r.owned("boss", "acme", true)
	for i := range approvals.PerAccountMax {
		r.want(pci.Success, boss.Sign("approval.grant", approvalData("alice", i, r.now+oneDay, true), ""))
	}

	r.want(pci.Success, discard(alice, "s", r.walk(alice, "s", "active").Head, callID(3)))
	for i, gone := range []int{3, 0, 1} {
		r.want(pci.Success, boss.Sign("approval.grant", approvalData("alice", 100+i, r.now+oneDay, true), ""))
		list, err := r.view().Approvals().List("alice")
		if err != nil || len(list) != approvals.PerAccountMax || slices.ContainsFunc(list, func(p approvals.Approval) bool { return fmt.Sprintf("%x", p.Call) == callID(gone) }) {
			t.Fatalf("grant %d leaves %d approvals, call %d among them, or %v; want %d without it",
				i, len(list), gone, err, approvals.PerAccountMax)
		}
	}
}

// TestApprovalIsSpentOnce submits steps that use the same approvals, in any order, in any batches and as retries. The
// replica restarts now and then. Only one step may use a single-use approval, and re-executing the ledger must give the
// same state.
func TestApprovalIsSpentOnce(t *testing.T) {
	retried, spent := 0, 0
	rapid.Check(t, func(rt *rapid.T) {
		r := newRig(t, fsmtest.New(1, 3, fsmtest.Rules))
		alice, boss := r.owned("alice", "acme", false), r.owned("boss", "acme", true)
		calls := rapid.IntRange(1, 3).Draw(rt, "calls")
		var sent []*pci.Envelope
		for call := range calls {
			r.want(pci.Success, boss.Sign("approval.grant", approvalData("alice", call, r.now+oneDay, true), ""))
			for try := range 3 {
				id := fmt.Sprintf("s%d-%d", call, try)
				sent = append(sent, discard(alice, id, r.walk(alice, id, "active").Head, callID(call)))
			}
		}

		first := map[[32]byte]fsm.Receipt{}
		used := map[string]int{}
		for range rapid.IntRange(1, 8).Draw(rt, "batches") {
			if rapid.IntRange(0, 3).Draw(rt, "restart") == 0 {
				r.open()
			}

			batch := rapid.SliceOfN(rapid.SampledFrom(sent), 1, 6).Draw(rt, "batch")
			for i, rec := range r.submit(batch...) {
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

		if _, err := fsm.Rederive(r.t.Context(), r.st, store.NewMemory(), fsm.Config{Region: "a"}, quiet); err != nil {
			rt.Fatal(err)
		}
	})

	if retried < 20 || spent < 20 {
		t.Errorf("%d retries, %d approvals spent: the test did little", retried, spent)
	}
}

func standingApproval(agent string, call int, rule string) map[string]any {
	return map[string]any{"region": "a", "agent_id": agent, "call": callID(call), "rule": rule}
}

func TestStandingApprovalCoversOneRule(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice, boss := r.owned("alice", "acme", false), r.owned("boss", "acme", true)
	sessions := 0
	step := func(code pci.Code, reason string, effects ...effect.Effect) *outcome.RuleDecision {
		t.Helper()
		sessions++
		id := fmt.Sprint("s", sessions)
		rec := r.want(code, alice.Sign("session.transition", computing(id, effect.Normalize(effects), "approval", callID(1)), r.walk(alice, id, "active").Head))
		if rec.Reason != reason {
			t.Errorf("a step with the effects %v has the reason %q, want %q", effects, rec.Reason, reason)
		}
		return rec.Ruling
	}
	r.want(pci.RejectRoleViolation, alice.Sign("approval.grant", standingApproval("alice", 1, "edits"), ""))
	for _, rule := range []string{"home", "none"} {
		wantReason(t, r.want(pci.RejectInvariantFailed, boss.Sign("approval.grant", standingApproval("alice", 1, rule), "")), "approval-rule-unknown")
	}
	granted := boss.Sign("approval.grant", standingApproval("alice", 1, "edits"), "")
	r.want(pci.Success, granted)
	for _, e := range []effect.Effect{discardsEdits, {Does: "delete", What: "edits", Where: "home"}} {
		if got := step(pci.Success, "", e); got.Approval != outcome.ApprovalStanding || got.Approver != "boss" {
			t.Errorf("the step has the ruling %+v, want a standing approval by boss", got)
		}
	}
	production := effect.Effect{Does: "write", What: "data", Where: "remote", Labels: "production"}
	step(pci.RejectFateViolation, "approval-differs", production)
	step(pci.RejectFateViolation, "approval-differs", discardsEdits, production)
	step(pci.RejectFateViolation, "fate-rule-denies", effect.Effect{
		Does:  "delete",
		What:  "edits",
		Where: "home",
		Whole: true,
	})

	r.want(pci.Success, alice.Sign("approval.end", without(standingApproval("alice", 1, ""), "rule"), ""))
	r.submit(granted) // anybody can send the same proof again
	step(pci.RejectFateViolation, "approval-spent", discardsEdits)
	r.want(pci.Success, boss.Sign("approval.grant", standingApproval("alice", 1, "edits"), ""))
	r.now += approvals.MillisMax + oneDay
	alice.NowMillis = r.now
	step(pci.Success, "", discardsEdits)
}

func TestStandingApprovalsAreBounded(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Rules))
	r.owned("alice", "acme", false)
	boss := r.owned("boss", "acme", true)
	for i := range approvals.StandingMax {
		r.want(pci.Success, boss.Sign("approval.grant", standingApproval("alice", i, "edits"), ""))
	}

	wantReason(t, r.want(pci.RejectInvariantFailed, boss.Sign("approval.grant", standingApproval("alice", 99, "edits"), "")), "approval-limit-reached")
	for i := range approvals.PerAccountMax + 1 {
		r.want(pci.Success, boss.Sign("approval.grant", approvalData("alice", 100+i, r.now+minute, true), ""))
	}

	list, err := r.view().Approvals().List("alice")
	if err != nil || len(list) != approvals.StandingMax+approvals.PerAccountMax || list[0].Rule != "edits" || list[approvals.StandingMax-1].Rule != "edits" {
		t.Errorf("alice has %d approvals (%v), want all standing ones and %d others", len(list), err, approvals.PerAccountMax)
	}
}

// useApproval submits a step that names the approval callID(1), in a new session. The prediction must agree.
func (r *rig) useApproval(agent *fsmtest.Sender, effects ...effect.Effect) fsm.Receipt {
	r.t.Helper()
	id := fmt.Sprint("s", r.index)
	head := r.walk(agent, id, "active").Head
	step := agent.Sign("session.transition", computing(id, effects, "approval", callID(1)), head)

	return r.submit(step)[0]
}

func wantAccepted(t *testing.T, receipt fsm.Receipt) {
	t.Helper()
	if !receipt.Accepted() {
		t.Fatalf("the step was refused: %s", receipt.Message())
	}
}

func (r *rig) revokeAgent(id string) {
	r.t.Helper()
	r.want(pci.Success, r.byOperator("agent.revoke", map[string]any{"region": "a", "agent_id": id}))
}

// registerKey registers an agent with the key that it has now.
func (r *rig) registerKey(agent *fsmtest.Sender, owner string, approver bool) {
	r.t.Helper()
	r.want(pci.Success, r.byOperator("agent.register", map[string]any{
		"region": "a", "agent_id": agent.AgentID, "agent_type": "PAT", "owner": owner, "approver": approver,
		"public_key": fmt.Sprintf("%x", agent.Key.Public()),
	}))
}

func (r *rig) replaceKey(agent *fsmtest.Sender, approver bool) {
	r.t.Helper()
	r.revokeAgent(agent.AgentID)
	agent.Key = fsmtest.Key("a new key")
	r.registerKey(agent, "acme", approver)
}

func TestApprovalsEndWithTheirKeys(t *testing.T) {
	cases := map[string]struct {
		byOperator bool
		change     func(r *rig, agent, signer *fsmtest.Sender)
	}{
		"the approver is revoked": {change: func(r *rig, _, signer *fsmtest.Sender) { r.revokeAgent(signer.AgentID) }},
		"it gets a new key":       {change: func(r *rig, _, signer *fsmtest.Sender) { r.replaceKey(signer, true) }},
		"an agent gets its id":    {change: func(r *rig, _, signer *fsmtest.Sender) { r.replaceKey(signer, false) }},
		"the agent has a new key": {change: func(r *rig, agent, _ *fsmtest.Sender) { r.replaceKey(agent, false) }},
		"the operator is removed": {byOperator: true, change: func(r *rig, _, _ *fsmtest.Sender) {
			r.adopt(r.fed.Next(func(d *federation.Document) {
				d.Regions[0].Operators = []federation.Key{fsmtest.Key("successor").Public()}
			}))
		}},
	}
	grants := map[string]map[string]any{
		"standing":  standingApproval("alice", 1, "edits"),
		"for a day": approvalData("alice", 1, start+oneDay, false),
	}

	for name, c := range cases {
		for kind, data := range grants {
			t.Run(name+"/"+kind, func(t *testing.T) {
				r := newRig(t, fsmtest.New(1, 3, fsmtest.Rules))
				alice := r.owned("alice", "acme", false)
				signer := r.owned("boss", "acme", true)
				deputy := r.owned("deputy", "acme", true)
				if c.byOperator {
					r.want(pci.Success, r.byOperator("approval.grant", data))
				} else {
					r.want(pci.Success, signer.Sign("approval.grant", data, ""))
				}
				wantAccepted(t, r.useApproval(alice, discardsEdits))

				c.change(r, alice, signer)
				alice.Document = r.fed.Agent("alice", r.now).Document // a new session names the document in force
				if got := r.useApproval(alice, discardsEdits); !strings.HasPrefix(got.Reason, "approval-") {
					t.Errorf("a step with the old approval got %v %q, want a refusal", got.Code, got.Reason)
				}
				if list, err := r.view().Approvals().List("alice"); len(list) != 0 || err != nil {
					t.Errorf("the list has %+v (%v), want no approval", list, err)
				}

				r.want(pci.Success, deputy.Sign("approval.grant", data, ""))
				wantAccepted(t, r.useApproval(alice, discardsEdits))
			})
		}
	}
}

// An agent that registered itself is its own owner, until an operator names another one.
func TestApprovalsEndWithTheOwner(t *testing.T) {
	openRegistration := func(d *federation.Document) { d.Constitution.Limits.OpenRegistration = true }
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Rules, openRegistration))
	alice := r.fed.Agent("alice", r.now)
	r.walk(alice, "first", "active")
	r.want(pci.Success, r.owned("boss", "alice", true).Sign("approval.grant", standingApproval("alice", 1, "edits"), ""))
	wantAccepted(t, r.useApproval(alice, discardsEdits))

	r.registerKey(alice, "acme", false)
	wantReason(t, r.useApproval(alice, discardsEdits), "approval-unknown")
}

func TestAStolenKeyBlocksNoOtherApprover(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice := r.owned("alice", "acme", false)
	thief := r.owned("boss", "acme", true)
	deputy := r.owned("deputy", "acme", true)
	for call := range approvals.StandingMax {
		r.want(pci.Success, thief.Sign("approval.grant", standingApproval("alice", call, "edits"), ""))
	}

	// This grant equals one of the thief's, but must outlast it.
	r.want(pci.Success, deputy.Sign("approval.grant", standingApproval("alice", 1, "edits"), ""))
	r.revokeAgent("boss")
	wantAccepted(t, r.useApproval(alice, discardsEdits))

	r.want(pci.Success, deputy.Sign("approval.grant", standingApproval("alice", approvals.StandingMax, "edits"), ""))
}

// No rule of this region asks about running code, or about a person's memory.
func TestANamedApprovalIsAlwaysChecked(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice := r.owned("alice", "acme", false)
	boss := r.owned("boss", "acme", true)
	wantReason(t, r.useApproval(alice, runsCode), "approval-unknown")
	wantReason(t, r.useApproval(alice), "approval-unknown")

	once := approvalData("alice", 1, r.now+minute, true)
	for _, forOtherEffects := range []map[string]any{standingApproval("alice", 1, "edits"), once} {
		r.want(pci.Success, boss.Sign("approval.grant", forOtherEffects, ""))
		wantReason(t, r.useApproval(alice, runsCode), "approval-differs")
	}

	once["effects"] = asMembers([]effect.Effect{runsCode})
	r.want(pci.Success, boss.Sign("approval.grant", once, ""))
	ruling := r.useApproval(alice, runsCode).Ruling
	if ruling == nil || ruling.Approval != outcome.ApprovalSigned || ruling.Approver != "boss" || ruling.Rule != "" {
		t.Errorf("the approved step has the ruling %+v, want the signature of boss and no rule", ruling)
	}
	wantReason(t, r.useApproval(alice, runsCode), "approval-spent")

	const fact = "The tests need Docker."
	stored := memory.Store{Scope: "person", Text: textSum(fact)}
	remembered := note("person", fact, "approval", stored.Call())
	r.refuses(alice.Sign("memory.store", remembered, ""), "approval-unknown")
	r.want(pci.Success, boss.Sign("approval.grant", memoryGrant("alice", stored, r.now+minute), ""))
	r.want(pci.Success, alice.Sign("memory.store", remembered, ""))
}

package fsm_test

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// headOf returns the session head that a proof creates if it is accepted.
func headOf(e *pci.Envelope) string { return session.Hash(e.Digest()).String() }

// chain is a sequence of steps in session "s" that are signed in advance, without waiting for receipts.
type chain struct {
	sender *fsmtest.Sender
	head   string
	proofs []*pci.Envelope
}

// openChain returns a chain that has only its session.open.
func openChain(by *fsmtest.Sender) *chain {
	e := by.Sign("session.open", fsmrig.OpenData("s"), "")
	return &chain{sender: by, head: headOf(e), proofs: []*pci.Envelope{e}}
}

// addDeniedStep signs a transition on which the next one does not build.
func (c *chain) addDeniedStep(data map[string]any, change ...func(*pci.Draft)) *chain {
	c.proofs = append(c.proofs, c.sender.Sign("session.transition", data, c.head, change...))
	return c
}

// addStep signs a transition on which the next one builds.
func (c *chain) addStep(data map[string]any, change ...func(*pci.Draft)) *chain {
	c.addDeniedStep(data, change...)
	c.head = headOf(c.proofs[len(c.proofs)-1])
	return c
}

// addCalls signs n calls with their results.
func (c *chain) addCalls(n int, change ...func(*pci.Draft)) *chain {
	for range n {
		c.addStep(fsmtest.Transition("s", "computing"), change...).addStep(fsmtest.Transition("s", "validated"), change...)
	}
	return c
}

// tally counts the outcomes of a batch of proofs, and the entries that it added.
type tally struct{ accepted, denied, missedTip, rateLimited, entries int }

// submitExpectTally submits proofs in one command, and fails the test unless their outcomes add up to want.
func submitExpectTally(r *fsmrig.Rig, want tally, envs ...*pci.Envelope) []fsm.Receipt {
	r.T.Helper()
	before := r.Size()
	receipts := r.Submit(envs...)
	got := tally{entries: int(r.Size() - before)}
	for _, rec := range receipts {
		switch {
		case rec.Accepted():
			got.accepted++
		case rec.MissedTip():
			got.missedTip++
		case rec.Code == pci.RejectRateLimited:
			got.rateLimited++
		default:
			got.denied++
		}
	}

	if got != want {
		r.T.Fatalf("%d proofs gave %+v, want %+v", len(envs), got, want)
	}
	return receipts
}

func TestChain_RetrySpendsApprovalOnce(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice, boss := r.RegisterOwnedAgent("alice", "acme", false), r.RegisterOwnedAgent("boss", "acme", true)
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", fsmrig.ApprovalData("alice", 1, r.Now+fsmrig.Minute, true), ""))
	approved := func() map[string]any {
		return fsmrig.CallData("s", []effect.Effect{fsmrig.DiscardsEdits}, "approval", fsmrig.CallID(1))
	}
	c := openChain(alice).addCalls(1).addStep(approved()).addStep(fsmtest.Transition("s", "validated"))
	submitExpectTally(r, tally{missedTip: 2}, c.proofs[3:]...) // this must not spend it
	first := submitExpectTally(r, tally{accepted: 5, entries: 5}, c.proofs...)
	for i, rec := range submitExpectTally(r, tally{accepted: 5}, c.proofs...) {
		if !rec.Repeated || rec.Index != first[i].Index {
			t.Errorf("step %d again: %+v, want the receipt of entry %d", i, rec, first[i].Index)
		}
	}

	c.addStep(approved()).addStep(fsmtest.Transition("s", "validated"))
	fsmrig.WantReason(t, submitExpectTally(r, tally{accepted: 5, denied: 1, missedTip: 1, entries: 1}, c.proofs...)[5], "approval-spent")
}

func TestChain_WithDenialFitsOneBatch(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.Rules))
	c := openChain(r.RegisterAgent("alice")).addCalls(2).addDeniedStep(fsmrig.CallData("s", []effect.Effect{fsmrig.DeletesHome})).addCalls(2)
	fsmrig.WantReason(t, submitExpectTally(r, tally{accepted: 9, denied: 1, entries: 10}, c.proofs...)[5], "fate-rule-denies")
	steps, err := r.View().History("s", 0, 100)
	if err != nil || len(steps) != 9 || steps[8].Hash.String() != c.head || steps[5].Node.Parents[0] != steps[4].Hash {
		t.Fatalf("the history is %v, %v; want 9 nodes in a line, without the denial", steps, err)
	}
	if via := steps[5].Node.Via; !slices.Equal(via, []session.State{session.Committed, session.Active}) {
		t.Errorf("the third call passed through %v, want committed and active", via)
	}
	r.MustPassFsck()
}

func TestChain_BranchesMergesAndRollsBack(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	c := openChain(a).addCalls(1)
	branch := a.Sign("session.branch", map[string]any{"session": "s", "name": "b"}, c.head)
	merge := a.Sign("session.merge", map[string]any{"session": "s", "heads": []any{c.head, headOf(branch)}}, c.head)
	back := a.Sign("session.rollback", map[string]any{"session": "s", "ancestor": headOf(branch), "reason": "again"}, headOf(merge))
	first := a.Sign("session.rollback", map[string]any{"session": "s", "ancestor": headOf(c.proofs[0]), "reason": "again"}, headOf(back))
	receipts := submitExpectTally(r, tally{accepted: 7, entries: 7}, append(c.proofs, branch, merge, back, first)...)
	if receipts[5].State != "validated" || receipts[6].State != "init" {
		t.Errorf("rolled back to %s and %s, want validated and init", receipts[5].State, receipts[6].State)
	}
	r.MustPassFsck()
}

// Only the first bad step of a chain is evaluated. The others would use up the agent's denial limit.
func TestChain_StepsAfterDenialLeaveNoTrace(t *testing.T) {
	for name, fault := range map[string]func(*pci.Draft){
		"old policy": func(d *pci.Draft) { d.PolicyHash = "old" },
		"low score":  func(d *pci.Draft) { d.IhsanScore = 0.5 },
	} {
		t.Run(name, func(t *testing.T) {
			var after []fsm.Receipt
			for _, calls := range []int{1, 250} {
				r := fsmrig.New(t, fsmtest.New(1, 3, func(d *federation.Document) {
					d.Constitution.Limits.StateMismatchesPerMinute = 1
				}))
				a := r.RegisterAgent("alice")
				c := openChain(a).addCalls(calls, fault)
				submitExpectTally(r, tally{accepted: 1, denied: 1, missedTip: 2*calls - 1, entries: 2}, c.proofs...)
				submitExpectTally(r, tally{denied: 1, entries: 1}, a.Sign("session.open", fsmrig.OpenData("s"), "")) // the one mismatch of this minute
				after = append(after, r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition("s", "active"), headOf(c.proofs[0]))))
			}

			if short, long := after[0].Agent, after[1].Agent; *short != *long {
				t.Errorf("after a long broken chain the agent stands at %+v, and after a short one at %+v", long, short)
			}
		})
	}
}

// A step that missed its tip has not used its nonce, so the same bytes pass later.
func TestChain_WithGapHealsOnRetry(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	c := openChain(r.RegisterAgent("alice")).addCalls(3)
	submitExpectTally(r, tally{missedTip: 6}, c.proofs[1:]...)
	submitExpectTally(r, tally{accepted: 2, entries: 2}, c.proofs[:2]...)
	if rec := submitExpectTally(r, tally{missedTip: 3}, c.proofs[4:]...)[0]; rec.Session != "s" || rec.Reason != session.ReasonNotATip {
		t.Errorf("the step after the hole gets %+v", rec)
	}
	submitExpectTally(r, tally{accepted: 7, entries: 5}, c.proofs...)
}

func TestChain_ResumesAfterQuotaReset(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, func(d *federation.Document) { d.Constitution.Limits.ProofsPerMinute = 10 }))
	c := openChain(r.RegisterAgent("alice")).addCalls(7)
	submitExpectTally(r, tally{accepted: 10, rateLimited: 1, missedTip: 4, entries: 10}, c.proofs...)
	r.Now += fsmrig.Minute
	submitExpectTally(r, tally{accepted: 15, entries: 5}, c.proofs...)
}

func TestChain_IsBoundToOneFederation(t *testing.T) {
	own, other := fsmtest.New(1, 3, fsmtest.OpenRegistration), fsmtest.NewSeeded("other", 1, 3, fsmtest.OpenRegistration)
	if own.Document.Constitution.PolicyHash() != other.Document.Constitution.PolicyHash() {
		t.Fatal("the constitutions differ, so the test shows nothing")
	}
	a := own.Agent("alice", fsmrig.Start)
	c := openChain(a).addCalls(3)
	submitExpectTally(fsmrig.New(t, own), tally{accepted: 7, entries: 7}, c.proofs...)

	there := fsmrig.New(t, other)
	fsmrig.WantReason(t, submitExpectTally(there, tally{denied: 1, missedTip: 6, entries: 1}, c.proofs...)[0], session.ReasonOtherDocument)
	a.Follow(other.Document) // the agent also has a session of that name there
	there.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s"), ""))
	submitExpectTally(there, tally{missedTip: 6}, c.proofs[1:]...)
}

// A session outlives the document that it names. Only session.open must be signed again.
func TestChain_SurvivesAdoption(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	c := openChain(a).addCalls(2)
	submitExpectTally(r, tally{accepted: 3, entries: 3}, c.proofs[:3]...)
	next := r.Fed.Next(func(*federation.Document) {})
	if rec := r.Adopt(next); !rec.Accepted() {
		t.Fatalf("adopting the next document got %q, want it accepted", rec.Message())
	}

	submitExpectTally(r, tally{accepted: 5, entries: 2}, c.proofs...)
	rec := r.SubmitExpect(pci.RejectPolicyMismatch, a.Sign("session.open", fsmrig.OpenData("t"), ""))
	fsmrig.WantReason(t, rec, session.ReasonOtherDocument)
	if rec.PolicyHash != "" {
		t.Errorf("the receipt blames the constitution: %s", rec.Message())
	}

	a.Follow(next.Document)
	r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("t"), ""))
}

package fsm_test

import (
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

func headOf(e *pci.Envelope) string { return session.Hash(e.Digest()).String() }

// chain signs the steps of session s ahead, without a receipt.
type chain struct {
	by   *fsmtest.Sender
	head string
	envs []*pci.Envelope
}

func openChain(by *fsmtest.Sender) *chain {
	e := by.Sign("session.open", open("s"), "")
	return &chain{by: by, head: headOf(e), envs: []*pci.Envelope{e}}
}

// denied signs a transition on which the next one does not build.
func (c *chain) denied(data map[string]any, change ...func(*pci.Draft)) *chain {
	c.envs = append(c.envs, c.by.Sign("session.transition", data, c.head, change...))
	return c
}

func (c *chain) step(data map[string]any, change ...func(*pci.Draft)) *chain {
	c.denied(data, change...)
	c.head = headOf(c.envs[len(c.envs)-1])
	return c
}

// calls signs n calls with their results.
func (c *chain) calls(n int, change ...func(*pci.Draft)) *chain {
	for range n {
		c.step(to("s", "computing"), change...).step(to("s", "validated"), change...)
	}
	return c
}

// tally counts what became of proofs.
type tally struct{ accepted, refused, missed, limited, entries int }

// wantTally submits proofs in one batch.
func (r *rig) wantTally(want tally, envs ...*pci.Envelope) []fsm.Receipt {
	r.t.Helper()
	before := r.size()
	receipts := r.submit(envs...)
	got := tally{entries: int(r.size() - before)}
	for _, rec := range receipts {
		switch {
		case rec.Accepted():
			got.accepted++
		case rec.MissedTip():
			got.missed++
		case rec.Code == pci.RejectRateLimited:
			got.limited++
		default:
			got.refused++
		}
	}

	if got != want {
		r.t.Fatalf("%d proofs gave %+v, want %+v", len(envs), got, want)
	}
	return receipts
}

func TestChainWithADenialIsOneBatch(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Rules))
	c := openChain(r.registered("alice")).calls(2).denied(computing("s", []effect.Effect{deletesHome})).calls(2)
	wantReason(t, r.wantTally(tally{accepted: 9, refused: 1, entries: 10}, c.envs...)[5], "fate-rule-denies")
	steps, err := r.view().History("s", 0, 100)
	if err != nil || len(steps) != 9 || steps[8].Hash.String() != c.head || steps[5].Node.Parents[0] != steps[4].Hash {
		t.Fatalf("the history is %v, %v; want 9 nodes in a line, without the denial", steps, err)
	}
	if via := steps[5].Node.Via; !slices.Equal(via, []session.State{session.Committed, session.Active}) {
		t.Errorf("the third call passed through %v, want committed and active", via)
	}
	r.checked()
}

// TestPagesOfALongHistory: a page has the right nodes wherever it begins and ends. Only every 64th node can be looked
// up.
func TestPagesOfALongHistory(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	c := openChain(r.registered("alice")).calls(70)
	for _, env := range c.envs {
		r.want(pci.Success, env)
	}

	for _, from := range []int{0, 54, 55, 63, 64, 118, 128, 135, 141} {
		steps, err := r.view().History("s", int64(from), 10)
		want := c.envs[from:min(from+10, len(c.envs))]
		if err != nil || !slices.EqualFunc(steps, want, func(s fsm.Step, e *pci.Envelope) bool { return s.Hash.String() == headOf(e) }) {
			t.Errorf("the page from node %d is %v, %v", from, steps, err)
		}
	}

	r.checked()
}

func TestChainBranchesMergesAndRollsBack(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	a := r.registered("alice")
	c := openChain(a).calls(1)
	branch := a.Sign("session.branch", map[string]any{"session": "s", "name": "b"}, c.head)
	merge := a.Sign("session.merge", map[string]any{"session": "s", "heads": []any{c.head, headOf(branch)}}, c.head)
	back := a.Sign("session.rollback", map[string]any{"session": "s", "ancestor": headOf(branch), "reason": "again"}, headOf(merge))
	first := a.Sign("session.rollback", map[string]any{"session": "s", "ancestor": headOf(c.envs[0]), "reason": "again"}, headOf(back))
	receipts := r.wantTally(tally{accepted: 7, entries: 7}, append(c.envs, branch, merge, back, first)...)
	if receipts[5].State != "validated" || receipts[6].State != "init" {
		t.Errorf("rolled back to %s and %s, want validated and init", receipts[5].State, receipts[6].State)
	}
	r.checked()
}

// Only the first bad step of a chain is judged. The others would use up the agent's refusals.
func TestBrokenChainLeavesNoTrace(t *testing.T) {
	for name, fault := range map[string]func(*pci.Draft){
		"old policy": func(d *pci.Draft) { d.PolicyHash = "old" },
		"low score":  func(d *pci.Draft) { d.IhsanScore = 0.5 },
	} {
		t.Run(name, func(t *testing.T) {
			var after []fsm.Receipt
			for _, calls := range []int{1, 250} {
				r := newRig(t, fsmtest.New(1, 3, func(d *federation.Document) {
					d.Constitution.Limits.StateMismatchesPerMinute = 1
				}))
				a := r.registered("alice")
				c := openChain(a).calls(calls, fault)
				r.wantTally(tally{accepted: 1, refused: 1, missed: 2*calls - 1, entries: 2}, c.envs...)
				r.wantTally(tally{refused: 1, entries: 1}, a.Sign("session.open", open("s"), "")) // the one mismatch of this minute
				after = append(after, r.want(pci.Success, a.Sign("session.transition", to("s", "active"), headOf(c.envs[0]))))
			}

			if short, long := after[0].Agent, after[1].Agent; *short != *long {
				t.Errorf("after a long broken chain the agent stands at %+v, and after a short one at %+v", long, short)
			}
		})
	}
}

// A step that missed its tip has not used its nonce, so the same bytes pass later.
func TestChainWithAHoleHealsOnRetry(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	c := openChain(r.registered("alice")).calls(3)
	r.wantTally(tally{missed: 6}, c.envs[1:]...)
	r.wantTally(tally{accepted: 2, entries: 2}, c.envs[:2]...)
	if rec := r.wantTally(tally{missed: 3}, c.envs[4:]...)[0]; rec.Session != "s" || rec.Reason != session.ReasonNotATip {
		t.Errorf("the step after the hole gets %+v", rec)
	}
	r.wantTally(tally{accepted: 7, entries: 5}, c.envs...)
}

func TestChainGoesOnAfterTheQuota(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, func(d *federation.Document) { d.Constitution.Limits.ProofsPerMinute = 10 }))
	c := openChain(r.registered("alice")).calls(7)
	r.wantTally(tally{accepted: 10, limited: 1, missed: 4, entries: 10}, c.envs...)
	r.now += minute
	r.wantTally(tally{accepted: 15, entries: 5}, c.envs...)
}

func TestChainBelongsToOneFederation(t *testing.T) {
	home, other := fsmtest.New(1, 3, fsmtest.OpenRegistration), fsmtest.NewSeeded("other", 1, 3, fsmtest.OpenRegistration)
	if home.Document.Constitution.PolicyHash() != other.Document.Constitution.PolicyHash() {
		t.Fatal("the constitutions differ, so the test shows nothing")
	}
	a := home.Agent("alice", start)
	c := openChain(a).calls(3)
	newRig(t, home).wantTally(tally{accepted: 7, entries: 7}, c.envs...)

	there := newRig(t, other)
	wantReason(t, there.wantTally(tally{refused: 1, missed: 6, entries: 1}, c.envs...)[0], session.ReasonOtherDocument)
	a.Follow(other.Document) // the agent also has a session of that name there
	there.want(pci.Success, a.Sign("session.open", open("s"), ""))
	there.wantTally(tally{missed: 6}, c.envs[1:]...)
}

// A session outlives the document that it names. Only session.open must be signed again.
func TestChainAcrossANewDocument(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	a := r.registered("alice")
	c := openChain(a).calls(2)
	r.wantTally(tally{accepted: 3, entries: 3}, c.envs[:3]...)
	next := r.fed.Next(func(*federation.Document) {})
	if rec := r.adopt(next); !rec.Accepted() {
		t.Fatalf("adopting the next document got %q, want it accepted", rec.Message())
	}

	r.wantTally(tally{accepted: 5, entries: 2}, c.envs...)
	rec := r.want(pci.RejectPolicyMismatch, a.Sign("session.open", open("t"), ""))
	wantReason(t, rec, session.ReasonOtherDocument)
	if rec.PolicyHash != "" {
		t.Errorf("the receipt blames the constitution: %s", rec.Message())
	}

	a.Follow(next.Document)
	r.want(pci.Success, a.Sign("session.open", open("t"), ""))
}

func TestRepeatedChainSpendsAnApprovalOnce(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice, boss := r.owned("alice", "acme", false), r.owned("boss", "acme", true)
	r.want(pci.Success, boss.Sign("approval.grant", approvalData("alice", 1, r.now+minute, true), ""))
	approved := func() map[string]any { return computing("s", []effect.Effect{discardsEdits}, "approval", callID(1)) }
	c := openChain(alice).calls(1).step(approved()).step(to("s", "validated"))
	r.wantTally(tally{missed: 2}, c.envs[3:]...) // this must not spend it
	first := r.wantTally(tally{accepted: 5, entries: 5}, c.envs...)
	for i, rec := range r.wantTally(tally{accepted: 5}, c.envs...) {
		if !rec.Repeated || rec.Index != first[i].Index {
			t.Errorf("step %d again: %+v, want the receipt of entry %d", i, rec, first[i].Index)
		}
	}

	c.step(approved()).step(to("s", "validated"))
	wantReason(t, r.wantTally(tally{accepted: 5, refused: 1, missed: 1, entries: 1}, c.envs...)[5], "approval-spent")
}

// An agent can try proofs until two of its heads begin with the same 8 bytes. That takes too long for a test, so this
// one changes a row.
func TestRollbackIsNotFooledBySimilarHeads(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	a := r.registered("alice")
	root := r.want(pci.Success, a.Sign("session.open", open("s"), ""))
	branch := func() fsm.Receipt {
		return r.want(pci.Success, a.Sign("session.branch", map[string]any{"session": "s", "name": "b"}, root.Head))
	}
	left := branch()
	right := branch()
	aside := branch()
	twin := r.want(pci.Success, a.Sign("session.transition", to("s", "active"), aside.Head))
	tip := r.want(pci.Success, a.Sign("session.merge", map[string]any{"session": "s", "heads": []any{left.Head, right.Head}}, left.Head))
	key := binary.BigEndian.AppendUint64([]byte("R"), uint64(twin.Index))
	sound, err := r.st.Get(key)
	if err != nil {
		t.Fatal(err)
	}
	back := func(ancestor fsm.Receipt) *pci.Envelope {
		return a.Sign("session.rollback", map[string]any{"session": "s", "ancestor": ancestor.Head, "reason": "r"}, tip.Head)
	}
	for _, like := range []fsm.Receipt{left, right} {
		if err := r.st.Commit([]store.Write{{Key: key, Value: slices.Concat(sound[:8], like.Digest[:8], sound[16:])}}); err != nil {
			t.Fatal(err)
		}
		r.open()
		wantReason(t, r.want(pci.RejectInvariantFailed, back(aside)), session.ReasonNoAncestor)
	}
	r.want(pci.Success, back(right))

	// The check of a store finds a row that names another parent.
	other := slices.Concat(sound[:48], binary.BigEndian.AppendUint64(nil, uint64(left.Index)), sound[56:])
	if err := r.st.Commit([]store.Write{{Key: key, Value: other}}); err != nil {
		t.Fatal(err)
	}
	if err := fsm.Check(t.Context(), r.st, fsm.Config{Region: "a"}, quiet); !errors.Is(err, fsm.ErrDiverged) || !strings.Contains(err.Error(), "parent") {
		t.Errorf("a row with another parent gives %v", err)
	}
}

// loop signs one call more than a new session of the tier nano allows.
func loop(agent *fsmtest.Sender, id string) []*pci.Envelope {
	calls := []*pci.Envelope{agent.Sign("session.transition", to(id, "computing", "tier", "nano", "region", "a"), agent.Document)}
	for i := range budget.Nano.Calls() {
		calls = append(calls, agent.Sign("session.transition", to(id, "computing", "previous", "done"), headOf(calls[i])))
	}
	return calls
}

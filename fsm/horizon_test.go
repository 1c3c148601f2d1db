package fsm_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/storetest"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
)

const leapOfAYear = 365 * oneDay

// workDays lets days pass, with one proof in each. The clocks of the agents follow.
func (r *rig) workDays(days int, agents ...*fsmtest.Sender) {
	r.t.Helper()
	for range days {
		r.setClocks(r.now+oneDay, agents...)
		r.registered(fmt.Sprint("daily-", r.index))
	}
}

// pruneThePast deletes all entries that the ledger has now. It needs the shortest history.
func (r *rig) pruneThePast(agents ...*fsmtest.Sender) {
	r.t.Helper()
	for r.size()%256 != 0 {
		r.registered(fmt.Sprint("filler-", r.index))
	}

	size := r.size()
	r.workDays(3, agents...)
	r.pruneTo(size)
}

// pruneTo moves the machine to a store that can be cut, and prunes it.
func (r *rig) pruneTo(size int64) {
	r.t.Helper()
	records := storetest.Records(r.t, r.st, nil, nil)
	r.st = store.NewMemory(fsm.Series()...)
	if err := r.st.Commit(records); err != nil {
		r.t.Fatal(err)
	}

	r.open()
	r.sealed()
	err := r.m.Prune(r.t.Context(), size)
	if first, _ := r.view().Ledger().First(); err != nil || first != size {
		r.t.Fatalf("the pruned ledger begins at %d (%v), want %d", first, err, size)
	}
}

func (r *rig) adoptHistoryDays(days int64) {
	r.t.Helper()
	r.adopt(r.fed.Next(func(d *federation.Document) { d.Constitution.Limits.HistoryDays = days }))
}

func (r *rig) paysBob() *pci.Envelope {
	return r.byOperator(action.MarketPay, inMarket("to", "bob", "amount_micro", credit))
}

// replayAtItsTime submits a proof again, with the leader's clock set to its timestamp.
func (r *rig) replayAtItsTime(want pci.Code, proof *pci.Envelope) {
	r.t.Helper()
	defer r.setClocks(r.now)
	r.now = proof.TimestampMicros() / 1000
	r.want(want, proof)
}

func TestHorizonEndsSessionsRollbacksAndRetries(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.ShortHistory))
	alice := r.registered("alice")
	opening := alice.Sign(action.SessionOpen, open("idle"), "")
	idle := r.want(pci.Success, opening)
	root := r.want(pci.Success, alice.Sign(action.SessionOpen, open("long"), ""))

	r.workDays(2, alice)
	long := r.want(pci.Success, alice.Sign(action.SessionTransition, to("long", "active"), root.Head))
	if !r.want(pci.Success, opening).Repeated {
		t.Error("a retry within the history did not get its first receipt")
	}

	r.workDays(1, alice)
	r.want(pci.RejectTimestampStale, opening)
	r.refuses(alice.Sign(action.SessionTransition, to("idle", "active"), idle.Head), session.ReasonSessionUnknown)
	rollback := map[string]any{"session": "long", "ancestor": root.Head, "reason": "undo"}
	r.refuses(alice.Sign(action.SessionRollback, rollback, long.Head), session.ReasonNoAncestor)
	if listed, err := r.view().Sessions("", 9); err != nil || len(listed) != 1 {
		t.Errorf("%d sessions are listed (%v), want only the one that has not expired", len(listed), err)
	}

	r.want(pci.Success, r.byOperator(action.AttachmentErase, inMarket("session", "idle")))
	r.want(pci.Success, alice.Sign(action.SessionOpen, open("idle"), ""))
	r.checked()
}

// An epoch's entry is appended after the proof has read its session. Had it moved the horizon, re-execution would find
// that session expired.
func TestHorizonMovesOnlyAfterAProof(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.ShortHistory, fsmtest.Market))
	alice := r.registered("alice")
	opened := r.want(pci.Success, alice.Sign(action.SessionOpen, open("s"), ""))
	r.workDays(2)

	r.setClocks(r.now+oneDay, alice)
	size := r.size()
	step := r.want(pci.Success, alice.Sign(action.SessionTransition, to("s", "active"), opened.Head))
	if horizon := r.view().Horizon(); step.Index != size+1 || horizon <= opened.Index {
		t.Fatalf("the step is entry %d and the horizon %d, want an epoch at %d and a horizon after %d",
			step.Index, horizon, size, opened.Index)
	}
	r.checked()
}

func TestHorizonStopsAReplayWithTheClockSetBack(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.ShortHistory, fsmtest.Market))
	payment := r.paysBob()
	r.want(pci.Success, payment)

	// The payment expires under another constitution, and its own one returns later.
	r.adoptHistoryDays(3)
	r.workDays(4)
	r.adoptHistoryDays(2)
	r.open()
	r.replayAtItsTime(pci.RejectTimestampStale, payment)
}

func TestHorizonCountsALeapAsOneDay(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.ShortHistory))
	r.workDays(3)
	right := r.now
	r.now += leapOfAYear
	leap := r.size()
	r.workDays(1)
	if got := r.view().Horizon(); got != 2 {
		t.Fatalf("after a leap of a year the horizon is %d, want 2: one day with one entry has expired", got)
	}

	r.now = right
	r.workDays(12)
	if got := r.view().HorizonStatus(); got.Entry != leap || got.WaitsUntilMillis < right+leapOfAYear {
		t.Fatalf("with correct clocks the horizon is %+v, want it to wait at entry %d", got, leap)
	}

	r.adoptHistoryDays(3)
	r.workDays(2)
	moved := r.view().HorizonStatus()
	if moved.Days != 3 || moved.WaitsUntilMillis != 0 {
		t.Fatalf("under a new constitution the horizon is %+v, want it 3 days back", moved)
	}

	r.adoptHistoryDays(30)
	r.workDays(2)
	if got := r.view().Horizon(); got != moved.Entry {
		t.Errorf("with more history_days the horizon is %d, want it to stay at %d", got, moved.Entry)
	}
}

func TestHorizonAfterClocksWereAheadForAWholeWindow(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.ShortHistory, fsmtest.Market))
	early := r.paysBob()
	r.want(pci.Success, early)

	r.now += leapOfAYear
	ahead := r.paysBob()
	r.want(pci.Success, ahead)
	r.workDays(4)

	r.now -= leapOfAYear
	refusal := r.want(pci.RejectTimestampStale, r.paysBob())
	if !strings.Contains(refusal.Message(), fsm.FloorAdvice) {
		t.Errorf("a correct proof is refused with %q, want the way out", refusal.Message())
	}

	// A new document with the same constitution is no way out: the old proofs would pass under it.
	r.adoptHistoryDays(2)
	r.want(pci.RejectTimestampStale, r.paysBob())

	r.adoptHistoryDays(3)
	r.want(pci.Success, r.paysBob())
	r.replayAtItsTime(pci.RejectPolicyMismatch, early)
	r.workDays(12)

	// The real time reaches the wrong one.
	r.now = start + leapOfAYear
	r.want(pci.RejectPolicyMismatch, ahead)
	r.want(pci.Success, r.paysBob())
	r.checked()
}

func TestHorizonLetsSeveralRegionsApproveTheWayOut(t *testing.T) {
	r := newRig(t, fsmtest.New(4, 1, fsmtest.ShortHistory, fsmtest.Market))
	r.now += leapOfAYear
	r.workDays(5)
	r.now -= leapOfAYear
	r.want(pci.RejectTimestampStale, r.paysBob())

	next := r.fed.Next(func(d *federation.Document) { d.Constitution.Limits.HistoryDays = 3 })
	wantAccepted(t, r.offer(r.byOperator(action.FederationApprove, next.Adopts()), next.Document.Canonical()))
	if !r.decided(next) {
		t.Fatal("the region did not adopt what the regions have decided")
	}
	r.fed = next
	r.want(pci.Success, r.paysBob())
}

func TestHorizonOfHashes(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.ShortHistory))
	r.workDays(40)
	if v := r.view(); v.Horizon() != 40-2 || v.HashHorizon() != 40-24 {
		t.Errorf("with one entry a day the horizons are %d and %d, want 38 and 16", v.Horizon(), v.HashHorizon())
	}
}

func TestHorizonLeavesCurrentRecordsReadable(t *testing.T) {
	s := newShop(t, byAnybody+"- {name: slow, ask: {tool: mail}, within: 7d}")
	s.adoptHistoryDays(2)
	alice := s.registered("alice")
	s.remember(alice, "person", "likes tea")
	memoryEntry := s.size() - 1
	s.accepted(alice.Sign(action.PatternElevate, elevated(), ""))
	s.accepted(s.operates(action.ApprovalGrant, standingApproval("alice", 1, "payment")))
	s.accepted(s.approves("boss", s.waits(1), "until", s.now+20*oneDay))
	s.refuses(s.calls("one", "mail", "request", requestOf(2)), outcome.ReasonApprovalNeeded)
	s.wantState(2, outcome.RequestPending)

	s.pruneThePast()
	s.wantState(1, outcome.RequestApproved)
	s.wantState(2, "")

	v := s.view()
	if list, err := v.Approvals().List("alice"); err != nil || len(list) != 1 || list[0].Rule != "payment" {
		t.Errorf("the approvals are %+v (%v), want the standing one", list, err)
	}
	if list, err := v.Patterns().List(nil); err != nil || len(list) != 0 {
		t.Errorf("the patterns are %+v (%v), want none", list, err)
	}
	if _, err := v.Entry(memoryEntry + 1); !errors.Is(err, merkle.ErrPruned) {
		t.Errorf("the entry of the pattern gives %v, want it pruned", err)
	}

	var kept []int64
	err := v.KeptEntries(func(e *entry.Entry) error {
		kept = append(kept, e.Index)
		_, err := v.Entry(e.Index)
		return err
	})
	if err != nil || len(kept) != 3 || kept[2] != memoryEntry {
		t.Errorf("the kept entries are %v (%v), want genesis, the adoption and %d", kept, err, memoryEntry)
	}
}

func TestHorizonShortensTheHistoryOfASession(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.ShortHistory))
	alice := r.registered("alice")
	last := r.want(pci.Success, alice.Sign(action.SessionOpen, open("s"), ""))
	opened := last.Index
	states := []string{"active", "computing", "validated", "committed"}
	for n := range 400 {
		if n >= 397 {
			r.setClocks(r.now+oneDay, alice)
		}
		last = r.want(pci.Success, alice.Sign(action.SessionTransition, to("s", states[n%4]), last.Head))
	}

	r.pruneTo(256)
	steps, err := r.view().History("s", 0, 5)
	if err != nil || len(steps) != 5 || steps[0].Index != 256 || steps[0].Number != 256-opened {
		t.Errorf("the history is %+v (%v), want 5 steps from entry 256 on", steps, err)
	}
}

func TestHorizonSweepsWhatTrafficLeaves(t *testing.T) {
	s := newShop(t, byAnybody+refundsLimit)
	s.adoptHistoryDays(2)
	s.accepted(s.approves("boss", s.waits(1)))
	s.accepted(s.refunds("one", 1, "approval", fmt.Sprintf("%x", refundCall(1)), "spent", map[string]any{"tokens": 5},
		"serial", map[string]any{"machine": "pod", "series": "a", "number": 3}))
	for amount := range int64(3 * fsm.SweptMax) {
		s.waits(amount)
	}

	workstation := &numberer{rig: s.rig, agent: s.registered("alice"), sessions: 1000}
	workstation.send(pci.Success, "workstation", "a", 1)
	stays := map[string]int{
		"Sconduct/": 2, // of alice and the approver
		"Scounted/": 0, "Sgap/": 0, "Slimit/": 0, "Snumbering/": 1, "Srequest/": 0, "Sspending/agent/": 0,
	}
	s.workDays(2)
	for name, later := range stays {
		if got := len(s.records(name)); got <= later {
			t.Fatalf("within the history there are %d records %s, want more than %d", got, name, later)
		}
	}

	s.workDays(1)
	if got := len(s.records("Srequest/")); got < 2*fsm.SweptMax {
		t.Errorf("one proof has left %d requests, want it to delete at most %d", got, fsm.SweptMax)
	}

	s.open()
	s.workDays(3)
	for name, want := range stays {
		if got := len(s.records(name)); got != want {
			t.Errorf("after the sweep there are %d records %s, want %d", got, name, want)
		}
	}

	s.now += leapOfAYear
	s.workDays(3)
	if got := len(s.records("Snumbering/")); got != 0 {
		t.Errorf("a year later there are %d numberings, want none", got)
	}
	s.checked()
}

func TestMemoriesAreLimitedForEachOwner(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, func(d *federation.Document) { d.Constitution.Limits.MemoriesPerOwner = 2 }))
	alice, colleague := r.registered("alice"), r.registered("bob")
	r.remember(alice, "person", "one")
	r.want(pci.Success, forget(colleague, r.remember(colleague, "person", "two")))

	r.refuses(alice.Sign(action.MemoryStore, note("person", "three"), ""), "memory-limit-reached")
	r.remember(r.owned("carol", "other", false), "person", "three")
}

package fsm_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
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

// advanceDays advances the leader's and the agents' clocks by some days, and appends one entry on each.
func advanceDays(r *fsmrig.Rig, days int, agents ...*fsmtest.Sender) {
	r.T.Helper()
	for range days {
		r.SetClocks(r.Now+fsmrig.Day, agents...)
		r.RegisterAgent(fmt.Sprint("daily-", r.Index))
	}
}

func TestHorizon_EndsSessionsRollbacksAndRetries(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.ShortHistory))
	alice := r.RegisterAgent("alice")
	opening := alice.Sign(action.SessionOpen, fsmrig.OpenData("idle"), "")
	idle := r.SubmitExpect(pci.Success, opening)
	root := r.SubmitExpect(pci.Success, alice.Sign(action.SessionOpen, fsmrig.OpenData("long"), ""))

	advanceDays(r, 2, alice)
	long := r.SubmitExpect(pci.Success, alice.Sign(action.SessionTransition, fsmtest.Transition("long", "active"), root.Head))
	if !r.SubmitExpect(pci.Success, opening).Repeated {
		t.Error("a retry within the history did not get its first receipt")
	}

	advanceDays(r, 1, alice)
	r.SubmitExpect(pci.RejectTimestampStale, opening)
	r.MustDeny(alice.Sign(action.SessionTransition, fsmtest.Transition("idle", "active"), idle.Head), session.ReasonSessionUnknown)
	rollback := map[string]any{"session": "long", "ancestor": root.Head, "reason": "undo"}
	r.MustDeny(alice.Sign(action.SessionRollback, rollback, long.Head), session.ReasonNoAncestor)
	if listed, err := r.View().Sessions("", 9); err != nil || len(listed) != 1 {
		t.Errorf("%d sessions are listed (%v), want only the one that has not expired", len(listed), err)
	}

	r.SubmitExpect(pci.Success, r.OperatorProof(action.AttachmentErase, fsmrig.RegionData("session", "idle")))
	r.SubmitExpect(pci.Success, alice.Sign(action.SessionOpen, fsmrig.OpenData("idle"), ""))
	r.MustPassFsck()
}

// An epoch's entry is appended after the proof has read its session. Had it moved the horizon, replay would find
// that session expired.
func TestHorizon_MovesOnlyAfterProof(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.ShortHistory, fsmtest.Market))
	alice := r.RegisterAgent("alice")
	opened := r.SubmitExpect(pci.Success, alice.Sign(action.SessionOpen, fsmrig.OpenData("s"), ""))
	advanceDays(r, 2)

	r.SetClocks(r.Now+fsmrig.Day, alice)
	size := r.Size()
	step := r.SubmitExpect(pci.Success, alice.Sign(action.SessionTransition, fsmtest.Transition("s", "active"), opened.Head))
	if horizon := r.View().Horizon(); step.Index != size+1 || horizon <= opened.Index {
		t.Fatalf("the step is entry %d and the horizon %d, want an epoch at %d and a horizon after %d",
			step.Index, horizon, size, opened.Index)
	}
	r.MustPassFsck()
}

// adoptHistoryDays adopts a document with this history_days.
func adoptHistoryDays(r *fsmrig.Rig, days int64) {
	r.T.Helper()
	r.Adopt(r.Fed.Next(func(d *federation.Document) { d.Constitution.Limits.HistoryDays = days }))
}

func payBobProof(r *fsmrig.Rig) *pci.Envelope {
	return r.OperatorProof(action.MarketPay, fsmrig.RegionData("to", "bob", "amount_micro", fsmrig.Credit))
}

// resubmitAtItsTimestamp submits a proof again, with the leader's clock set to its timestamp.
func resubmitAtItsTimestamp(r *fsmrig.Rig, want pci.Code, proof *pci.Envelope) {
	r.T.Helper()
	defer r.SetClocks(r.Now)
	r.Now = proof.TimestampMicros() / 1000
	r.SubmitExpect(want, proof)
}

func TestHorizon_StopsReplayAttackWithClockSetBack(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.ShortHistory, fsmtest.Market))
	payment := payBobProof(r)
	r.SubmitExpect(pci.Success, payment)

	// The payment expires under another constitution, and its own one returns later.
	adoptHistoryDays(r, 3)
	advanceDays(r, 4)
	adoptHistoryDays(r, 2)
	r.OpenMachine()
	resubmitAtItsTimestamp(r, pci.RejectTimestampStale, payment)
}

const year = 365 * fsmrig.Day

func TestHorizon_CountsClockJumpAsOneDay(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.ShortHistory))
	advanceDays(r, 3)
	right := r.Now
	r.Now += year
	leap := r.Size()
	advanceDays(r, 1)
	if got := r.View().Horizon(); got != 2 {
		t.Fatalf("after a leap of a year the horizon is %d, want 2: one day with one entry has expired", got)
	}

	r.Now = right
	advanceDays(r, 12)
	if got := r.View().HorizonStatus(); got.Entry != leap || got.WaitsUntilMillis < right+year {
		t.Fatalf("with correct clocks the horizon is %+v, want it to wait at entry %d", got, leap)
	}

	adoptHistoryDays(r, 3)
	advanceDays(r, 2)
	moved := r.View().HorizonStatus()
	if moved.Days != 3 || moved.WaitsUntilMillis != 0 {
		t.Fatalf("under a new constitution the horizon is %+v, want it 3 days back", moved)
	}

	adoptHistoryDays(r, 30)
	advanceDays(r, 2)
	if got := r.View().Horizon(); got != moved.Entry {
		t.Errorf("with more history_days the horizon is %d, want it to stay at %d", got, moved.Entry)
	}
}

func TestHorizon_FloorIsLiftedByNewConstitution(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.ShortHistory, fsmtest.Market))
	early := payBobProof(r)
	r.SubmitExpect(pci.Success, early)

	r.Now += year
	ahead := payBobProof(r)
	r.SubmitExpect(pci.Success, ahead)
	advanceDays(r, 4)

	r.Now -= year
	refusal := r.SubmitExpect(pci.RejectTimestampStale, payBobProof(r))
	if !strings.Contains(refusal.Message(), fsm.FloorAdvice) {
		t.Errorf("a correct proof is refused with %q, want the way out", refusal.Message())
	}

	// A new document with the same constitution is no way out: the old proofs would pass under it.
	adoptHistoryDays(r, 2)
	r.SubmitExpect(pci.RejectTimestampStale, payBobProof(r))

	adoptHistoryDays(r, 3)
	r.SubmitExpect(pci.Success, payBobProof(r))
	resubmitAtItsTimestamp(r, pci.RejectPolicyMismatch, early)
	advanceDays(r, 12)

	// The real time reaches the wrong one.
	r.Now = fsmrig.Start + year
	r.SubmitExpect(pci.RejectPolicyMismatch, ahead)
	r.SubmitExpect(pci.Success, payBobProof(r))
	r.MustPassFsck()
}

func TestHorizon_FloorLetsRegionsApproveNewConstitution(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(4, 1, fsmtest.ShortHistory, fsmtest.Market))
	r.Now += year
	advanceDays(r, 5)
	r.Now -= year
	r.SubmitExpect(pci.RejectTimestampStale, payBobProof(r))

	next := r.Fed.Next(func(d *federation.Document) { d.Constitution.Limits.HistoryDays = 3 })
	fsmrig.WantAccepted(t, r.SubmitWithDocument(r.OperatorProof(action.FederationApprove, next.Adopts()), next.Document.Canonical()))
	if !r.ApplyDecision(next) {
		t.Fatal("the region did not adopt what the regions have decided")
	}
	r.Fed = next
	r.SubmitExpect(pci.Success, payBobProof(r))
}

func TestHorizon_OfHashesLagsBehind(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.ShortHistory))
	advanceDays(r, 40)
	if v := r.View(); v.Horizon() != 40-2 || v.HashHorizon() != 40-24 {
		t.Errorf("with one entry a day the horizons are %d and %d, want 38 and 16", v.Horizon(), v.HashHorizon())
	}
}

// pruneAllEntries deletes all entries that the ledger has now. It needs the shortest history.
func pruneAllEntries(r *fsmrig.Rig, agents ...*fsmtest.Sender) {
	r.T.Helper()
	for r.Size()%256 != 0 {
		r.RegisterAgent(fmt.Sprint("filler-", r.Index))
	}

	size := r.Size()
	advanceDays(r, 3, agents...)
	pruneTo(r, size)
}

// pruneTo moves the machine to a store that can be cut, and prunes it.
func pruneTo(r *fsmrig.Rig, size int64) {
	r.T.Helper()
	records := storetest.Records(r.T, r.Store, nil, nil)
	r.Store = store.NewMemory(fsm.Series()...)
	if err := r.Store.Commit(records); err != nil {
		r.T.Fatal(err)
	}

	r.OpenMachine()
	r.SealAndCertify()
	err := r.Machine.Prune(r.T.Context(), size)
	if first, _ := r.View().Ledger().First(); err != nil || first != size {
		r.T.Fatalf("the pruned ledger begins at %d (%v), want %d", first, err, size)
	}
}

func TestHorizon_LeavesCurrentRecordsReadable(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.AnyApproverRule+"- {name: slow, ask: {tool: mail}, within: 7d}")
	adoptHistoryDays(r.AccessRig.Rig, 2)
	alice := r.RegisterAgent("alice")
	r.StoreMemory(alice, "person", "likes tea")
	memoryEntry := r.Size() - 1
	r.MustAccept(alice.Sign(action.PatternElevate, fsmrig.PatternData(), ""))
	r.MustAccept(r.OperatorProofBy(action.ApprovalGrant, fsmrig.StandingApprovalData("alice", 1, "payment")))
	r.MustAccept(r.ApproveProof("boss", r.RequestApproval(1), "until", r.Now+20*fsmrig.Day))
	r.MustDeny(r.CallProof("one", "mail", "request", fsmrig.RefundRequestData(2)), outcome.ReasonApprovalNeeded)
	r.WantRequestState(2, outcome.RequestPending)

	pruneAllEntries(r.AccessRig.Rig)
	r.WantRequestState(1, outcome.RequestApproved)
	r.WantRequestState(2, "")

	v := r.View()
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
	err := v.PermanentEntries(func(e *entry.Entry) error {
		kept = append(kept, e.Index)
		_, err := v.Entry(e.Index)
		return err
	})
	if err != nil || len(kept) != 3 || kept[2] != memoryEntry {
		t.Errorf("the kept entries are %v (%v), want genesis, the adoption and %d", kept, err, memoryEntry)
	}
}

func TestHorizon_ShortensSessionHistory(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.ShortHistory))
	alice := r.RegisterAgent("alice")
	last := r.SubmitExpect(pci.Success, alice.Sign(action.SessionOpen, fsmrig.OpenData("s"), ""))
	opened := last.Index
	states := []string{"active", "computing", "validated", "committed"}
	for n := range 400 {
		if n >= 397 {
			r.SetClocks(r.Now+fsmrig.Day, alice)
		}
		last = r.SubmitExpect(pci.Success, alice.Sign(action.SessionTransition, fsmtest.Transition("s", states[n%4]), last.Head))
	}

	pruneTo(r, 256)
	steps, err := r.View().History("s", 0, 5)
	if err != nil || len(steps) != 5 || steps[0].Index != 256 || steps[0].Number != 256-opened {
		t.Errorf("the history is %+v (%v), want 5 steps from entry 256 on", steps, err)
	}
}

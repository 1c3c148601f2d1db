package fsm_test

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
)

// SetClocks sets every clock, that of the region and those of the agents.
func (r *Rig) SetClocks(millis int64, agents ...*fsmtest.Sender) {
	r.Now = millis
	for _, a := range agents {
		a.NowMillis = millis
	}
}

// TestLogTime_AdvancesAfterClocksWereAhead: all clocks are a year ahead for one proof, as after a start before the time is
// synchronized. The region serves again as soon as they are right, and log time still advances.
func TestLogTime_AdvancesAfterClocksWereAhead(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	a, operator := r.RegisterAgent("alice"), r.Fed.Operator("a", r.Now)
	operator.Sign("session.open", OpenData("x"), "") // the count of its nonces is ahead of those used above
	right := r.Now
	r.SetClocks(right+365*Day, a, operator)
	last := r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData("ahead"), ""))
	for i := range 10 {
		right += Hour
		r.SetClocks(right, a, operator)
		rec := r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData(fmt.Sprint("right-", i)), ""))
		passed := rec.TimeMillis - last.TimeMillis
		if want := Hour / 2; i > 0 && passed != want || passed < 0 {
			t.Errorf("hour %d: log time has moved by %d ms, want %d", i, passed, want)
		}
		last = rec
	}

	r.SubmitExpect(pci.Success, operator.Sign("agent.revoke", map[string]any{"region": "a", "agent_id": "alice"}, ""))
	r.MustPassFsck()
}

// TestLogTime_ConvergesToLeaderClock: log time is the leader's clock again after twice the time by which it was ahead.
func TestLogTime_ConvergesToLeaderClock(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	right := r.Now
	r.SetClocks(right+Hour, a)
	r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData("ahead"), ""))
	for i := range 2*60 - 1 { // a proof a minute
		r.SetClocks(right+int64(i)*Minute, a)
		rec := r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData(fmt.Sprint("right-", i)), ""))
		if ahead, want := rec.TimeMillis-r.Now, Hour-int64(i)*Minute/2; ahead != want {
			t.Fatalf("after %d minutes log time is ahead by %d ms, want %d", i, ahead, want)
		}
	}

	r.SetClocks(right+2*Hour, a)
	if rec := r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData("caught-up"), "")); rec.TimeMillis != r.Now {
		t.Errorf("after 2 hours log time is ahead by %d ms", rec.TimeMillis-r.Now)
	}
	r.MustPassFsck()
}

// TestRetry_GetsFirstReceiptAfterClockJumps: the clocks jump ahead, so that the replay window forgets a nonce, and back.
// The proof is fresh again by its timestamp, and it must get its first receipt.
func TestRetry_GetsFirstReceiptAfterClockJumps(t *testing.T) {
	r := New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	proof := a.Sign("session.open", OpenData("s"), "")
	first := r.SubmitExpect(pci.Success, proof)
	right := r.Now
	r.SetClocks(right+Hour, a)
	for i := range 3 {
		r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData(fmt.Sprint("ahead-", i)), ""))
	}

	r.OpenMachine() // with the nonces of the window alone
	r.SetClocks(right, a)
	if again := r.Submit(proof)[0]; !again.Repeated || again.Index != first.Index {
		t.Errorf("sent again: %+v, the first receipt was for entry %d", again, first.Index)
	}
}

// TestApproval_ExpiresByLeaderClock: an approval ends when its approver said, though log time is ahead. A clock that is set
// back does not prolong it.
func TestApproval_ExpiresByLeaderClock(t *testing.T) {
	r := New(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice, boss := r.RegisterOwnedAgent("alice", "acme", false), r.RegisterOwnedAgent("boss", "acme", true)
	right := r.Now
	r.SetClocks(right+Hour, alice, boss)
	r.SubmitExpect(pci.Success, alice.Sign("session.open", OpenData("ahead"), ""))
	r.SetClocks(right, alice, boss)
	r.SubmitExpect(pci.Success, boss.Sign("approval.grant", ApprovalData("alice", 1, right+10*Minute, false), ""))
	step := func(id string, code pci.Code) {
		t.Helper()
		r.SubmitExpect(code, DiscardEditsProof(alice, id, r.OpenAndAdvanceSession(alice, id, "active").Head, CallID(1)))
	}
	step("at-once", pci.Success)
	r.SetClocks(right+9*Minute, alice)
	step("in-time", pci.Success)
	r.SetClocks(right+10*Minute, alice)
	step("late", pci.RejectFateViolation)
	r.SetClocks(right+3*Hour, alice) // log time has caught up
	r.SubmitExpect(pci.Success, alice.Sign("session.open", OpenData("later"), ""))
	r.SetClocks(right+Minute, alice)
	step("late-by-a-clock-that-was-set-back", pci.RejectFateViolation)
	r.MustPassFsck()
}

// TestLogTime_WithRandomClocks sets the clocks at random. A proof with the region's time is always accepted. Log time
// never goes back, is never behind the leader's clock, and can be derived from the entries.
func TestLogTime_WithRandomClocks(t *testing.T) {
	ahead := 0
	rapid.Check(t, func(rt *rapid.T) {
		r := New(t, fsmtest.New(1, 3))
		a := r.RegisterAgent("alice")
		last, clock := r.Now, r.Now
		for i := range rapid.IntRange(1, 20).Draw(rt, "proofs") {
			clock = max(0, clock+rapid.OneOf(rapid.Int64Range(0, 10), rapid.Int64Range(-Day, Day), rapid.SampledFrom([]int64{-clock, Start - clock, 400 * Day})).Draw(rt, "step"))
			r.SetClocks(clock, a)
			rec := r.Submit(a.Sign("session.open", OpenData(fmt.Sprint("s", i)), ""))[0]
			if !rec.Accepted() || rec.TimeMillis < last || rec.TimeMillis < clock || rec.TimeMillis > max(clock, last+7*Day) {
				rt.Fatalf("clock %d, log time %d: %v (%s) at log time %d",
					clock, last, rec.Code, rec.Reason, rec.TimeMillis)
			}
			if last = rec.TimeMillis; last > clock {
				ahead++
			}
		}

		r.MustPassFsck()
	})

	if ahead < 20 {
		t.Errorf("log time was ahead of %d entries: the test did little", ahead)
	}
}

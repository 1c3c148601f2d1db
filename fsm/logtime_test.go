package fsm_test

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
)

const oneHour = 60 * minute

// setClocks sets every clock, that of the region and those of the agents.
func (r *rig) setClocks(millis int64, agents ...*fsmtest.Sender) {
	r.now = millis
	for _, a := range agents {
		a.NowMillis = millis
	}
}

// TestARegionWhoseClocksWereAhead: all clocks are a year ahead for one proof, as after a start before the time is
// synchronized. The region serves again as soon as they are right, and log time still advances.
func TestARegionWhoseClocksWereAhead(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	a, operator := r.registered("alice"), r.fed.Operator("a", r.now)
	operator.Sign("session.open", open("x"), "") // the count of its nonces is ahead of those used above
	right := r.now
	r.setClocks(right+365*oneDay, a, operator)
	last := r.want(pci.Success, a.Sign("session.open", open("ahead"), ""))
	for i := range 10 {
		right += oneHour
		r.setClocks(right, a, operator)
		rec := r.want(pci.Success, a.Sign("session.open", open(fmt.Sprint("right-", i)), ""))
		passed := rec.TimeMillis - last.TimeMillis
		if want := oneHour / 2; i > 0 && passed != want || passed < 0 {
			t.Errorf("hour %d: log time has moved by %d ms, want %d", i, passed, want)
		}
		last = rec
	}

	r.want(pci.Success, operator.Sign("agent.revoke", map[string]any{"region": "a", "agent_id": "alice"}, ""))
	r.checked()
}

// TestLogTimeCatchesUp: log time is the leader's clock again after twice the time by which it was ahead.
func TestLogTimeCatchesUp(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	a := r.registered("alice")
	right := r.now
	r.setClocks(right+oneHour, a)
	r.want(pci.Success, a.Sign("session.open", open("ahead"), ""))
	for i := range 2*60 - 1 { // a proof a minute
		r.setClocks(right+int64(i)*minute, a)
		rec := r.want(pci.Success, a.Sign("session.open", open(fmt.Sprint("right-", i)), ""))
		if ahead, want := rec.TimeMillis-r.now, oneHour-int64(i)*minute/2; ahead != want {
			t.Fatalf("after %d minutes log time is ahead by %d ms, want %d", i, ahead, want)
		}
	}

	r.setClocks(right+2*oneHour, a)
	if rec := r.want(pci.Success, a.Sign("session.open", open("caught-up"), "")); rec.TimeMillis != r.now {
		t.Errorf("after 2 hours log time is ahead by %d ms", rec.TimeMillis-r.now)
	}
	r.checked()
}

// TestAProofIsTakenOnceWhateverTheClocksDo: the clocks jump ahead, so that the replay window forgets a nonce, and back.
// The proof is fresh again by its timestamp, and it must get its first receipt.
func TestAProofIsTakenOnceWhateverTheClocksDo(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3))
	a := r.registered("alice")
	proof := a.Sign("session.open", open("s"), "")
	first := r.want(pci.Success, proof)
	right := r.now
	r.setClocks(right+oneHour, a)
	for i := range 3 {
		r.want(pci.Success, a.Sign("session.open", open(fmt.Sprint("ahead-", i)), ""))
	}

	r.open() // with the nonces of the window alone
	r.setClocks(right, a)
	if again := r.submit(proof)[0]; !again.Repeated || again.Index != first.Index {
		t.Errorf("sent again: %+v, the first receipt was for entry %d", again, first.Index)
	}
}

// TestAnApprovalEndsByTheClocks: an approval ends when its approver said, though log time is ahead. A clock that is set
// back does not prolong it.
func TestAnApprovalEndsByTheClocks(t *testing.T) {
	r := newRig(t, fsmtest.New(1, 3, fsmtest.Rules))
	alice, boss := r.owned("alice", "acme", false), r.owned("boss", "acme", true)
	right := r.now
	r.setClocks(right+oneHour, alice, boss)
	r.want(pci.Success, alice.Sign("session.open", open("ahead"), ""))
	r.setClocks(right, alice, boss)
	r.want(pci.Success, boss.Sign("approval.grant", approvalData("alice", 1, right+10*minute, false), ""))
	step := func(id string, code pci.Code) {
		t.Helper()
		r.want(code, discard(alice, id, r.walk(alice, id, "active").Head, callID(1)))
	}
	step("at-once", pci.Success)
	r.setClocks(right+9*minute, alice)
	step("in-time", pci.Success)
	r.setClocks(right+10*minute, alice)
	step("late", pci.RejectFateViolation)
	r.setClocks(right+3*oneHour, alice) // log time has caught up
	r.want(pci.Success, alice.Sign("session.open", open("later"), ""))
	r.setClocks(right+minute, alice)
	step("late-by-a-clock-that-was-set-back", pci.RejectFateViolation)
	r.checked()
}

// TestLogTimeWhateverTheClocksDo sets the clocks at random. A proof with the region's time is always accepted. Log time
// never goes back, is never behind the leader's clock, and can be derived from the entries.
func TestLogTimeWhateverTheClocksDo(t *testing.T) {
	ahead := 0
	rapid.Check(t, func(rt *rapid.T) {
		r := newRig(t, fsmtest.New(1, 3))
		a := r.registered("alice")
		last, clock := r.now, r.now
		for i := range rapid.IntRange(1, 20).Draw(rt, "proofs") {
			clock = max(0, clock+rapid.OneOf(rapid.Int64Range(0, 10), rapid.Int64Range(-oneDay, oneDay), rapid.SampledFrom([]int64{-clock, start - clock, 400 * oneDay})).Draw(rt, "step"))
			r.setClocks(clock, a)
			rec := r.submit(a.Sign("session.open", open(fmt.Sprint("s", i)), ""))[0]
			if !rec.Accepted() || rec.TimeMillis < last || rec.TimeMillis < clock || rec.TimeMillis > max(clock, last+7*oneDay) {
				rt.Fatalf("clock %d, log time %d: %v (%s) at log time %d",
					clock, last, rec.Code, rec.Reason, rec.TimeMillis)
			}
			if last = rec.TimeMillis; last > clock {
				ahead++
			}
		}

		r.checked()
	})

	if ahead < 20 {
		t.Errorf("log time was ahead of %d entries: the test did little", ahead)
	}
}

package fsm_test

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
)

func TestLogTime_NeverGoesBack(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	r.Now += 5_000
	first := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s"), ""))
	r.Now -= 60_000
	second := r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition("s", "active"), first.Head))
	if second.TimeMillis != first.TimeMillis {
		t.Fatalf("log time went from %d to %d", first.TimeMillis, second.TimeMillis)
	}

	r.Now += 3_600_000
	r.SubmitExpect(pci.RejectTimestampStale, a.Sign("session.open", fsmrig.OpenData("t"), "")) // makes no entry, so moves nothing
	if v := r.View(); v.LogTimeMillis() != first.TimeMillis {
		t.Fatal("a batch without an entry moved log time")
	}
}

// TestLogTime_AdvancesAfterClocksWereAhead: all clocks are a year ahead for one proof, as after a start before the time
// is synchronized. The region serves again as soon as they are right, and log time still advances.
func TestLogTime_AdvancesAfterClocksWereAhead(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a, operator := r.RegisterAgent("alice"), r.Fed.Operator("a", r.Now)
	operator.Sign("session.open", fsmrig.OpenData("x"), "") // skips a nonce that may have been used above
	right := r.Now
	r.SetClocks(right+365*fsmrig.Day, a, operator)
	last := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("ahead"), ""))
	for i := range 10 {
		right += fsmrig.Hour
		r.SetClocks(right, a, operator)
		rec := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData(fmt.Sprint("right-", i)), ""))
		passed := rec.TimeMillis - last.TimeMillis
		if want := fsmrig.Hour / 2; i > 0 && passed != want || passed < 0 {
			t.Errorf("hour %d: log time has moved by %d ms, want %d", i, passed, want)
		}
		last = rec
	}

	r.SubmitExpect(pci.Success, operator.Sign("agent.revoke", map[string]any{"region": "a", "agent_id": "alice"}, ""))
	r.MustPassFsck()
}

// TestLogTime_ConvergesToLeaderClock: log time is the leader's clock again after twice the time by which it was ahead.
func TestLogTime_ConvergesToLeaderClock(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	right := r.Now
	r.SetClocks(right+fsmrig.Hour, a)
	r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("ahead"), ""))
	for i := range 2*60 - 1 { // a proof a minute
		r.SetClocks(right+int64(i)*fsmrig.Minute, a)
		rec := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData(fmt.Sprint("right-", i)), ""))
		if ahead, want := rec.TimeMillis-r.Now, fsmrig.Hour-int64(i)*fsmrig.Minute/2; ahead != want {
			t.Fatalf("after %d minutes log time is ahead by %d ms, want %d", i, ahead, want)
		}
	}

	r.SetClocks(right+2*fsmrig.Hour, a)
	if rec := r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("caught-up"), "")); rec.TimeMillis != r.Now {
		t.Errorf("after 2 hours log time is ahead by %d ms", rec.TimeMillis-r.Now)
	}
	r.MustPassFsck()
}

// TestLogTime_WithRandomClocks sets the clocks at random. A proof with the region's time is always accepted. Log time
// never goes back, is never behind the leader's clock, and can be derived from the entries.
func TestLogTime_WithRandomClocks(t *testing.T) {
	ahead := 0
	rapid.Check(t, func(rt *rapid.T) {
		r := fsmrig.New(t, fsmtest.New(1, 3))
		a := r.RegisterAgent("alice")
		last, clock := r.Now, r.Now
		for i := range rapid.IntRange(1, 20).Draw(rt, "proofs") {
			clock = max(0, clock+rapid.OneOf(rapid.Int64Range(0, 10), rapid.Int64Range(-fsmrig.Day, fsmrig.Day), rapid.SampledFrom([]int64{-clock, fsmrig.Start - clock, 400 * fsmrig.Day})).Draw(rt, "step"))
			r.SetClocks(clock, a)
			rec := r.Submit(a.Sign("session.open", fsmrig.OpenData(fmt.Sprint("s", i)), ""))[0]
			if !rec.Accepted() || rec.TimeMillis < last || rec.TimeMillis < clock || rec.TimeMillis > max(clock, last+7*fsmrig.Day) {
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

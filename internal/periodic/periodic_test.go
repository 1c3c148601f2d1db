package periodic

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestTask_UsesReturnedDelays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Task
		var at []time.Duration
		began := time.Now()
		r.Start(time.Second, func() time.Duration {
			at = append(at, time.Since(began))
			if len(at) == 4 {
				return Done
			}
			return time.Duration(len(at)) * time.Second
		})

		<-time.After(time.Hour)
		synctest.Wait()
		want := []time.Duration{time.Second, 2 * time.Second, 4 * time.Second, 7 * time.Second}
		if len(at) != len(want) {
			t.Fatalf("%d runs", len(at))
		}

		for i := range want {
			if at[i] != want[i] {
				t.Errorf("run %d came after %v, want %v", i, at[i], want[i])
			}
		}

		r.RunWithin(0)
		r.Stop()
		r.Stop()
		if len(at) != 4 {
			t.Error("a run after Done")
		}
	})
}

func TestTask_RunWithin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Task
		var count atomic.Int32
		var last atomic.Pointer[time.Time]
		var work atomic.Int64
		r.RunWithin(0) // before Start
		r.Start(time.Hour, func() time.Duration {
			<-time.After(time.Duration(work.Load()))
			now := time.Now()
			last.Store(&now)
			count.Add(1)
			return time.Hour
		})
		runs := func(want int32, why string) {
			t.Helper()
			synctest.Wait()
			if got := count.Load(); got != want {
				t.Fatalf("%s: %d runs, want %d", why, got, want)
			}
		}
		r.RunWithin(2 * time.Hour)
		<-time.After(time.Minute)
		runs(0, "later than it is due anyway")
		r.RunWithin(time.Second)
		r.RunWithin(time.Minute)
		<-time.After(time.Second)
		runs(1, "sooner")
		<-time.After(time.Hour - time.Second)
		runs(1, "an hour is counted from the last round")
		<-time.After(time.Second)
		runs(2, "an hour later")

		work.Store(int64(time.Minute))
		r.RunWithin(0)
		<-time.After(time.Second) // during a run
		r.RunWithin(2 * time.Minute)
		r.RunWithin(90 * time.Second)
		<-time.After(time.Minute)
		runs(3, "the one that was under way")
		ended := *last.Load()
		<-time.After(2 * time.Minute)
		runs(4, "one that was wanted meanwhile")
		if got := last.Load().Sub(ended); got != 91*time.Second {
			t.Errorf("it came %v after the one before, and began %v too late", got, got-91*time.Second)
		}
		r.Stop()
		<-time.After(2 * time.Hour)
		runs(4, "stopped")
	})
}

func TestTask_StopWaitsForRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var never, idle, busy Task
		never.Stop()
		never.Start(0, func() time.Duration { t.Error("started after its end"); return Done })
		idle.Start(time.Hour, func() time.Duration { t.Error("a run after Stop"); return Done })
		idle.Stop()
		var done bool
		busy.Start(0, func() time.Duration {
			<-time.After(time.Minute)
			done = true
			return 0
		})

		<-time.After(time.Second)
		busy.Stop()
		if !done {
			t.Error("Stop did not wait")
		}
		<-time.After(3 * time.Hour)
	})
}

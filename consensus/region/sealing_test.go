package region

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

// TestSeal_ResumesAfterIdleRestart checks that a leader that restarts with everything sealed still seals new entries.
func TestSeal_ResumesAfterIdleRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		c.start()
		n := c.awaitLeader(10 * time.Second)
		check.Eventually(t, 10*time.Second, "the genesis to be sealed", n.fakeState().isSealed)
		if err := n.current().Close(); err != nil {
			t.Fatal(err)
		}

		c.restart(n)
		c.awaitLeader(10 * time.Second)
		<-time.After(time.Minute)
		if err := n.propose(time.Second, "proof"); err != nil {
			t.Fatal(err)
		}

		check.Eventually(t, 10*time.Second, "the proof to be sealed", n.fakeState().isSealed)
		c.stop()
	})
}

// TestSeal_RetriesRarelyWhileWithheld checks that seals without certificates do not fill the log of an isolated region,
// and that normal sealing resumes afterward.
func TestSeal_RetriesRarelyWhileWithheld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		c.start()
		n := c.awaitLeader(10 * time.Second)
		hold := func(full bool) {
			n.fakeState().mu.Lock()
			defer n.fakeState().mu.Unlock()
			n.fakeState().withholdSeals = full
		}

		check.Eventually(t, 10*time.Second, "the genesis to be sealed", n.fakeState().isSealed)
		hold(true)
		if err := n.propose(time.Second, "proof"); err != nil {
			t.Fatal(err)
		}

		before := n.current().Status().LastIndex
		<-time.After(time.Hour)
		if used := n.current().Status().LastIndex - before; used < 50 || used > 70 {
			t.Errorf("%d entries of the log in an hour", used)
		}
		if n.fakeState().isSealed() {
			t.Fatal("nothing was withheld")
		}

		hold(false)
		check.Eventually(t, withheldSealInterval+10*time.Second, "the proof to be sealed", n.fakeState().isSealed)
		c.stop()
	})
}

package region

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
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

func TestSeal_WaitsForSealInFlight(t *testing.T) {
	certificateOf := func(size int64) fsm.Result {
		return fsm.Result{Attested: &attestation.Result{Kind: attestation.KindCertificate, Size: size}}
	}
	const sealed = 2 // the genesis and the probe of awaitLeader
	tests := []struct {
		name       string
		applied    fsm.Result
		wantSealed bool
	}{
		{"nothing happens", fsm.Result{}, false},
		{"an earlier seal is certified", certificateOf(sealed - 1), false},
		{"it is certified", certificateOf(sealed), true},
		{"another document is adopted", fsm.Result{Document: 2}, true},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 1, nil)
				c.start()
				defer c.stop()
				n := c.awaitLeader(10 * time.Second)
				check.Eventually(t, 10*time.Second, "the genesis to be sealed", n.fakeState().isSealed)

				check.NoError(t, n.propose(time.Second, "proof"))
				n.current().RequestCertificate(sealed + 1)
				n.current().onApplied(0, &test.applied)
				<-time.After(n.current().cfg.ResealTimeout / 2)
				if got := n.fakeState().isSealed(); got != test.wantSealed {
					t.Errorf("before the timeout, sealed = %v, want %v", got, test.wantSealed)
				}

				<-time.After(n.current().cfg.ResealTimeout / 2)
				synctest.Wait() // the leader's timer fires at the same instant
				if !n.fakeState().isSealed() {
					t.Error("the proof is not sealed after the timeout")
				}
			})
		})
	}
}

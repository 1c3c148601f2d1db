package region

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

// TestElection_FailsOverQuickly checks that a region usually has a new leader within two seconds after losing the last
// one.
func TestElection_FailsOverQuickly(t *testing.T) {
	for _, size := range []int{3, 5} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, size, nil)
			c.start()
			var without []time.Duration
			for range 20 {
				l := c.awaitLeader(10 * time.Second)
				<-time.After(5 * time.Second)
				lost := time.Now()
				c.crash(l)
				c.awaitLeader(10 * time.Second)
				without = append(without, time.Since(lost))
				c.restart(l)
				check.Eventually(t, 20*time.Second, "the voter to follow", func() bool {
					return l.current().LeaderID() != ""
				})
			}

			slices.Sort(without)

			// Two candidates may split the votes, which causes another election.
			if usual, longest := without[17], without[19]; usual > 2*time.Second || longest > 6*time.Second {
				t.Errorf("%d voters were without a leader for %v, once for %v", size, usual, longest)
			}
			c.stop()
		})
	}
}

// The only voter of a region, as on a workstation, has no other leader to wait for.
func TestElection_OnlyVoterLeadsImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		defer c.stop()

		began := time.Now()
		c.start()
		l := c.awaitLeader(10 * time.Second)
		c.crash(l)
		c.restart(l)
		c.awaitLeader(10 * time.Second)
		if took := time.Since(began); took > 400*time.Millisecond {
			t.Errorf("it took %v to lead after bootstrap and after a crash, want much less than one heartbeat timeout",
				took)
		}
	})
}

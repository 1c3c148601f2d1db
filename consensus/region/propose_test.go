package region

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/pci"
)

// Only the leader's own state machine gets decoded proofs from the leader. Followers, and a state machine that replays
// the log, must decode them.
func TestPropose_PassesDecodedProofsOnlyToLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		l := c.awaitLeader(10 * time.Second)
		stamp, err := l.current().Stamp(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		done := make(chan error, 1)
		l.current().Propose(fsm.EncodeProofs(stamp, [][]byte{[]byte("decoded")}), make([]*pci.Envelope, 1), nil, func(_ *fsm.Result, err error) {
			done <- err
		})
		if err := <-done; err != nil {
			t.Fatal(err)
		}

		c.awaitConvergence(5 * time.Second)
		l.current().replica.proposals.Range(func(any, any) bool {
			t.Error("proofs are kept beyond their command")
			return false
		})
		check := func(when string, leaders int) {
			t.Helper()
			for _, n := range c.nodes {
				want := 0
				if n == l {
					want = leaders
				}
				if got := n.fakeState().decodedCommands; got != want {
					t.Errorf("%s %s got %d commands decoded, want %d", when, n.id, got, want)
				}
			}
		}

		check("at first", 1)
		c.crash(l)
		c.restart(l)
		c.awaitConvergence(20 * time.Second)
		check("after a replay", 0)
		c.stop()
	})
}

package region

import (
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/test/kit/check"
)

// Nobody has warned the voter at its start. It must stop at the leader's first request, before it has caught up.
func TestTheLeaderStopsAnOlderCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		defer c.stop()

		leader := c.leader(10 * time.Second)
		reverted := c.others(leader)[0]
		c.agree(10 * time.Second)
		copied := reverted.current().Status().LastIndex

		check.NoError(t, leader.propose(time.Second, "acknowledged"))
		c.agree(10 * time.Second)
		c.crash(reverted)
		check.NoError(t, reverted.log.InmemStore.DeleteRange(copied+1, copied+10))
		check.NoError(t, os.RemoveAll(reverted.home+"/"+stateName))

		c.restart(reverted)
		check.Eventually(t, 20*time.Second, "the voter to stop", func() bool { return reverted.current().Failed() != nil })
		if err := reverted.current().Failed(); !errors.Is(err, ErrOlderCopy) || !IsStaleOrDamaged(err) {
			t.Errorf("it stopped with %v, want ErrOlderCopy", err)
		}
		if err := reverted.log.InmemStore.GetLog(copied+1, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
			t.Errorf("reading the lost entry: %v, want that the voter has not taken it again", err)
		}
	})
}

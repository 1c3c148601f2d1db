package region

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/test/kit/check"
)

// newRolledBackMajority returns a stopped cluster in which only holder has an acknowledged proof. Of the other two
// voters, one was down, and one has been reverted since. If asks is set, a voter that starts learns the logs of the
// others.
func newRolledBackMajority(t *testing.T, queriesPeers bool) (c *cluster, holder *node) {
	t.Helper()
	c = newCluster(t, 3, func(_ raft.ServerID, cfg *Config) {
		cfg.MayVote = func(context.Context, uint64) (longest LogPosition, _ error) {
			for _, n := range c.nodes {
				if r := n.current(); queriesPeers && r != nil && r.Status().LastEntry.Compare(longest) > 0 {
					longest = r.Status().LastEntry
				}
			}
			return longest, nil
		}
	})
	c.start()

	holder = c.awaitLeader(10 * time.Second)
	others := c.others(holder)
	lagging, reverted := others[0], others[1]
	c.awaitConvergence(10 * time.Second)
	copied := reverted.current().Status().LastIndex

	c.crash(lagging)
	check.NoError(t, holder.propose(time.Second, "acknowledged"))
	check.NoError(t, holder.fakeState().Sync())
	c.crash(holder)
	c.crash(reverted)

	check.NoError(t, reverted.log.InmemStore.DeleteRange(copied+1, copied+10))
	check.NoError(t, os.RemoveAll(filepath.Join(reverted.dataDir, stateName)))
	return c, holder
}

// The holder's requests for votes are lost at first, so Raft alone would let the other two elect one of themselves.
func TestHeadStart_ElectsLongestLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, holder := newRolledBackMajority(t, true)
		defer c.stop()

		c.restart(holder)
		for _, n := range c.others(holder) {
			c.restart(n)
		}
		c.net.isolate(holder.id, c.ids, true)
		<-time.After(headStartTimeouts * time.Second / 2)
		c.net.heal()

		if leader := c.awaitLeader(20 * time.Second); leader != holder {
			t.Fatalf("%s leads, want %s", leader.id, holder.id)
		}
		if entries := c.awaitConvergence(10 * time.Second); !slices.Contains(entries, "acknowledged") {
			t.Errorf("the ledger is %q, want the acknowledged proof in it", entries)
		}
	})
}

func TestHeadStart_Expires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, holder := newRolledBackMajority(t, true)
		defer c.stop()

		c.restart(holder)
		for _, n := range c.others(holder) {
			c.restart(n)
		}
		c.crash(holder)
		c.awaitLeader(2 * headStartTimeouts * time.Second)
	})
}

func TestCheckLeaderLog_StopsBeforeOverwrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, holder := newRolledBackMajority(t, false)
		defer c.stop()

		for _, n := range c.others(holder) {
			c.restart(n)
		}
		c.awaitLeader(20 * time.Second)

		last, err := holder.log.InmemStore.LastIndex()
		check.NoError(t, err)
		var before, after raft.Log
		check.NoError(t, holder.log.InmemStore.GetLog(last, &before))

		c.restart(holder)
		check.Eventually(t, time.Minute, "the voter to stop", func() bool { return holder.current().Failed() != nil })
		if err := holder.current().Failed(); !errors.Is(err, ErrLeaderLacksEntries) || !isClaimError(err) {
			t.Errorf("it stopped with %v, want ErrLeaderLacksEntries", err)
		}
		if err := holder.log.InmemStore.GetLog(last, &after); err != nil || after.Term != before.Term {
			t.Errorf("its last entry has the term %d (%v), want %d", after.Term, err, before.Term)
		}
	})
}

func isClaimError(err error) bool {
	claim, ok := errors.AsType[*ClaimError](err)
	return ok && claim.By != ""
}

package region

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/test/kit/check"
)

// hashicorp/raft#696: during a leadership transfer to a voter that does not respond, Raft refuses writes. That must end
// soon.
func TestLeadershipTransfer_ToDeadVoterBlocksWritesBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		l := c.awaitLeader(10 * time.Second)
		dead := c.others(l)[0]
		c.net.isolate(dead.id, c.ids, true)
		start := time.Now()
		blocked := make(chan error, 1)
		go func() {
			<-time.After(100 * time.Millisecond)
			blocked <- l.propose(time.Second, "while handing over")
		}()
		if err := l.current().LeadershipTransfer(t.Context(), dead.id); err == nil {
			t.Error("leadership was handed to a dead voter")
		}
		if took := time.Since(start); took > 5*time.Second {
			t.Errorf("it gave up after %v", took)
		}
		if err := <-blocked; !errors.Is(err, ErrNotCommitted) {
			t.Errorf("a proof during the transfer: %v; the test does not test", err)
		}

		check.Eventually(t, 3*time.Second, "writes to go on", func() bool {
			return l.propose(time.Second, fmt.Sprint("at ", time.Now())) == nil
		})
		if err := l.current().Failed(); err != nil {
			t.Error(err)
		}
		c.stop()
	})
}

// TestLeadershipTransfer_IgnoresBlockedWritesOfEarlierTerm checks that a write that Raft refused during a transfer
// does not affect another transfer a minute later.
func TestLeadershipTransfer_IgnoresBlockedWritesOfEarlierTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		l := c.awaitLeader(10 * time.Second)

		// A write during a successful transfer.
		handOver := func(from *node, to raft.ServerID, write bool) {
			t.Helper()
			done := make(chan error, 1)
			go func() { done <- from.current().LeadershipTransfer(t.Context(), to) }()
			if write {
				<-time.After(time.Millisecond)
				if _, err := from.current().commitCommand([]byte("vote")); !errors.Is(err, ErrNotCommitted) {
					t.Errorf("a write during the hand-over: %v; the test does not test", err)
				}
			}

			err := <-done
			if stopped := from.current().Failed(); stopped != nil {
				t.Errorf("%s stops: %v", from.id, stopped)
				return
			}
			if err != nil {
				t.Error(err)
			}
			check.Eventually(t, 10*time.Second, "the other to lead", func() bool {
				return c.nodes[to].current().IsLeader()
			})
		}

		other := c.others(l)[0]
		handOver(l, other.id, true)
		<-time.After(time.Minute)
		handOver(other, l.id, false)
		handOver(l, other.id, true) // immediately, as when its clock is wrong
		c.stop()
	})
}

// TestLeadershipTransfer_IgnoresBlockedWritesOfFailedTransfer lets a transfer fail and then has no writes until the
// next transfer.
func TestLeadershipTransfer_IgnoresBlockedWritesOfFailedTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		l := c.awaitLeader(10 * time.Second)
		check.Eventually(t, 10*time.Second, "the genesis to be sealed", l.fakeState().isSealed)
		dead := c.others(l)[0]
		c.net.isolate(dead.id, c.ids, true)
		for range 2 {
			done := make(chan error, 1)
			go func() { done <- l.current().LeadershipTransfer(t.Context(), dead.id) }()
			<-time.After(100 * time.Millisecond)
			if _, err := l.current().commitCommand([]byte("vote")); !errors.Is(err, ErrNotCommitted) {
				t.Errorf("a write during the hand-over: %v; the test does not test", err)
			}
			if err := <-done; err == nil {
				t.Error("leadership was handed to a dead voter")
			}
			<-time.After(time.Minute)
		}

		if err := l.current().Failed(); err != nil {
			t.Errorf("the leader has stopped: %v", err)
		}
		c.stop()
	})
}

func TestMembership_RejectsInvalidRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		defer c.stop()
		l, ctx := c.awaitLeader(10*time.Second), t.Context()
		leader, follower, dead := l.current(), c.others(l)[0].current(), c.others(l)[1].id

		check.ErrorIs(t, follower.RemoveServer(ctx, dead), ErrNotLeader)
		check.ErrorIs(t, follower.LeadershipTransfer(ctx, ""), ErrNotLeader)
		wantErrorText(t, leader.LeadershipTransfer(ctx, "stranger"), "is not one of the region's voters")

		c.net.isolate(dead, c.ids, true)
		first := make(chan error)
		go func() { first <- leader.LeadershipTransfer(ctx, dead) }()
		synctest.Wait()
		wantErrorText(t, leader.LeadershipTransfer(ctx, ""), "a transfer is already in progress")
		<-first

		if voters := leader.Configuration().Servers; !leader.IsLeader() || len(voters) != 3 {
			t.Errorf("the leader still leads: %t, with the voters %v; want no change", leader.IsLeader(), voters)
		}
	})
}

// newClusterWithNonvoter returns a region of one voter that has compacted its log, and a node that is about to be added
// to it, but has not started.
func newClusterWithNonvoter(t *testing.T) (c *cluster, leader, added *node) {
	t.Helper()
	c = newCluster(t, 1, withSmallSnapshots)
	c.start()
	leader = c.awaitLeader(10 * time.Second)
	c.proposeUntilSnapshot(leader, "before", 100)

	added = c.newNode("node-2")
	c.nodes[added.id] = added
	c.ids = append(c.ids, added.id)
	c.newRegion(added)
	return c, leader, added
}

func (c *cluster) addNonvoter(leader, added *node) {
	c.t.Helper()
	check.NoError(c.t, added.current().StartAsAdded(c.t.Context(), []raft.ServerID{leader.id}))
	check.NoError(c.t, leader.current().AddNonvoter(c.t.Context(), added.id))
}

// checkStillLeads checks that a node commits proofs without a pause, and was never deposed.
func (c *cluster) checkStillLeads(leader *node) {
	c.t.Helper()
	for i := range 20 {
		check.NoError(c.t, leader.propose(100*time.Millisecond, fmt.Sprint("proof ", i, " at ", time.Now())))
		<-time.After(200 * time.Millisecond)
	}
	check.Equal(c.t, leader.termsLed(), 1)
}

func TestAddVoter_WaitsForImportOfAttachments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, leader, added := newClusterWithNonvoter(t)
		defer c.stop()

		// The first state is the empty one. The second comes with the snapshot.
		importing, imported := make(chan struct{}), make(chan struct{})
		finishImport := sync.OnceFunc(func() { close(imported) })
		defer finishImport()
		added.current().replica.onOpened = func(StateMachine) error {
			if added.stateOpenCount() == 2 {
				close(importing)
				<-imported
			}
			return nil
		}
		c.addNonvoter(leader, added)
		<-importing

		check.Equal(t, added.current().Status().AppliedIndex, 0)
		check.ErrorIs(t, leader.current().AddVoter(t.Context(), added.id), ErrNotCaughtUp)
		c.checkStillLeads(leader)

		finishImport()
		check.Eventually(t, time.Minute, "the promotion", func() bool {
			return leader.current().AddVoter(t.Context(), added.id) == nil
		})
		c.checkStillLeads(leader)
	})
}

func TestAddVoter_RefusesNodeWhoseImportFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, leader, added := newClusterWithNonvoter(t)
		defer c.stop()

		added.current().replica.onOpened = func(StateMachine) error {
			if added.stateOpenCount() == 2 {
				return errCrash
			}
			return nil
		}
		c.addNonvoter(leader, added)
		check.Eventually(t, time.Minute, "the import to fail", func() bool { return added.current().Failed() != nil })

		check.Equal(t, added.current().Status().AppliedIndex, 0)
		check.ErrorIs(t, leader.current().AddVoter(t.Context(), added.id), ErrNotCaughtUp)
		c.checkStillLeads(leader)

		c.crash(added)
		c.restart(added)
		check.Eventually(t, time.Minute, "the promotion", func() bool {
			return leader.current().AddVoter(t.Context(), added.id) == nil
		})
		c.checkStillLeads(leader)
	})
}

// In each case, the node has reported that it has caught up, and then stops replicating.
func TestAddVoter_RefusesNodeThatStoppedReplicating(t *testing.T) {
	for name, disturb := range map[string]func(c *cluster, leader, added *node) (repair func()){
		"crashed": func(c *cluster, _, added *node) func() {
			c.crash(added)
			return func() { c.restart(added) }
		},
		"stalled disk": func(_ *cluster, _, added *node) func() { return added.log.hangWrites() },
		"restarted during Raft's backoff": func(c *cluster, leader, added *node) func() {
			c.crash(added)
			for range 10 {
				c.checkStillLeads(leader)
			}
			c.restart(added)
			return func() {}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, leader, added := newClusterWithNonvoter(t)
				defer c.stop()
				c.addNonvoter(leader, added)
				c.awaitConvergence(time.Minute)

				repair := disturb(c, leader, added)
				err := leader.current().AddVoter(t.Context(), added.id)
				c.checkStillLeads(leader)
				repair()

				// The backoff may end just in time, and the promotion is then safe.
				if err != nil {
					check.ErrorIs(t, err, ErrNotCaughtUp)
				}

				check.Eventually(t, time.Minute, "the promotion", func() bool {
					return leader.current().AddVoter(t.Context(), added.id) == nil
				})
				c.checkStillLeads(leader)
			})
		})
	}
}

// The replacement of a voter begins with its removal.
func TestRemoveServer_WaitsForRemainingVoters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		defer c.stop()
		leader := c.awaitLeader(10 * time.Second)
		stalled, removed := c.others(leader)[0], c.others(leader)[1]

		resume := stalled.log.hangWrites()
		err := leader.current().RemoveServer(t.Context(), removed.id)
		resume()
		check.ErrorIs(t, err, ErrNotCaughtUp)

		check.NoError(t, leader.current().RemoveServer(t.Context(), removed.id))
		c.checkStillLeads(leader)
	})
}

package region

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/test/kit/check"
)

// sealed reports whether the newest seal covers all entries.
func (f *fakeState) sealed() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.s.Sealed == int64(len(f.s.Entries))
}

// TestARegionThatWasIdleIsSealed checks that a leader that restarts with everything sealed still seals new entries.
func TestARegionThatWasIdleIsSealed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		c.start()
		n := c.leader(10 * time.Second)
		check.Eventually(t, 10*time.Second, "the genesis to be sealed", n.fake().sealed)
		if err := n.current().Close(); err != nil {
			t.Fatal(err)
		}

		c.restart(n)
		c.leader(10 * time.Second)
		<-time.After(time.Minute)
		if err := n.propose(time.Second, "proof"); err != nil {
			t.Fatal(err)
		}

		check.Eventually(t, 10*time.Second, "the proof to be sealed", n.fake().sealed)
		c.stop()
	})
}

// TestWithheldSealsAreTriedRarely checks that seals without certificates do not fill the log of an isolated region, and
// that normal sealing resumes afterward.
func TestWithheldSealsAreTriedRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		c.start()
		n := c.leader(10 * time.Second)
		hold := func(full bool) {
			n.fake().mu.Lock()
			defer n.fake().mu.Unlock()
			n.fake().full = full
		}

		check.Eventually(t, 10*time.Second, "the genesis to be sealed", n.fake().sealed)
		hold(true)
		if err := n.propose(time.Second, "proof"); err != nil {
			t.Fatal(err)
		}

		before := n.current().Status().LastIndex
		<-time.After(time.Hour)
		if used := n.current().Status().LastIndex - before; used < 50 || used > 70 {
			t.Errorf("%d entries of the log in an hour", used)
		}
		if n.fake().sealed() {
			t.Fatal("nothing was withheld")
		}

		hold(false)
		check.Eventually(t, withheldSealInterval+10*time.Second, "the proof to be sealed", n.fake().sealed)
		c.stop()
	})
}

// TestALeaderTakesUpItsDutiesAfterATransferThatFailed lets a leadership transfer fail before the new leader's first
// barrier.
func TestALeaderTakesUpItsDutiesAfterATransferThatFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dead atomic.Pointer[raft.ServerID]
		var c *cluster
		c = newCluster(t, 3, func(id raft.ServerID, cfg *Config) {
			count := cfg.Hooks.Leading
			cfg.Hooks.Leading = func(leading bool) { // on a real node, this hook reads the state
				count(leading)
				if to := dead.Load(); leading && to != nil {
					go func() { _ = c.nodes[id].current().LeadershipTransfer(t.Context(), *to) }()
					<-time.After(20 * time.Millisecond)
				}
			}
		})

		c.start()
		l := c.leader(10 * time.Second)
		dead.Store(&l.id)
		c.net.isolate(l.id, c.ids, true)
		var next *node
		check.Eventually(t, 20*time.Second, "another leader", func() bool {
			for _, n := range c.others(l) {
				if n.current().IsLeader() {
					next = n
				}
			}
			return next != nil
		})

		<-time.After(10 * time.Second) // the transfer has failed by then
		if !next.current().IsLeader() {
			t.Fatal("it does not lead any more: the test does not test")
		}

		var err error
		for i := range 60 {
			if err = next.propose(time.Second, fmt.Sprint("proof ", i)); err == nil {
				break
			}
			<-time.After(time.Second)
		}

		if err != nil {
			t.Errorf("a minute later the leader (leading: %v) still takes no proof: %v", next.current().IsLeader(), err)
		}
		c.stop()
	})
}

// TestATransferOfAnEarlierLeadershipIsNotHeldAgainstTheNext checks that a write that Raft refused during a transfer
// does not affect another transfer a minute later.
func TestATransferOfAnEarlierLeadershipIsNotHeldAgainstTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		l := c.leader(10 * time.Second)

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

// TestTheVoterWhoseClockIsRightComesToLead has three clocks that have drifted apart. Only the voter with the middle one
// may add times to entries. The other two must not transfer leadership to each other.
func TestTheVoterWhoseClockIsRightComesToLead(t *testing.T) {
	for right := range 3 {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3, nil)
			c.start()
			c.leader(10 * time.Second)
			skew := 3 * time.Second
			for i, id := range c.ids {
				if i != right {
					c.nodes[id].skew.Store(int64(skew))
					skew = -skew
				}
			}

			<-time.After(10 * time.Second) // until the difference is noticed
			if l := c.leader(3 * time.Minute); l.id != c.ids[right] {
				t.Errorf("%s leads and stamps, and the clock of %s is right", l.id, c.ids[right])
			}

			terms := 0
			for _, n := range c.nodes {
				terms += n.terms()
			}

			if terms > 4 {
				t.Errorf("leadership changed %d times until %s had it", terms, c.ids[right])
			}
			c.stop()
		})
	}
}

// TestATransferThatFailedIsNotHeldAgainstTheNext lets a transfer fail and then has no writes until the next transfer.
func TestATransferThatFailedIsNotHeldAgainstTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		l := c.leader(10 * time.Second)
		check.Eventually(t, 10*time.Second, "the genesis to be sealed", l.fake().sealed)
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

// TestALeaderWhoseClockIsOffIsReplacedThoughTheBestIsBehind has a voter with the best clock that does not receive
// Raft's messages. Another voter with a good clock must become the leader.
func TestALeaderWhoseClockIsOffIsReplacedThoughTheBestIsBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c *cluster
		c = newCluster(t, 3, func(id raft.ServerID, cfg *Config) {
			ask := cfg.AskPeer
			cfg.AskPeer = func(ctx context.Context, of raft.ServerID) (Peer, error) {
				if c.net.reachable(id, of) {
					return ask(ctx, of)
				}
				return Peer{
					ClockMillis: time.Now().Add(time.Duration(c.nodes[of].skew.Load() - c.nodes[id].skew.Load())).UnixMilli(),
				}, nil
			}
		})

		c.start()
		l := c.leader(10 * time.Second)
		behind, next := c.others(l)[0], c.others(l)[1]
		c.net.isolate(behind.id, c.ids, true)
		if err := l.propose(time.Second, "proof"); err != nil {
			t.Fatal(err)
		}

		next.skew.Store(int64(-5 * time.Millisecond))
		l.skew.Store(int64(3 * time.Second))
		off := time.Now()
		for !next.current().IsLeader() && time.Since(off) < time.Minute {
			<-time.After(time.Second)
		}

		if took := time.Since(off); took > 20*time.Second {
			t.Errorf("after %v %s leads: %v", took, next.id, next.current().IsLeader())
		}
		c.stop()
	})
}

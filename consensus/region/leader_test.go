package region

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/test/kit/check"
)

// TestLeader_AcceptsProofsAfterFailedTransfer lets a leadership transfer fail before the new leader's first
// barrier.
func TestLeader_AcceptsProofsAfterFailedTransfer(t *testing.T) {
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
		l := c.awaitLeader(10 * time.Second)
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

// TestLeader_TransfersToMedianClock has three clocks that have drifted apart. Only the voter with the middle one
// may add times to entries. The other two must not transfer leadership to each other.
func TestLeader_TransfersToMedianClock(t *testing.T) {
	for right := range 3 {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3, nil)
			c.start()
			c.awaitLeader(10 * time.Second)
			skew := 3 * time.Second
			for i, id := range c.ids {
				if i != right {
					c.nodes[id].skew.Store(int64(skew))
					skew = -skew
				}
			}

			<-time.After(10 * time.Second) // until the difference is noticed
			if l := c.awaitLeader(3 * time.Minute); l.id != c.ids[right] {
				t.Errorf("%s leads and stamps, and the clock of %s is right", l.id, c.ids[right])
			}

			terms := 0
			for _, n := range c.nodes {
				terms += n.termsLed()
			}

			if terms > 4 {
				t.Errorf("leadership changed %d times until %s had it", terms, c.ids[right])
			}
			c.stop()
		})
	}
}

// TestLeader_TransfersElsewhereIfBestClockLags has a voter with the best clock that does not receive
// Raft's messages. Another voter with a good clock must become the leader.
func TestLeader_TransfersElsewhereIfBestClockLags(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c *cluster
		c = newCluster(t, 3, func(id raft.ServerID, cfg *Config) {
			ask := cfg.QueryPeer
			cfg.QueryPeer = func(ctx context.Context, of raft.ServerID) (Peer, error) {
				if c.net.reachable(id, of) {
					return ask(ctx, of)
				}
				return Peer{
					ClockMillis: time.Now().Add(time.Duration(c.nodes[of].skew.Load() - c.nodes[id].skew.Load())).UnixMilli(),
				}, nil
			}
		})

		c.start()
		l := c.awaitLeader(10 * time.Second)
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

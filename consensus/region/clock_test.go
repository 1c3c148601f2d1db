package region

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/test/kit/check"
)

func TestClockOffset(t *testing.T) {
	s := time.Second
	for name, c := range map[string]struct {
		others []time.Duration
		want   time.Duration
	}{
		"alone":                        {nil, 0},
		"all agree":                    {[]time.Duration{0, 0}, 0},
		"mine is slow":                 {[]time.Duration{9 * s, 10 * s}, 9 * s},
		"mine is fast":                 {[]time.Duration{-9 * s, -10 * s}, -9 * s},
		"one of three is off":          {[]time.Duration{0, 10 * s}, 0},
		"one other proves nothing":     {[]time.Duration{10 * s}, 0},
		"one other behind nothing too": {[]time.Duration{-10 * s}, 0},
		"two of four are ahead":        {[]time.Duration{0, 8 * s, 9 * s}, 0},
		"three of four are ahead":      {[]time.Duration{7 * s, 8 * s, 9 * s}, 7 * s},
		"of five":                      {[]time.Duration{s, 3 * s, 4 * s, 5 * s}, 3 * s},
	} {
		if got := clockOffset(c.others); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestClockSample_MeasuresJump(t *testing.T) {
	now := time.Now()
	at := func(t time.Time) clockSample { return clockSample{t, t.Round(0)} }
	if got := at(now).jumpUntil(at(now.Add(time.Hour))); got != 0 {
		t.Errorf("time that passes is a jump of %v", got)
	}
	sample := at(now)
	sample.wall = sample.wall.Add(-3 * time.Second) // as if the wall clock was set forward since then
	if got := sample.jumpUntil(at(now.Add(time.Minute))); got != 3*time.Second {
		t.Errorf("a clock set forward by 3 s: %v", got)
	}
}

// withSkewedClocks gives each node its own wall clock, which is wrong by node.skew.
func withSkewedClocks(c **cluster) func(id raft.ServerID, cfg *Config) {
	wall := func(id raft.ServerID) time.Time { return time.Now().Add(time.Duration((*c).nodes[id].skew.Load())) }
	return func(id raft.ServerID, cfg *Config) {
		cfg.WallClock = func() time.Time { return wall(id) }
		ask := cfg.QueryPeer
		cfg.QueryPeer = func(ctx context.Context, of raft.ServerID) (Peer, error) {
			peer, err := ask(ctx, of)
			peer.ClockMillis = wall(of).UnixMilli()
			return peer, err
		}
	}
}

// proposeAndMeasureSkew proposes a proof and returns how far the entry's time is ahead of the real time.
func (n *node) proposeAndMeasureSkew(proof string) (ahead time.Duration, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	receipts, err := propose(ctx, n.current(), []byte(proof))
	if err != nil {
		return 0, err
	}
	return time.Until(time.UnixMilli(receipts[0].TimeMillis)), nil
}

// TestClock_JumpNeverReachesTimestamps changes the leader's clock by an hour while proofs are committed, with three or
// two voters running. No entry may get the wrong time, because log time cannot go back.
func TestClock_JumpNeverReachesTimestamps(t *testing.T) {
	check.E2E(t)

	for i, jump := range []time.Duration{time.Hour, -time.Hour, time.Hour, -time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			var c *cluster
			c = newCluster(t, 3, func(id raft.ServerID, cfg *Config) { withSkewedClocks(&c)(id, cfg) })
			c.start()
			l := c.awaitLeader(10 * time.Second)
			if i >= 2 {
				c.net.isolate(c.others(l)[0].id, c.ids, true)
			}

			l.skew.Store(int64(jump))
			stamped := 0
			for p := range 3000 {
				for _, n := range c.nodes {
					if !n.current().IsLeader() {
						continue
					}

					ahead, err := n.proposeAndMeasureSkew(fmt.Sprint("proof ", p))
					if err != nil {
						continue
					}

					stamped++
					if ahead.Abs() > ClockOffMax {
						t.Fatalf("proof %d was stamped %v ahead", p, ahead)
					}
				}
				<-time.After(10 * time.Millisecond)
			}

			if stamped < 1000 {
				t.Errorf("%d proofs were stamped in half a minute: no voter whose clock is right took over", stamped)
			}
			c.stop()
		})
	}
}

// TestClock_SingleVoterFollowsJump lets the only voter's clock advance by a night while the process was suspended, and
// later corrects it by an hour. Every proof must be accepted at once, with the time of the clock.
func TestClock_SingleVoterFollowsJump(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c *cluster
		c = newCluster(t, 1, func(id raft.ServerID, cfg *Config) { withSkewedClocks(&c)(id, cfg) })
		c.start()
		n := c.awaitLeader(10 * time.Second)
		for _, skew := range []time.Duration{8 * time.Hour, 7 * time.Hour, 0} {
			n.skew.Store(int64(skew))
			if ahead, err := n.proposeAndMeasureSkew("at " + skew.String()); err != nil || (ahead-skew).Abs() > time.Second {
				t.Errorf("with a clock that is off by %v a proof is stamped %v ahead: %v", skew, ahead, err)
			}
		}

		c.stop()
	})
}

func TestClock_SkewedLeaderRejectsProofsAndTransfers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start()
		l := c.awaitLeader(10 * time.Second)
		l.skew.Store(int64(3 * time.Second))
		check.Eventually(t, 10*time.Second, "the leader to refuse", func() bool {
			return errors.Is(l.propose(time.Second, "stamped wrongly"), ErrNotCommitted)
		})
		check.Eventually(t, 20*time.Second, "another leader", func() bool { return !l.current().IsLeader() })
		now := c.awaitLeader(10 * time.Second)
		if now == l {
			t.Fatal("the node with the wrong clock leads and stamps")
		}
		c.stop()
	})
}

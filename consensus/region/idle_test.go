package region

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/test/kit/check"
)

// countedNetwork counts the bytes on the streams that a node opens, in both directions.
type countedNetwork struct {
	Network
	bytes *atomic.Int64
}

type countedConn struct {
	net.Conn
	bytes *atomic.Int64
}

func (n countedNetwork) Open(ctx context.Context, to raft.ServerID) (net.Conn, error) {
	c, err := n.Network.Open(ctx, to)
	return countedConn{c, n.bytes}, err
}

func (c countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.bytes.Add(int64(n))
	return n, err
}

func (c countedConn) Write(b []byte) (int, error) {
	c.bytes.Add(int64(len(b)))
	return c.Conn.Write(b)
}

func TestIdleRegion_SendsLittleAndWakesImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var bytes atomic.Int64
		c := newCluster(t, 3, func(_ raft.ServerID, cfg *Config) { cfg.Network = countedNetwork{cfg.Network, &bytes} })
		c.start()
		defer c.stop()

		leader := c.awaitLeader(10 * time.Second)
		<-time.After(5 * time.Second)
		bytes.Store(0)
		<-time.After(time.Minute)
		if perSecond := bytes.Load() / 60; perSecond > 900 || leader.termsLed() != 1 || !leader.current().IsLeader() {
			t.Errorf("Raft moves %d bytes a second in %d terms, want at most 900 in one", perSecond, leader.termsLed())
		}

		// A proof takes one round trip, and the followers hear of its commit within two CommitTimeouts.
		check.NoError(t, leader.propose(3*c.net.latency, "after the pause"))
		<-time.After(100*time.Millisecond + c.net.latency)
		for _, follower := range c.others(leader) {
			if missed := follower.fakeState().missingProofs([]string{"after the pause"}); len(missed) > 0 {
				t.Errorf("%s has not applied the proof", follower.id)
			}
		}

		// A follower that restarts needs the commit index again, although nothing is new.
		<-time.After(5 * time.Second)
		restarted := c.others(leader)[0]
		c.crash(restarted)
		c.restart(restarted)
		check.Eventually(t, 2*time.Second, "the commit index", func() bool {
			return restarted.current().Status().CommitIndex > 0
		})
	})
}

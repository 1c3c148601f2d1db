package discover

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/test/kit/testhosts"
)

// workstation is a running finder with three voters.
type workstation struct {
	*Finder
	t         *testing.T
	asks      atomic.Int64
	byzantine atomic.Pointer[testhosts.Node] // it was removed, and does not say so
	nodes     []*testhosts.Node
}

func newWorkstation(t *testing.T) *workstation {
	t.Helper()
	r, log := testhosts.InMemory(t, 3, 0), slog.New(slog.DiscardHandler)
	l := &workstation{t: t, nodes: r.Nodes}
	var named []peer.AddrInfo
	for _, n := range r.Nodes {
		named = append(named, peer.AddrInfo{ID: n.ID(), Addrs: n.Host.Addrs()})
		m, err := p2p.NewPeerManager(n.Host, n.Access, p2p.PeerManagerConfig{
			Logger: log,
			Voters: func(from int64, _ func(peer.ID) []string) ([]byte, error) {
				l.asks.Add(1)
				var res response
				if liar := l.byzantine.Load(); liar != nil && liar != n {
					res.Changes = []change{voterChange(r.Fed.Operator("a", hour), action.VoterRemove, liar.Key.Public())}
				}
				return answerWith(res, r.Fed.LogKeys["a"], from)
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = m.Close() })
	}

	l.Finder = NewFinder(r.NewHost(t, fsmtest.Key("workstation")), r.Fed.Document, "a", named, nil)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { l.Run(ctx, func([]byte) error { return nil }, log) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return l
}

// request returns the voter that a request goes to, and then waits.
func (l *workstation) request(active bool, wait time.Duration) peer.ID {
	l.t.Helper()
	id, err := l.Voter(l.t.Context())
	if err != nil {
		l.t.Fatal(err)
	}
	l.Use(id, active)()
	<-time.After(wait)
	synctest.Wait()
	return id
}

func (l *workstation) expect(when string, conns int, asks int64) {
	l.t.Helper()
	if c, a := len(l.host.Network().Conns()), l.asks.Swap(0); c != conns || a != asks {
		l.t.Errorf("%s: %d connections and %d questions, want %d and %d", when, c, a, conns, asks)
	}
}

func TestConnectionsOnlyWhileNeeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newWorkstation(t)
		<-time.After(time.Hour)
		l.expect("without a request", 0, 0)
		first := l.request(true, time.Second)
		l.expect("after the first record", 1, 3)
		if l.request(false, lingerActive-2*time.Second) != first {
			t.Error("an active client has changed its voter")
		}

		l.expect("after a poll of an active client", 1, 0)
		<-time.After(time.Minute)
		l.expect("after the work", 0, 0)
		var used []peer.ID
		for range 3 {
			used = append(used, l.request(false, time.Minute))
			l.expect("after a poll", 0, 1)
		}

		slices.Sort(used)
		if len(slices.Compact(used)) != 3 {
			t.Errorf("three polls went to %v, want each voter", used)
		}

		done := l.Use(l.request(false, 0), false)
		<-time.After(time.Hour)
		l.expect("during a long response", 1, 1)
		done()
		<-time.After(time.Second)
		l.request(false, time.Second)
		l.expect("after a long absence", 0, 3)
	})
}

func TestARemovedVoterIsLeft(t *testing.T) {
	for name, c := range map[string]struct {
		active   bool
		wait     time.Duration
		requests int
	}{
		"while active": {true, time.Second, int(roundIntervalActive/time.Second) + 1},
		"while idle":   {false, time.Minute, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newWorkstation(t)
				liar := l.request(c.active, c.wait)
				l.byzantine.Store(l.nodes[slices.IndexFunc(l.nodes, func(n *testhosts.Node) bool { return n.ID() == liar })])
				for i := range c.requests + 5 {
					if l.request(c.active, c.wait) == liar && i >= c.requests {
						t.Fatalf("request %d after its removal still goes to the voter", i+1)
					}
				}
			})
		})
	}
}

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
	queries   atomic.Int64
	byzantine atomic.Pointer[testhosts.Node] // it was removed, and does not say so
	nodes     []*testhosts.Node
}

func newWorkstation(t *testing.T) *workstation {
	t.Helper()
	r, log := testhosts.InMemory(t, 3, 0), slog.New(slog.DiscardHandler)
	ws := &workstation{t: t, nodes: r.Nodes}
	var named []peer.AddrInfo
	for _, n := range r.Nodes {
		named = append(named, peer.AddrInfo{ID: n.ID(), Addrs: n.Host.Addrs()})
		m, err := p2p.NewPeerManager(n.Host, n.Access, p2p.PeerManagerConfig{
			Logger: log,
			Voters: func(from int64, _ func(peer.ID) []string) ([]byte, error) {
				ws.queries.Add(1)
				var res response
				if liar := ws.byzantine.Load(); liar != nil && liar != n {
					res.Changes = []change{voterChange(r.Fed.Operator("a", hour), action.VoterRemove, liar.Key.Public())}
				}
				return encodeResponse(res, r.Fed.LogKeys["a"], from)
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = m.Close() })
	}

	ws.Finder = NewFinder(r.NewHost(t, fsmtest.Key("workstation")), r.Fed.Document, "a", named, nil)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { ws.Run(ctx, func([]byte) error { return nil }, log) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return ws
}

// sendRequest simulates one request, waits, and returns the voter that the request went to.
func (w *workstation) sendRequest(active bool, wait time.Duration) peer.ID {
	w.t.Helper()
	id, err := w.Voter(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	w.Use(id, active)()
	<-time.After(wait)
	synctest.Wait()
	return id
}

func (w *workstation) assertCounts(when string, conns int, queries int64) {
	w.t.Helper()
	if c, a := len(w.host.Network().Conns()), w.queries.Swap(0); c != conns || a != queries {
		w.t.Errorf("%s: %d connections and %d requests, want %d and %d", when, c, a, conns, queries)
	}
}

func TestFinder_ConnectsOnlyWhileNeeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ws := newWorkstation(t)
		<-time.After(time.Hour)
		ws.assertCounts("without a request", 0, 0)
		first := ws.sendRequest(true, time.Second)
		ws.assertCounts("after the first record", 1, 3)
		if ws.sendRequest(false, lingerActive-2*time.Second) != first {
			t.Error("an active client has changed its voter")
		}

		ws.assertCounts("after a poll of an active client", 1, 0)
		<-time.After(time.Minute)
		ws.assertCounts("after the work", 0, 0)
		var used []peer.ID
		for range 3 {
			used = append(used, ws.sendRequest(false, time.Minute))
			ws.assertCounts("after a poll", 0, 1)
		}

		slices.Sort(used)
		if len(slices.Compact(used)) != 3 {
			t.Errorf("three polls went to %v, want each voter", used)
		}

		done := ws.Use(ws.sendRequest(false, 0), false)
		<-time.After(time.Hour)
		ws.assertCounts("during a long response", 1, 1)
		done()
		<-time.After(time.Second)
		ws.sendRequest(false, time.Second)
		ws.assertCounts("after a long absence", 0, 3)
	})
}

func TestFinder_LeavesRemovedVoter(t *testing.T) {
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
				ws := newWorkstation(t)
				liar := ws.sendRequest(c.active, c.wait)
				ws.byzantine.Store(ws.nodes[slices.IndexFunc(ws.nodes, func(n *testhosts.Node) bool { return n.ID() == liar })])
				for i := range c.requests + 5 {
					if ws.sendRequest(c.active, c.wait) == liar && i >= c.requests {
						t.Fatalf("request %d after its removal still goes to the voter", i+1)
					}
				}
			})
		})
	}
}

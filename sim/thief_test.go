package sim

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// removeAndSteal removes a bootstrap voter. Its thief then serves the true ledger as the voter had it, and says that it
// is current. The thief uses only the node's key.
func (w *testbed) removeAndSteal(t *testing.T, thief *world.Node) (stop func()) {
	t.Helper()
	m, err := w.readLedgerAs(thief, thief.Region, w.Voters(thief.Region))
	if err != nil {
		t.Fatal(err)
	}

	honest := w.Voters(thief.Region)[(thief.Index+1)%w.Config.Voters]
	var proof *pci.Envelope
	w.WithOperator(thief.Region, func(o *fsmtest.Sender) {
		proof = o.Sign(action.RegionVoter, map[string]any{"region": thief.Region, "op": "remove", "node": federation.Key(thief.Key.Public()).String()}, "")
	})
	if err := world.Refusal(honest.Submit(t.Context(), proof.Canonical())); err != nil {
		t.Fatal(err)
	}
	<-time.After(20 * time.Second) // virtual time
	w.awaitAttested(t, 2*time.Minute, thief.Region, w.mustSubmit(t, thief.Region, 1))

	access := p2p.NewAccess(p2p.AccessConfig{Region: thief.Region})
	if err := access.SetDocument(w.Fed.Document); err != nil {
		t.Fatal(err)
	}
	srv := follow.Serve(follow.ServerConfig{
		Host: thief.Host, Access: access, Region: thief.Region, Logger: slog.New(slog.DiscardHandler),
		Source: follow.Source{
			Feed: follow.NewFeed(m.Size()),
			Age:  func() time.Duration { return 0 },
			Read: func(read func(*fsm.View) error) error { return fsm.WithView(m, read) },
		},
		Mirror: func(string) (follow.Source, bool) { return follow.Source{}, false },
	})
	return func() { _, _ = srv.Close(), m.Close() }
}

// readLedgerAs reads a region's whole ledger with a node's key.
func (w *testbed) readLedgerAs(n *world.Node, region string, from []*world.Node) (*fsm.Machine, error) {
	m, err := fsm.Open(store.NewMemory(), fsm.Config{Region: region, Own: w.Fed.Document})
	if err != nil {
		return nil, err
	}

	var peers []peer.ID
	for _, v := range from {
		if v != n {
			peers = append(peers, v.ID)
		}
	}

	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	follower, err := follow.New(follow.Config{
		Host:        n.Host,
		Region:      region,
		Replica:     m,
		Foreign:     true,
		Peers:       func() []peer.ID { return peers },
		OnAdvance:   func(int64, bool) {},
		OnExecuted:  func(*entry.Seal) {},
		OnRefused:   func(*follow.Refusal) error { return nil },
		OpenEntries: follow.ParseEntries,
		Wall:        time.Now,
		Metrics:     prometheus.NewRegistry(),
		Logger:      slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return nil, err
	}

	// It follows until the context ends. The caller looks at how far it came.
	if err := follower.Run(ctx); ctx.Err() == nil {
		return m, err
	}
	return m, nil
}

// rollingRestart restarts the other voters of the thief's region one after the other, as an upgrade does.
func (w *testbed) rollingRestart(t *testing.T, thief *world.Node) {
	for _, n := range w.Voters(thief.Region) {
		if n == thief {
			continue
		}
		if err := n.Stop(); err != nil {
			t.Fatal(err)
		}

		<-time.After(10 * time.Second) // virtual time
		if err := n.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		<-time.After(10 * time.Second) // virtual time
	}
}

func TestVoterChange_RemovedBootstrapVoterCannotStopCertificates(t *testing.T) {
	check.E2E(t)

	for _, seed := range []uint64{3} {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withTestbed(t, func(c *world.Config) { c.Voters, c.Seed = 5, seed }, func(t *testing.T, w *testbed) {
				w.awaitAttested(t, 20*time.Second, "a", w.mustSubmit(t, "a", 3))
				thief := w.Voters("a")[slices.IndexFunc(w.Voters("a"), func(n *world.Node) bool { return n != w.Leader("a") })]
				defer w.removeAndSteal(t, thief)()

				w.rollingRestart(t, thief)
				index, began := w.mustSubmit(t, "a", 1), time.Now()
				limit := 3 * time.Minute
				for !w.isAttested("a", index) && time.Since(began) < limit {
					<-time.After(time.Second) // virtual time
				}

				if !w.isAttested("a", index) {
					st, _ := w.Leader("b").Running().Status()
					t.Errorf("no certificate after %v; b says: %+v", limit, st.Regions[0])
				} else {
					t.Logf("attested after %v", time.Since(began))
				}

				if err := thief.Stop(); err != nil {
					t.Fatal(err)
				}
				w.awaitAttested(t, 2*time.Minute, "a", index)
			})
		})
	}
}

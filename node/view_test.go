package node

import (
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/consensus/certcache"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/internal/testregion"
	"github.com/bizra/bizra/p2p"
)

// TestAStartingNodeKnowsNothing: a starting node must not claim to be up to date. Otherwise, members that start together could
// follow each other in a circle.
func TestAStartingNodeKnowsNothing(t *testing.T) {
	if age := new(Node).age(); age < 24*time.Hour {
		t.Errorf("it says that it knew all %v ago", age)
	}
}

// nodeOf returns a node that does not run. Its state is that of a test region.
func nodeOf(t *testing.T, r *testregion.Region) *Node {
	t.Helper()
	n := &Node{cfg: Config{}.withDefaults(), home: &Home{Identity: Identity{Region: r.Name}}, log: slog.New(slog.DiscardHandler), registry: prometheus.NewRegistry(),
		access: p2p.NewAccess(p2p.AccessConfig{Region: r.Name}), feed: follow.NewFeed(0), certificates: certcache.New()}
	if err := n.access.SetDocument(r.Machine.InForce()); err != nil {
		t.Fatal(err)
	}
	n.state, n.metrics = &state{node: n}, newMetrics(n)
	n.state.setCurrent(&sharedMachine{machine: r.Machine}, r.Machine.Size())
	return n
}

package sim

import (
	"errors"
	"maps"
	"sync"
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// TestPeerFault_EclipseWithoutVictimIsSkipped: the only read replica of a region cannot surround itself.
func TestPeerFault_EclipseWithoutVictimIsSkipped(t *testing.T) {
	withTestbed(t, func(c *world.Config) { c.ReadReplicas = 1 }, func(t *testing.T, w *testbed) {
		fault, err := NewFault(FaultConfig{Kind: "eclipse"})
		if err != nil {
			t.Fatal(err)
		}

		err = fault.Begin(w)
		if !errors.Is(err, errNoTarget) {
			t.Fatalf("got %v, want %v", err, errNoTarget)
		}
		if fault.affects(fault.victims[0]) {
			t.Error("the fault still holds its attacker")
		}
	})
}

// TestPeerFault_SybilPeersDependOnlyOnSeed checks that two runs of a plan have the same peers, including those that a
// fault adds.
func TestPeerFault_SybilPeersDependOnlyOnSeed(t *testing.T) {
	check.E2E(t)

	senders := func() map[peer.ID]bool {
		var mu sync.Mutex
		seen := map[peer.ID]bool{}
		tap := func(from, _ peer.ID, _ protocol.ID, _ []byte) {
			mu.Lock()
			defer mu.Unlock()
			seen[from] = true
		}

		simulateFaults(t, tap, "{kind: sybil}", "{kind: sybil}")
		return seen
	}

	const want = 8 + 2 + 2 // the nodes, and the strangers of each fault
	first, second := senders(), senders()
	if len(first) != want || !maps.Equal(first, second) {
		t.Errorf("two runs had the senders %v and %v, want the same %d", first, second, want)
	}
}

package members

import (
	"encoding/hex"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testnet"
)

// TestHeartbeatInterval_GrowsWithRegion checks that the total traffic of a region stays bounded.
func TestHeartbeatInterval_GrowsWithRegion(t *testing.T) {
	for nodes, want := range map[int]time.Duration{
		0: 10 * time.Second, 1: 10 * time.Second, fullRateNodes: 10 * time.Second, fullRateNodes + 1: 20 * time.Second,
		100: 40 * time.Second, 300: 2 * time.Minute, MembersMax: heartbeatIntervalMax,
	} {
		if got := heartbeatInterval(nodes); got != want {
			t.Errorf("each of %d nodes beats every %v, want %v", nodes, got, want)
		}
	}
	runFederation(t, 25, func(t *testing.T, _ *testnet.Net, nodes map[string][]*node) {
		testnet.Advance(time.Minute) // until the roster has arrived
		n := nodes["a"][20]
		n.service.mu.Lock()
		defer n.service.mu.Unlock()
		if got := n.service.table.members[n.Host.ID()].heartbeat.interval(); got != 20*time.Second {
			t.Errorf("a read replica of 28 beats every %v, want 20 s", got)
		}
		if heard := len(n.service.table.members); heard != 1 {
			t.Errorf("a read replica heard %d heartbeats itself, want its own only", heard)
		}
	})
}

func TestTable_IsBounded(t *testing.T) {
	now := time.Now()
	table := newTable(30 * time.Second)
	for i := range MembersMax + 1 {
		id := peer.ID(hex.EncodeToString([]byte{byte(i), byte(i >> 8)}))
		if ok := table.addHeartbeat(id, &heartbeat{Seq: 1, EveryMillis: 10000}, now); ok != (i < MembersMax) {
			t.Fatalf("member %d taken: %v", i, ok)
		}
	}

	if !table.addHeartbeat(peer.ID(hex.EncodeToString([]byte{0, 0})), &heartbeat{Seq: 2, EveryMillis: 10000}, now) {
		t.Error("a full table takes no news of those in it")
	}

	for i := range federation.RegionsMax + 1 {
		if ok := table.addDigest(&digest{Region: string(rune(i + 1)), Seq: 1}, now); ok != (i < federation.RegionsMax) {
			t.Fatalf("region %d taken: %v", i, ok)
		}
	}

	if d := table.buildDigest(now, func(peer.ID) bool { return false }); len(d.Members) != DigestMembersMax || d.Alive != MembersMax {
		t.Errorf("the digest names %d nodes and counts %d", len(d.Members), d.Alive)
	}
}

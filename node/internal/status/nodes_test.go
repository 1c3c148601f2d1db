package status

import (
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/sdk/wire"
)

func TestFirstReadReplicas_KeepsLocalAndDownNodes(t *testing.T) {
	for _, count := range []int{wire.ListedReadReplicasMax, wire.ListedReadReplicasMax + 1} {
		nodes := []wire.NodeStatus{
			{Name: "y", NodeKey: "own", State: wire.NodeUp},
			{Name: "z", State: wire.NodeDown},
		}
		for len(nodes) < count {
			nodes = append(nodes, wire.NodeStatus{Name: fmt.Sprint("m", len(nodes)), State: wire.NodeUp})
		}

		want := slices.Clone(nodes[:2])
		listed := firstReadReplicas(nodes, "own")
		if len(listed) != wire.ListedReadReplicasMax || !slices.Equal(listed[len(listed)-2:], want) {
			t.Errorf("of %d read replicas, these are listed: %v", count, listed)
		}
	}
}

func TestLatestFirst_ListsNewAddressFirst(t *testing.T) {
	const moved, listed, listedQUIC = "/ip4/10.0.0.9/tcp/1", "/ip4/10.0.0.1/tcp/1", "/ip4/10.0.0.1/udp/1/quic-v1"
	got := latestFirst([]string{moved, listed}, []string{listed, listedQUIC})
	if want := []string{moved, listed, listedQUIC}; !slices.Equal(got, want) {
		t.Errorf("the addresses are %v, want %v", got, want)
	}
}

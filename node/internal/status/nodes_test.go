package status

import (
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/sdk/wire"
)

func TestAFullListOfReadReplicasHasThisNodeAndThoseThatAreDown(t *testing.T) {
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

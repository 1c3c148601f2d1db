package node

import (
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

// TestPeers_RestartedVoterRemembersReadReplicas: the address book is read before the ledger is open. Read replicas that
// restart while no voter runs find each other only through it.
func TestPeers_RestartedVoterRemembersReadReplicas(t *testing.T) {
	check.E2E(t)

	dir, fed := newVoterDataDir(t)
	voter := startNode(t, dir)
	awaitReady(t, voter)
	operator := fed.Operator("a", time.Now().UnixMilli())
	replica := startNode(t, admitReadReplica(t, fed, operator, voter), voter.Addresses()...)
	awaitReady(t, replica)
	closeNode(t, replica)
	closeNode(t, voter)
	voter = startNode(t, dir)
	defer closeNode(t, voter)
	check.Eventually(t, check.Patience, "the voter knows the read replica", func() bool {
		return slices.Contains(voter.access.OwnRegion(), replica.host.ID())
	})
}

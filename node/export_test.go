package node

import "github.com/bizra/bizra/client"

// Tests that run fsck are in package node_test, because package offline imports this one. They use these helpers.
var (
	NewHome     = newHome
	StartNode   = startNode
	CloseNode   = closeNode
	AwaitReady  = awaitReady
	AwaitRegion = awaitRegion
)

func (n *Node) LedgerSize() int64                   { return n.ledgerSize() }
func (n *Node) RegionStatus() []client.RegionStatus { return n.regionStatus() }

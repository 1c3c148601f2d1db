// Package node assembles and runs one node of a region.
//
// A node is a voter or a read replica. A voter runs Raft around the state machine. A read replica follows the region's
// ledger, replays its entries, serves reads and forwards proofs. It becomes a voter when an operator adds it and the
// leader sends it the region's keys.
//
// [Start] starts the parts in order, and [Node.Close] stops them in reverse order. A node that cannot continue closes
// [Node.Failed].
//
// The package reads the configuration, constructs the parts and connects them. [Node] holds that wiring, and small
// unexported types own the state of each subsystem, such as certificateTracker, peering and pruning.
//
// The protocols and their decisions are in fsm, p2p, gossip and the packages under consensus. Package node/datadir
// manages the node's data directory, node/internal/status reports readiness, findings and metrics, and node/recovery
// works on the data directory of a stopped node.
package node

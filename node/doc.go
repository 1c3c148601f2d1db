// Package node assembles and runs one node of a region.
//
// A node is a voter or a member. A voter runs Raft around the state machine. A member follows the region's ledger,
// executes its entries, answers reads and forwards proofs. It becomes a voter when an operator adds it and the leader
// sends it the region's keys.
//
// [Start] starts the parts in order, and [Node.Close] stops them in reverse order. A node that cannot continue closes
// [Node.Failed].
//
// The package has the configuration, the home (the node's data directory), and the adapters between the parts: the API's
// backend, status and metrics. It also decides when the node is ready, which peers may submit proofs, and when the region
// may sign. The protocols are in fsm, p2p, gossip and the packages under consensus.
// Package node/offline works on the home of a node that is not running.
package node

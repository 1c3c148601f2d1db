// Package gossip broadcasts messages among the nodes of a federation: checkpoints, cosignatures, certificates,
// evidence, patterns and liveness. It runs GossipSub (go-libp2p-pubsub) with its own limits.
//
// Delivery is best effort: a message may be lost, duplicated or hours late. Nodes can also fetch everything important
// over a stream. [Router.Announce] retransmits a message when a peer may have missed it.
//
// The package guarantees:
//   - A [Handler] validates each payload before it is delivered or relayed. The result depends on the payload, not on
//     its sender.
//   - Message IDs are hashes of topic and content. A peer cannot suppress a message by sending it first, or on another
//     topic.
//   - All sizes, rates, queues and tables are bounded; docs/spec/network.md lists them.
//   - A peer that sends invalid, excessive or repeated messages loses score. If its behavior becomes abnormal, it is
//     muted for a while and then readmitted on probation. [Router.PeerStatus] reports the reasons.
//   - A certificate crosses each link between regions at most once. Its author sends it to all connected peers; from
//     there it is relayed inside each region only.
//   - A node that receives nothing from other regions reports it ([Router.LocalOnly]).
//
// The package does not interpret payloads, open connections or know about Raft and consensus. Its subpackages members
// and patterns handle the topics that need no consensus.
package gossip

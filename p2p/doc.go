// Package p2p connects the nodes of a federation. It provides the libp2p host, access control by protocol, requests and
// responses over streams, the join protocol, and a [PeerManager] that keeps a node connected.
//
//   - A node's identity is its Ed25519 key. Its peer ID contains the public key.
//   - [Access.Allow] alone decides who may use which protocol. [Serve] and [ServeStream] call it before they read a
//     request, and again while a stream stays open. Refusals are logged at most once a minute for each peer.
//   - Every message, stream, connection, table, file and wait has a limit.
//   - Addresses and peer IDs received from others are hints. A peer proves only its own identity.
//
// The package doesn't interpret the messages of Raft or of the ledger. It has no relay, no NAT hole punching and no
// DHT.
package p2p

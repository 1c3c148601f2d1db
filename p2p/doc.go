// Package p2p connects the nodes of a federation. It provides the libp2p host, access control by protocol, requests and
// responses over streams, the join protocol, and a [PeerManager] that keeps a node connected.
//
//   - A node's identity is its Ed25519 key. Its peer ID contains the public key.
//   - [Access.Allow] alone decides who may use which protocol. [Serve] and [ServeStream] call it before they read a
//     request, and again while a stream stays open. Denials are logged at most once a minute for each peer.
//   - All messages, streams, connections, tables, files and waits are bounded.
//   - Addresses and peer IDs received from others are hints. A peer proves only its own identity.
//
// The package doesn't interpret Raft or ledger messages, and does not support relays, NAT hole punching or a DHT.
package p2p

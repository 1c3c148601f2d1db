// Package p2p connects the nodes of a federation. It provides the libp2p host, access control by protocol, requests and
// responses over streams, the join protocol, and a [PeerManager] that keeps a node connected.
//
//   - A node's identity is its Ed25519 key. Its peer ID contains the public key.
//   - [Access.Allow] alone decides who may use which protocol. [Serve] and [ServeStream] call it before they read a
//     request, and again while a stream stays open. Denials are logged at most once a minute for each peer.
//   - All messages, streams, connections, tables, files and waits are bounded.
//   - Addresses and peer IDs received from others are hints. A peer proves only its own identity.
//
// The files, by job:
//   - Building the host (host.go, assemble.go, tls.go, peerstore.go).
//   - Addresses (address.go, addressbook.go, ownaddresses.go, dns.go).
//   - Roles, and who may use which protocol (access.go, protocol.go, directory.go, readreplicas.go, histories.go,
//     refusal.go).
//   - Limits on strangers and clients (outsiders.go, unauthorized.go, clients.go, pressure.go).
//   - Requests and streams (call.go, serve.go, frame.go, conn.go, http.go).
//   - Joining, and asking for access (join.go, joinserver.go, introduction.go, accessrequest.go).
//   - Dialing (dial.go, dialer.go, identify.go).
//   - Staying connected (peermanager.go, dialtargets.go, hostnetwork.go, silence.go, peers.go).
//
// The package doesn't interpret Raft or ledger messages, and does not support relays, NAT hole punching or a DHT.
package p2p

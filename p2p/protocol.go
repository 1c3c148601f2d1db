package p2p

import (
	"github.com/libp2p/go-libp2p/core/protocol"
)

// The protocols between nodes. A change that an old node would misread needs a new version. [Rules] defines who may use
// which.
const (
	ProtocolRaft      protocol.ID = "/bizra/raft/1.0.0"      // Raft RPCs; raw stream
	ProtocolSubmit    protocol.ID = "/bizra/submit/1.0.0"    // proofs forwarded to the leader
	ProtocolHTTP      protocol.ID = "/bizra/http/1.0.0"      // the HTTP API, reached by multiaddr; raw stream
	ProtocolEntries   protocol.ID = "/bizra/entries/1.0.0"   // ledger entries for followers; raw stream
	ProtocolJoin      protocol.ID = "/bizra/join/1.0.0"      // the federation document and peers
	ProtocolPending   protocol.ID = "/bizra/pending/1.0.0"   // the pending join requests of a voter
	ProtocolBootstrap protocol.ID = "/bizra/bootstrap/1.0.0" // the first login, before a region exists
	ProtocolStatus    protocol.ID = "/bizra/status/1.0.0"    // clock, applied index, checkpoints, state of Raft
	ProtocolRead      protocol.ID = "/bizra/read/1.0.0"      // the log index for a linearizable read
	ProtocolKeys      protocol.ID = "/bizra/keys/1.0.0"      // the region's keys
	ProtocolAttest    protocol.ID = "/bizra/attest/1.0.0"    // checkpoints, cosignatures and certificates

	ProtocolMirror       protocol.ID = "/bizra/mirror/1.0.0"       // consistency proofs and vouchers from a mirror
	ProtocolRecover      protocol.ID = "/bizra/recover/1.0.0"      // a region's ledger, from another region's mirror
	ProtocolReadmission  protocol.ID = "/bizra/readmission/1.0.0"  // a recovered region's request to be readmitted
	ProtocolCertificates protocol.ID = "/bizra/certificates/1.0.0" // the latest certificate of each region
	ProtocolPatterns     protocol.ID = "/bizra/patterns/1.0.0"     // the patterns that a node stores
	ProtocolAnchors      protocol.ID = "/bizra/anchors/1.0.0"      // the chain from the root of the tree to the region
	ProtocolGossip       protocol.ID = "/bizra/gossip/1.0.0"       // GossipSub 1.2 under our own name; raw stream
)

package node

import (
	"context"

	"github.com/bizra/bizra/consensus/mirrorfetch"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

// mirrorFetches returns the service by which another region recovers its ledger from this node's mirror.
func (n *Node) mirrorFetches() *mirrorfetch.Server {
	return &mirrorfetch.Server{
		Region:      n.dataDir.Identity.Region,
		Document:    n.Document,
		Read:        n.ledgers.readLedger,
		Snapshots:   n.stores.mirrorSnapshots,
		Certificate: n.certificates.newestCertificate,
		Vouch: func(ctx context.Context, version int64, point *checkpoint.Checkpoint) (certificate.Voucher, error) {
			return n.mirrorQueries().Vouch(ctx, version, point)
		},
		Voters:    n.peers.otherVoterAddresses,
		OnRequest: n.onMirrorRequest,
		Wall:      n.cfg.Env.Wall,
	}
}

// onMirrorRequest shows the operators that a recovery waits for their approval.
func (n *Node) onMirrorRequest(origin string, key federation.Key) {
	if n.takesRequests() {
		n.admission.Pending.Add(auth.PendingRequest{Key: key, Role: grant.Recovery, Owner: origin})
	}
}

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

// newMirrorFetchServer returns the service by which another region recovers its ledger from this node's mirror.
func (n *Node) newMirrorFetchServer() *mirrorfetch.Server {
	return &mirrorfetch.Server{
		Region:      n.dataDir.Identity.Region,
		Document:    n.Document,
		Read:        n.ledgers.readLedger,
		Snapshots:   n.stores.mirrorSnapshots,
		Certificate: n.certificates.latestCertificate,
		Vouch: func(ctx context.Context, version int64, point *checkpoint.Checkpoint) (certificate.Voucher, error) {
			return n.newMirrorQueryService().Vouch(ctx, version, point)
		},
		Voters:           n.peers.otherVoterAddresses,
		OnApprovalNeeded: n.onMirrorFetchRequest,
		Wall:             n.cfg.Env.Wall,
	}
}

// onMirrorFetchRequest adds a pending access request. It shows the operators that a recovering region awaits their
// approval to read the mirror of its ledger.
func (n *Node) onMirrorFetchRequest(origin string, key federation.Key) {
	if n.acceptsAccessRequests() {
		n.admission.Pending.Add(auth.PendingRequest{Key: key, Role: grant.Recovery, Owner: origin})
	}
}

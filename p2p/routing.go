package p2p

import (
	"context"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/protocol"
)

// A node stays connected to only some voters, but must be able to call any of them, because any can become its region's
// leader. libp2p dials only the addresses in its peerstore, where they expire within minutes. So the host looks up a
// voter's addresses before each dial.

// Connect implements [host.Host]. If the peer is a voter, its ID is enough.
func (h *assembledHost) Connect(ctx context.Context, to peer.AddrInfo) error {
	h.loadVoterAddresses(to.ID)
	return h.BasicHost.Connect(ctx, to)
}

// NewStream implements [host.Host]. If the peer is a voter, it need not be connected.
func (h *assembledHost) NewStream(ctx context.Context, p peer.ID, protocols ...protocol.ID) (network.Stream, error) {
	h.loadVoterAddresses(p)
	return h.BasicHost.NewStream(ctx, p, protocols...)
}

// loadVoterAddresses copies the addresses of p from the peer manager to the peerstore, if p is a disconnected voter of
// any region. It skips read replicas, which may be behind NAT, so that a call to one fails without a dial timeout.
func (h *assembledHost) loadVoterAddresses(p peer.ID) {
	pm := h.peerManager.Load()
	if pm == nil || Connected(h, p) {
		return
	}

	if role := pm.access.Role(p); role == Voter || role == Foreign {
		h.Peerstore().AddAddrs(p, pm.knownAddresses(p), peerstore.TempAddrTTL)
	}
}

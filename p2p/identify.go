package p2p

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/sec"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/protocol/federation"
)

// Identifier is a host that can discover which peer listens at an address. The hosts of [NewHost] and of the simulator
// implement it.
type Identifier interface {
	// Identify is [Identify] for one address.
	Identify(ctx context.Context, address ma.Multiaddr, found func(peer.AddrInfo))
}

// Identify discovers which peers listen at addresses without /p2p, such as those of voters that have been replaced. It
// tries every IP address of a DNS name. It calls found for each response as it arrives, possibly concurrently, and
// returns when all addresses have responded or ctx is done.
//
// The first address of a result is the one that responded. If it was resolved from a DNS name, the name follows.
//
// A result is only a hint. [Connect] proves the ID, and the caller must then verify that it can trust that node.
func Identify(ctx context.Context, h host.Host, addresses []ma.Multiaddr, found func(peer.AddrInfo)) {
	identifier, ok := h.(Identifier)
	if !ok {
		return
	}

	var dialing sync.WaitGroup
	for _, address := range addresses {
		dialing.Go(func() { identifier.Identify(ctx, address, found) })
	}
	dialing.Wait()
}

// IsName reports whether an address begins with a DNS name.
func IsName(address ma.Multiaddr) bool {
	return len(address) > 0 && slices.Contains([]int{ma.P_DNS, ma.P_DNS4, ma.P_DNS6}, address[0].Code())
}

// Identify implements [Identifier]. It resolves an address, and calls found for each other node that listens at one of
// its IP addresses. The result lists that IP address first, and then the DNS name, if any.
func (h *assembledHost) Identify(ctx context.Context, address ma.Multiaddr, found func(peer.AddrInfo)) {
	// Ignore the error: the failed dial that led to this call already reports a name that does not resolve.
	resolved, _ := h.resolver.ResolveDNSComponent(ctx, address, dnsAddressesMax)

	// Dial the IP addresses concurrently, so that an unresponsive one does not delay the others.
	var dialing sync.WaitGroup
	for _, at := range resolved {
		dialing.Go(func() {
			id := h.peerIDAt(ctx, at)
			if _, err := NodeKey(id); err == nil && id != h.ID() {
				found(peer.AddrInfo{ID: id, Addrs: appendDialable([]ma.Multiaddr{at}, address)})
			}
		})
	}
	dialing.Wait()
}

// peerIDAt returns the ID that the peer at a resolved address presents, or "" if none responds.
func (h *assembledHost) peerIDAt(ctx context.Context, address ma.Multiaddr) peer.ID {
	for _, conn := range h.Network().Conns() {
		if conn.RemoteMultiaddr().Equal(address) {
			return conn.RemotePeer()
		}
	}

	transport := h.swarm.TransportForDialing(address)
	if transport == nil {
		return ""
	}

	// libp2p can only dial a given peer ID. So dial a random one, and read the actual ID from the mismatch error. The
	// handshake aborts before this host has revealed its own key.
	var randomKey federation.Key
	_, _ = rand.Read(randomKey[:]) // it never fails
	conn, err := transport.Dial(ctx, address, PeerID(randomKey))
	if err == nil {
		_ = conn.Close()
	}

	mismatch, _ := errors.AsType[sec.ErrPeerIDMismatch](err)
	return mismatch.Actual
}

// startVoterSearch starts to identify the nodes that now listen at the addresses of this region's voters, if this node
// is a read replica that is connected to no voter. They may all have been replaced while it was stopped. Only one
// search runs at a time, in the background.
func (pm *PeerManager) startVoterSearch() {
	voters := pm.ownVoters()
	if slices.Contains(voters, pm.network.self()) || slices.ContainsFunc(voters, pm.network.isConnected) {
		return
	}
	if !pm.isSearching.CompareAndSwap(false, true) {
		return
	}

	var addresses []ma.Multiaddr
	for _, id := range voters {
		addresses = append(addresses, pm.knownAddresses(id)...)
	}
	for _, bootstrapAddrs := range pm.bootstrap {
		addresses = append(addresses, bootstrapAddrs...)
	}

	pm.wg.Go(func() {
		defer pm.isSearching.Store(false)

		ctx, cancel := context.WithTimeout(pm.ctx, ProbeTimeout)
		defer cancel()
		pm.network.identify(ctx, ma.Unique(addresses), pm.onNodeIdentified)
	})
}

// onNodeIdentified handles a node that was found at a voter's address. If it is a known voter, its addresses are
// stored. Otherwise it may have replaced that voter, and [Histories] checks the changes of the region's voters. Removed
// (retired) voters are ignored.
func (pm *PeerManager) onNodeIdentified(node peer.AddrInfo) {
	switch {
	case pm.access.isRetired(node.ID):
	case pm.access.Role(node.ID) != Voter:
		pm.cfg.Histories.OnNodeFound(node.ID, addrStrings(node.Addrs))
	case pm.book.Learn(node.ID, addrStrings(node.Addrs)):
		pm.onNewAddress(node.ID)
	}
}

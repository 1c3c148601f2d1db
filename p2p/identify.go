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

// Identifier is a host that can find out who listens at an address. Those of [NewHost] and of the simulator can.
type Identifier interface {
	// Identify is [Identify] for one address.
	Identify(ctx context.Context, address ma.Multiaddr, found func(peer.AddrInfo))
}

// Identify finds out who listens at addresses without /p2p, such as those of voters that have been replaced. It tries
// every IP address of a DNS name. It calls found for each response as it arrives, possibly concurrently, and returns
// when all addresses have responded or the context has ended.
//
// The first address of a result is the one that responded. If that came from a name, the name follows.
//
// A result is only a hint. [Connect] proves the ID, and the caller must then verify that the node is one it can trust.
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

// Identify implements [Identifier].
func (h *assembledHost) Identify(ctx context.Context, address ma.Multiaddr, found func(peer.AddrInfo)) {
	// The dial that has failed before this one reports a name that does not resolve.
	resolved, _ := h.resolver.ResolveDNSComponent(ctx, address, dnsAddressesMax)

	// Each IP address gets its own dial, so that a silent one does not delay the others.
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

// peerIDAt returns the ID that the peer at an IP address shows, or "".
//
// libp2p only dials a given peer, so this dials one that does not exist, and reads the actual ID from the error. The
// handshake ends before this host has shown its own key.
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

	var randomKey federation.Key
	_, _ = rand.Read(randomKey[:]) // it never fails
	conn, err := transport.Dial(ctx, address, PeerID(randomKey))
	if err == nil {
		_ = conn.Close()
	}

	mismatch, _ := errors.AsType[sec.ErrPeerIDMismatch](err)
	return mismatch.Actual
}

// startVoterSearch asks who has the addresses of this region's voters now, if this read replica reaches none of them.
// They may all have been replaced while it was stopped. It returns at once.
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

// onNodeIdentified handles a node that has the address of a voter.
func (pm *PeerManager) onNodeIdentified(node peer.AddrInfo) {
	switch {
	case pm.access.isRetired(node.ID):
	case pm.access.Role(node.ID) != Voter:
		pm.cfg.Histories.Found(node.ID, addrStrings(node.Addrs))
	case pm.book.Learn(node.ID, addrStrings(node.Addrs)):
		pm.onNewAddress(node.ID)
	}
}

package p2p

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	ma "github.com/multiformats/go-multiaddr"
	"golang.org/x/sync/singleflight"
)

// hintsPerDialMax is the number of addresses of one peer that libp2p dials concurrently. With more, addresses that
// never respond could keep it from trying the right one.
const hintsPerDialMax = 8

// dialer chooses the addresses at which a node's host dials other nodes.
//
// A node stays connected to only some voters, but must be able to call any of them, because any can become a leader. So
// the dialer looks up the addresses for each dial.
//
// It trusts the addresses from the peer itself, the federation document and --join. All others are hints, which a
// Byzantine region may have chosen. libp2p never gets both kinds at once: it ranks addresses by its own rules, so hints
// could use up the time of every dial, or route the connection through a proxy.
type dialer struct {
	host    *assembledHost
	manager *PeerManager
	running singleflight.Group // by peer ID, because concurrent dials would mix their addresses in the peerstore
}

// Connect implements [host.Host]. On a host with a [PeerManager], a voter's ID is enough, and to.Addrs are only hints.
func (h *assembledHost) Connect(ctx context.Context, to peer.AddrInfo) error {
	d := h.dialer.Load()
	if d == nil || Connected(h, to.ID) {
		return h.BasicHost.Connect(ctx, to)
	}

	// Don't look up a read replica for a mere call. It may be behind NAT, where the dial would only time out.
	role := d.manager.access.Role(to.ID)
	if len(to.Addrs) == 0 && role != Voter && role != Foreign {
		return h.BasicHost.Connect(ctx, to)
	}
	return d.connect(ctx, to)
}

// NewStream implements [host.Host]. Unless ctx forbids dialing, it first calls [assembledHost.Connect].
func (h *assembledHost) NewStream(ctx context.Context, p peer.ID, protocols ...protocol.ID) (network.Stream, error) {
	if noDial, _ := network.GetNoDial(ctx); !noDial && h.dialer.Load() != nil {
		if err := h.Connect(ctx, peer.AddrInfo{ID: p}); err != nil {
			return nil, err
		}
		ctx = network.WithNoDial(ctx, "already dialed")
	}
	return h.BasicHost.NewStream(ctx, p, protocols...)
}

// connect starts a dial, or joins the running one, and waits until it or ctx ends.
func (d *dialer) connect(ctx context.Context, to peer.AddrInfo) error {
	// The dial outlives ctx. Otherwise, callers with short timeouts would never get as far as the hints.
	dialCtx := d.manager.ctx
	if isForced, reason := network.GetForceDirectDial(ctx); isForced {
		dialCtx = network.WithForceDirectDial(dialCtx, reason)
	}

	done := d.running.DoChan(string(to.ID), func() (any, error) { return nil, d.dial(dialCtx, to) })
	select {
	case result := <-done:
		return result.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// dial connects to a peer at a trusted address if possible, and otherwise at a hint.
func (d *dialer) dial(ctx context.Context, to peer.AddrInfo) error {
	// Other packages leave hints in the peerstore, which dialOnly clears.
	stored := d.host.Peerstore().Addrs(to.ID)
	defer d.host.Peerstore().AddAddrs(to.ID, stored, peerstore.TempAddrTTL)

	trusted := d.manager.trustedAddresses(to.ID)
	hints := parseDialable(addrStrings(slices.Concat(d.manager.knownAddresses(to.ID), to.Addrs, stored)))
	hints = slices.DeleteFunc(hints, func(a ma.Multiaddr) bool { return ma.Contains(trusted, a) })

	timeout := d.manager.timing.dialTimeout
	if len(trusted) == 0 && len(hints) > 0 {
		sample := d.sampleHints(ctx, hints)
		if len(sample) == 0 {
			return &swarm.DialError{Peer: to.ID, Cause: swarm.ErrNoGoodAddresses}
		}
		return d.dialOnly(ctx, to.ID, sample, timeout)
	}

	// During libp2p's backoff, the hints have failed recently too.
	err := d.dialOnly(ctx, to.ID, trusted, timeout)
	if err == nil || errors.Is(err, swarm.ErrDialBackoff) {
		return err
	}

	found, probeErr := Probe(ctx, to.ID, addrStrings(d.sampleHints(ctx, hints)))
	if probeErr != nil {
		return err
	}

	// The peer may have started only now, and the hint may be a proxy that was waiting for it. So prefer the trusted
	// addresses once more.
	clearDialBackoff(d.host, to.ID)
	if d.dialOnly(ctx, to.ID, trusted, ProbeTimeout) == nil {
		return nil
	}
	return d.dialOnly(ctx, to.ID, parseDialable([]string{found}), timeout)
}

// dialOnly dials a peer at addrs, and at no other address.
func (d *dialer) dialOnly(ctx context.Context, p peer.ID, addrs []ma.Multiaddr, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	d.host.Peerstore().ClearAddrs(p)
	return d.host.BasicHost.Connect(ctx, peer.AddrInfo{ID: p, Addrs: addrs})
}

// sampleHints returns up to [hintsPerDialMax] IP addresses from hints, which it shuffles. Each chosen hint gets an
// equal share, so that a DNS name with many records cannot displace the others.
func (d *dialer) sampleHints(ctx context.Context, hints []ma.Multiaddr) []ma.Multiaddr {
	shuffle(hints)
	hints = hints[:min(len(hints), hintsPerDialMax)]

	// Resolve the names concurrently, so that slow ones don't add up.
	resolved := make([][]ma.Multiaddr, len(hints))
	var lookups sync.WaitGroup
	for i, hint := range hints {
		lookups.Go(func() {
			addrs, _ := d.host.resolver.ResolveDNSComponent(ctx, hint, dnsAddressesMax) // a hint may be wrong
			shuffle(addrs)
			resolved[i] = addrs[:min(len(addrs), hintsPerDialMax/len(hints))]
		})
	}

	lookups.Wait()
	return slices.Concat(resolved...)
}

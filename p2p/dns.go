package p2p

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/bizra/bizra/internal/lru"
	"github.com/bizra/bizra/internal/periodic"
)

const (
	dnsTimeoutMin   = time.Second // for the first lookup of a name
	dnsTimeoutMax   = 8 * time.Second
	dnsFailuresMax  = 1024 // failed names to remember
	dnsRetryMin     = time.Second
	dnsRetryMax     = 30 * time.Second
	dnsAddressesMax = 16 // for one name
)

// dnsResolver resolves the names in multiaddrs for libp2p.
//
// libp2p resolves all names of a peer before it dials any of its addresses. If a DNS server doesn't respond, a node
// could not even reach peers whose IP addresses it knows. So lookups have a short timeout, and a name that failed is
// not looked up again for some time.
type dnsResolver struct {
	resolver ipResolver
	failed   lru.Cache[string, dnsFailure] // by address family and name
}

// ipResolver is implemented by [net.Resolver].
type ipResolver interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}

type dnsFailure struct {
	count   int // consecutive failures
	retryAt time.Time
	err     error
}

var _ network.MultiaddrDNSResolver = (*dnsResolver)(nil)

func newDNSResolver(r ipResolver) *dnsResolver {
	return &dnsResolver{resolver: r, failed: lru.New[string, dnsFailure](dnsFailuresMax)}
}

// ResolveDNSAddr implements [network.MultiaddrDNSResolver]. Nodes don't use /dnsaddr; see [ParseAddress].
func (r *dnsResolver) ResolveDNSAddr(context.Context, peer.ID, ma.Multiaddr, int, int) ([]ma.Multiaddr, error) {
	return nil, nil
}

// ResolveDNSComponent implements [network.MultiaddrDNSResolver]. It resolves the DNS name at the start of an address,
// and returns one multiaddr for each IP address, up to limit. It returns an address without a name unchanged.
func (r *dnsResolver) ResolveDNSComponent(
	ctx context.Context, address ma.Multiaddr, limit int,
) ([]ma.Multiaddr, error) {
	family, ok := map[int]string{ma.P_DNS: "ip", ma.P_DNS4: "ip4", ma.P_DNS6: "ip6"}[address[0].Protocol().Code]
	if !ok {
		return []ma.Multiaddr{address}, nil
	}

	ips, err := r.lookup(ctx, family, address[0].Value())
	if err != nil {
		return nil, err
	}

	var resolved []ma.Multiaddr
	for _, ip := range ips[:min(len(ips), limit, dnsAddressesMax)] {
		m, err := manet.FromIP(ip.Unmap().AsSlice())
		if err != nil {
			return nil, fmt.Errorf("address %v of %s: %w", ip, address[0].Value(), err)
		}
		resolved = append(resolved, append(m, address[1:]...))
	}

	return resolved, nil
}

// lookup resolves a name with a short timeout. After a failure, it returns the cached error until a backoff has passed,
// because libp2p dials none of a peer's addresses while it waits for a name.
func (r *dnsResolver) lookup(ctx context.Context, family, name string) ([]netip.Addr, error) {
	// A peer can have this node look up any name. If that has no IPv6 address, its IPv4 address must stay usable.
	key := family + "/" + name
	last, _ := r.failed.Get(key)
	if time.Now().Before(last.retryAt) {
		return nil, last.err
	}

	// Double the timeout after each failure, in case the server is only slow.
	lookupCtx, cancel := context.WithTimeout(ctx, periodic.Backoff(dnsTimeoutMin, dnsTimeoutMax, last.count+1))
	defer cancel()

	ips, err := r.resolver.LookupNetIP(lookupCtx, family, name)
	switch {
	case err == nil:
		r.failed.Remove(key)
	case ctx.Err() == nil: // otherwise the caller gave up, and the name may be fine
		last.count++
		last.retryAt = time.Now().Add(periodic.Vary(periodic.Backoff(dnsRetryMin, dnsRetryMax, last.count)))
		last.err = err
		r.failed.Add(key, last)
	}

	return ips, err
}

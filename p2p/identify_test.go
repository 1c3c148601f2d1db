package p2p

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

// staticResolver resolves every name to the same IP addresses.
type staticResolver []string

func (r staticResolver) LookupNetIP(context.Context, string, string) (ips []netip.Addr, _ error) {
	for _, text := range r {
		ips = append(ips, netip.MustParseAddr(text))
	}
	return ips, nil
}

func TestIdentify_FindsListenerWithoutRevealingID(t *testing.T) {
	check.E2E(t)

	for _, listen := range []string{"/ip4/127.0.0.1/tcp/0", "/ip4/127.0.0.1/udp/0/quic-v1"} {
		server, client := newHost(t, fsmtest.Key("server"), listen), newHostWith(t, Config{Key: fsmtest.Key("client")})

		var found []peer.ID
		Identify(t.Context(), client, server.Addrs(), func(node peer.AddrInfo) { found = append(found, node.ID) })
		if !slices.Equal(found, []peer.ID{server.ID()}) {
			t.Errorf("at %s it found %v, want %v", listen, found, server.ID())
		}
		if slices.Contains(server.Peerstore().Peers(), client.ID()) {
			t.Errorf("at %s the listener has learned the client's ID", listen)
		}
	}
}

// The first record of the name accepts a connection, and then stays silent.
func TestIdentify_TriesEveryDNSRecord(t *testing.T) {
	check.E2E(t)

	server := newHost(t, fsmtest.Key("server"), "/ip4/127.0.0.1/tcp/0")
	port := server.Addrs()[0][1].Value()
	silent, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "[::1]:"+port)
	if err == nil { // without IPv6, the first record only fails
		defer silent.Close()
	}

	client := newHostWith(t, Config{Key: fsmtest.Key("client")})
	client.(*assembledHost).resolver.resolver = staticResolver{"::1", "127.0.0.1"}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	name := ma.StringCast("/dns/region.example/tcp/" + port)
	var found peer.AddrInfo
	Identify(ctx, client, []ma.Multiaddr{name}, func(node peer.AddrInfo) {
		found = node
		cancel()
	})

	want := []string{server.Addrs()[0].String(), name.String()}
	if found.ID != server.ID() || !slices.Equal(addrStrings(found.Addrs), want) {
		t.Errorf("it found %v, want %v at %v", found, server.ID(), want)
	}
}

package p2p

import (
	"fmt"
	"net"
	"slices"
	"testing"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

// dockerHostAddresses returns the addresses of a machine with one network card and six Docker networks, which sort before it.
func dockerHostAddresses(card string) (addresses []string) {
	for n := 17; n < 23; n++ {
		addresses = append(addresses, fmt.Sprintf("/ip4/172.%d.0.1/tcp/4420", n), fmt.Sprintf("/ip4/172.%d.0.1/udp/4420/quic-v1",
			n))
	}
	return append(addresses, card)
}

func TestSortByInterface(t *testing.T) {
	const lan, second, public, loopback = "/ip4/192.168.1.7/tcp/4420", "/ip4/192.168.2.7/tcp/4420", "/ip4/203.0.114.7/tcp/4420", "/ip4/127.0.0.1/tcp/4420"
	interfaces := []net.IP{net.ParseIP("192.168.1.7"), net.ParseIP("127.0.0.1"), net.ParseIP("192.168.2.7")}
	for n := 17; n < 23; n++ {
		interfaces = append(interfaces, net.ParseIP(fmt.Sprintf("172.%d.0.1", n)))
	}

	var addrs []ma.Multiaddr
	for _, a := range append([]string{loopback, second, lan, public}, dockerHostAddresses("/dns4/eu1.example.org/tcp/4420")...) {
		addrs = append(addrs, ma.StringCast(a))
	}

	got := addrStrings(sortByInterface(addrs, interfaces))
	if want := []string{public, "/dns4/eu1.example.org/tcp/4420", lan, second, "/ip4/172.17.0.1/tcp/4420"}; !slices.Equal(got[:len(want)], want) || got[len(got)-1] != loopback {
		t.Errorf("sorted to %v, want %v… and loopback last", got, want)
	}
}

type fakeConn struct {
	network.Conn
	local, remote string
}

func (c fakeConn) LocalMultiaddr() ma.Multiaddr  { return ma.StringCast(c.local) }
func (c fakeConn) RemoteMultiaddr() ma.Multiaddr { return ma.StringCast(c.remote) }
func (c fakeConn) Stat() network.ConnStats       { return network.ConnStats{} }

// TestSortInUseFirst: the public address and the bridges would fill the list, but only the LAN connects
// the nodes.
func TestSortInUseFirst(t *testing.T) {
	const public, lan = "/ip4/203.0.114.7/tcp/4420", "/ip4/192.168.1.12/tcp/4420"
	quic, routes := fakeConn{local: "/ip4/0.0.0.0/udp/4420/quic-v1", remote: "/ip4/192.168.1.11/udp/4420/quic-v1"}, 0
	for name, c := range map[string]struct {
		conns []network.Conn
		want  string
	}{
		"no connection": {nil, public},
		"TCP": {
			[]network.Conn{fakeConn{local: "/ip4/192.168.1.12/tcp/50000", remote: "/ip4/192.168.1.11/tcp/4420"}},
			lan,
		},
		"QUIC": {slices.Repeat([]network.Conn{quic}, routeLookupsMax+1), lan},
		"this machine": {
			[]network.Conn{fakeConn{local: "/ip4/172.17.0.1/tcp/4420", remote: "/ip4/172.17.0.1/tcp/50000"}},
			public,
		},
	} {
		var addrs []ma.Multiaddr
		for _, a := range append([]string{public}, dockerHostAddresses(lan)...) {
			addrs = append(addrs, ma.StringCast(a))
		}

		got := addrStrings(sortInUseFirst(addrs, c.conns, func(net.IP) net.IP {
			routes++
			return net.ParseIP("192.168.1.12")
		}))
		if got[0] != c.want || !slices.Contains(got[:2], public) {
			t.Errorf("%s: %v, want %s first, and the public address after it at the latest", name, got, c.want)
		}
	}

	if routes != routeLookupsMax {
		t.Errorf("%d routes were looked up, want %d", routes, routeLookupsMax)
	}
}

// Node c advertises more addresses than b stores, and only the last one can be dialed from other machines.
func TestPeerManager_FindsNodeWithManyBridges(t *testing.T) {
	check.E2E(t)

	checkGoroutineLeaks(t)
	fed := fsmtest.New(1, 3)
	a := newHost(t, fed.Nodes["a"][0])
	b := newHost(t, fed.Nodes["a"][1])
	c := newHost(t, fed.Nodes["a"][2])
	pmB := startPeerManager(t, b, newAccess(t, "a", fed.Document), PeerManagerConfig{})
	connect(t, c, b)
	advertised := dockerHostAddresses(c.Addrs()[0].String())
	var response joinResponse
	if err := Call(t.Context(), c, b.ID(), ProtocolJoin, &joinRequest{Region: "a", Addresses: advertised, NoDocument: true}, &response); err != nil {
		t.Fatal(err)
	}
	if known := pmB.book.Addresses(c.ID()); len(known) != AddressesMax || !known[0].Equal(c.Addrs()[0]) {
		t.Errorf("b knows %v, want %v first", known, c.Addrs()[0])
	}

	startPeerManager(t, a, newAccess(t, "a", fed.Document), PeerManagerConfig{Bootstrap: []string{joinAddress(b)}})
	check.Eventually(t, patience, "a finds c by what b knows", func() bool { return areConnected(a, c) })
}

func TestSortObservedFirst(t *testing.T) {
	check.E2E(t)

	server, client := newHost(t, fsmtest.Key("server")), newHost(t, fsmtest.Key("client"))
	connect(t, client, server)
	elsewhere, here := "/ip4/172.17.0.1/tcp/4420", "/ip4/127.0.0.1/tcp/4420"
	at := func(h host.Host) string { return h.Addrs()[0].String() }
	for name, c := range map[string]struct {
		got, want []string
	}{
		"the dialer keeps the address that worked": {
			sortObservedFirst(client, server.ID(), []string{elsewhere, here}), []string{at(server), here, elsewhere},
		},
		"the dialed node sees the host": {
			sortObservedFirst(server, client.ID(), []string{elsewhere, here}), []string{here, elsewhere},
		},
		"nothing else is known about a stranger": {
			sortObservedFirst(server, idOf(t, fsmtest.Key("x")), []string{elsewhere, here}), []string{elsewhere, here},
		},
	} {
		if !slices.Equal(c.got, c.want) {
			t.Errorf("%s: %v, want %v", name, c.got, c.want)
		}
	}
}

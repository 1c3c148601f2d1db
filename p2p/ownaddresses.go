package p2p

import (
	"net"
	"slices"
	"strings"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
)

// A machine can have many addresses that other machines can't dial. Each Docker network, for example, adds one that is
// valid only on this machine. Nodes send and store at most [AddressesMax] addresses of a node, so the most useful ones
// must come first:
//
//  1. the remote address of its connections, as other nodes see it ([sortObservedFirst])
//  2. the addresses through which it is connected to other machines
//  3. public addresses, names, and the addresses of the default routes
//  4. other interfaces in the system's order, with the bridges of containers and virtual machines last
//  5. loopback

// OwnAddresses returns up to [AddressesMax] addresses of a host, most useful first.
func OwnAddresses(h host.Host) []string {
	var own []ma.Multiaddr
	for _, a := range sortByUsefulness(h.Addrs(), h.Network()) {
		if len(own) < AddressesMax {
			own = appendDialable(own, a)
		}
	}
	return addrStrings(own)
}

// announcedAddresses limits the addresses that libp2p advertises to the [AddressesMax] most useful ones. Peers dial all
// of them, a few at a time, so useless ones delay a connection. n is nil while the host starts.
func announcedAddresses(addrs []ma.Multiaddr, n network.Network) []ma.Multiaddr {
	if len(addrs) <= AddressesMax {
		return addrs
	}
	return sortByUsefulness(slices.Clone(addrs), n)[:AddressesMax]
}

// sortByUsefulness sorts this node's own addresses in place, with those first that other machines can most likely dial:
// the ones in use by n's connections, then public ones, then the rest by interface. n may be nil.
func sortByUsefulness(addrs []ma.Multiaddr, n network.Network) []ma.Multiaddr {
	if len(addrs) < 2 {
		return addrs
	}
	addrs = sortByInterface(addrs, interfaceIPs())
	if n == nil {
		return addrs
	}
	return sortInUseFirst(addrs, n.Conns(), sourceIPFor)
}

// routeLookupsMax limits the route lookups of sortInUseFirst. A node may have hundreds of connections.
const routeLookupsMax = 16

// sortInUseFirst moves to the front the addresses whose IP is the local end of a connection to another machine. It
// reorders both addrs and conns. route is [sourceIPFor], except in tests.
func sortInUseFirst(addrs []ma.Multiaddr, conns []network.Conn, route func(net.IP) net.IP) []ma.Multiaddr {
	// Connections that this node dialed come first, so that unauthorized peers cannot use up the lookups.
	slices.SortStableFunc(conns, func(a, b network.Conn) int {
		return int(b.Stat().Direction) - int(a.Stat().Direction)
	})

	inUse := map[string]bool{}
	routes := 0
	for _, c := range conns {
		local, err1 := manet.ToIP(c.LocalMultiaddr())
		remote, err2 := manet.ToIP(c.RemoteMultiaddr())
		if err1 != nil || err2 != nil || remote.IsLoopback() || remote.Equal(local) {
			continue
		}

		// QUIC uses one socket for all interfaces, so only the route reveals the local address.
		if local.IsUnspecified() && routes < routeLookupsMax {
			local = route(remote)
			routes++
		}
		inUse[local.String()] = true
	}

	rank := func(a ma.Multiaddr) int {
		if ip, err := manet.ToIP(a); err == nil && inUse[ip.String()] {
			return 0
		}
		return 1
	}

	slices.SortStableFunc(addrs, func(x, y ma.Multiaddr) int { return rank(x) - rank(y) })
	return addrs
}

// sourceIPFor returns the local IP address that the system would use to reach ip, or nil if there is no route.
func sourceIPFor(ip net.IP) net.IP {
	c, err := net.DialUDP("udp", nil, &net.UDPAddr{IP: ip, Port: 9}) // sends nothing; it only selects a route
	if err != nil {
		return nil
	}
	defer c.Close()
	if local, ok := c.LocalAddr().(*net.UDPAddr); ok {
		return local.IP
	}
	return nil
}

// sortByInterface sorts addresses in place: public addresses and DNS names, then the IP addresses in interfaces in that
// order, then any others, then loopback.
func sortByInterface(addrs []ma.Multiaddr, interfaces []net.IP) []ma.Multiaddr {
	rank := func(a ma.Multiaddr) int {
		ip, err := manet.ToIP(a)
		switch {
		case err != nil || manet.IsPublicAddr(a):
			return -1 // includes names
		case ip.IsLoopback():
			return len(interfaces) + 1
		}

		if i := slices.IndexFunc(interfaces, ip.Equal); i >= 0 {
			return i
		}
		return len(interfaces)
	}

	slices.SortStableFunc(addrs, func(x, y ma.Multiaddr) int { return rank(x) - rank(y) })
	return addrs
}

// interfaceIPs returns the machine's IP addresses: first those of the default routes, then the others by interface. It
// omits the bridges of containers and virtual machines.
func interfaceIPs() (ips []net.IP) {
	for _, destination := range []string{"192.0.2.1", "2001:db8::1"} { // reserved for documentation
		if ip := sourceIPFor(net.ParseIP(destination)); ip != nil {
			ips = append(ips, ip)
		}
	}

	interfaces, _ := net.Interfaces() // without them, only the order is worse
	for _, i := range interfaces {
		if isVirtualBridge(i.Name) {
			continue
		}
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if n, ok := a.(*net.IPNet); ok {
				ips = append(ips, n.IP)
			}
		}
	}

	return ips
}

// isVirtualBridge guesses by its name whether an interface leads only to the containers or virtual machines of this
// machine.
func isVirtualBridge(name string) bool {
	prefixes := []string{"docker", "br-", "virbr", "cni", "podman", "lxcbr", "lxdbr"}
	return slices.ContainsFunc(prefixes, func(prefix string) bool {
		return strings.HasPrefix(name, prefix)
	})
}

// sortObservedFirst ranks the addresses of a connected peer by how likely they are to work. It returns the addresses
// that this node has dialed, then those in sent whose IP address matches one of the peer's connections, then the rest
// of sent, which is the list that the peer has advertised.
func sortObservedFirst(h host.Host, p peer.ID, sent []string) []string {
	var dialed, hostPrefixes []string
	for _, c := range h.Network().ConnsToPeer(p) {
		remote, _ := peer.SplitAddr(c.RemoteMultiaddr())
		if len(remote) == 0 {
			continue
		}
		if c.Stat().Direction == network.DirOutbound && !slices.Contains(dialed, remote.String()) {
			dialed = append(dialed, remote.String())
		}
		hostPrefixes = append(hostPrefixes, remote[:1].String()+"/")
	}

	isOnObservedHost := func(address string) bool {
		return slices.ContainsFunc(hostPrefixes, func(host string) bool { return strings.HasPrefix(address, host) })
	}

	var observed, rest []string
	for _, address := range sent {
		switch {
		case slices.Contains(dialed, address):
		case isOnObservedHost(address):
			observed = append(observed, address)
		default:
			rest = append(rest, address)
		}
	}

	return slices.Concat(dialed, observed, rest)
}

// AddressOf returns an address that identifies the process at the other end of a connection, for display.
// listenAddresses are those that the process has advertised.
func AddressOf(c network.Conn, listenAddresses []string) string {
	remote := c.RemoteMultiaddr()

	// An inbound connection may come from an ephemeral port, so prefer a listen address on the same host.
	if c.Stat().Direction == network.DirInbound {
		for _, a := range parseDialable(listenAddresses) {
			if a[:1].Equal(remote[:1]) {
				return a.String()
			}
		}
	}
	return remote.String()
}

// FullAddresses is [OwnAddresses] with /p2p/ID at the end of each.
func FullAddresses(h host.Host) (list []string) {
	for _, a := range OwnAddresses(h) {
		list = append(list, a+"/p2p/"+h.ID().String())
	}
	return list
}

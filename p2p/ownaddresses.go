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

// announcedAddresses returns the addresses that libp2p sends to others. Peers dial all of them, a few at a time, so
// useless ones cost time. The network is nil while the host starts.
func announcedAddresses(addrs []ma.Multiaddr, n network.Network) []ma.Multiaddr {
	if len(addrs) <= AddressesMax {
		return addrs
	}
	return sortByUsefulness(slices.Clone(addrs), n)[:AddressesMax]
}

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

// routeLookupsMax limits the routes that sortInUseFirst looks up. A node may have hundreds of connections.
const routeLookupsMax = 16

// sortInUseFirst moves the addresses to the front through which this machine is connected to others. route is
// [sourceIPFor].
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
		if local.IsUnspecified() && routes < routeLookupsMax { // QUIC has one socket for all interfaces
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

// sourceIPFor returns the address from which this machine reaches another one, or nil.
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

// sortByInterface puts public addresses first, then those of the interfaces in the given order, then loopback.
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
// leaves out bridges.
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

// sortObservedFirst sorts the addresses that a connected peer sent of itself: first those that this node dialed, then
// those with the IP address that its connections come from, then the rest.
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

// AddressOf names the process at the other end of a connection for people. listens has the addresses that the process
// has sent.
func AddressOf(c network.Conn, listenAddresses []string) string {
	remote := c.RemoteMultiaddr()
	if c.Stat().Direction == network.DirInbound { // its port may be a random one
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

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

// A machine can have many addresses that other machines can't dial. Each Docker network, for example, adds one that is valid only on
// this machine. Nodes send and store at most [AddressesMax] addresses of a node, so the most useful ones must come first:
//
//  1. the remote address of its connections, as other nodes see it ([observedFirst])
//  2. public addresses, names, and the addresses of the default routes
//  3. other interfaces in the system's order, which has network cards before virtual bridges
//  4. loopback

// OwnAddresses returns up to [AddressesMax] addresses of a host, most useful first.
func OwnAddresses(h host.Host) []string {
	var own []ma.Multiaddr
	for _, a := range byUsefulness(h.Addrs()) {
		if len(own) < AddressesMax {
			own = appendDialable(own, a)
		}
	}
	return texts(own)
}

// announced returns the addresses that libp2p sends to others. Peers dial all of them, a few at a time, so useless ones cost time.
func announced(addrs []ma.Multiaddr) []ma.Multiaddr {
	if len(addrs) <= AddressesMax {
		return addrs
	}
	return byUsefulness(slices.Clone(addrs))[:AddressesMax]
}

func byUsefulness(addrs []ma.Multiaddr) []ma.Multiaddr {
	if len(addrs) < 2 {
		return addrs
	}
	return sortAddresses(addrs, interfaceIPs())
}

// sortAddresses puts public addresses first, then those of the interfaces in the given order, then loopback.
func sortAddresses(addrs []ma.Multiaddr, interfaces []net.IP) []ma.Multiaddr {
	place := func(a ma.Multiaddr) int {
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
	slices.SortStableFunc(addrs, func(x, y ma.Multiaddr) int { return place(x) - place(y) })
	return addrs
}

// interfaceIPs returns the machine's IP addresses: first those of the default routes, then the others by interface.
func interfaceIPs() (ips []net.IP) {
	// Connecting a UDP socket sends nothing; it only selects a route. These addresses are reserved for documentation.
	for _, somewhere := range []string{"192.0.2.1:9", "[2001:db8::1]:9"} {
		c, err := net.Dial("udp", somewhere)
		if err != nil {
			continue // no route
		}
		if local, ok := c.LocalAddr().(*net.UDPAddr); ok {
			ips = append(ips, local.IP)
		}
		_ = c.Close()
	}
	all, err := net.InterfaceAddrs()
	if err != nil {
		return ips // without the rest, only the order is worse
	}
	for _, a := range all {
		if n, ok := a.(*net.IPNet); ok {
			ips = append(ips, n.IP)
		}
	}
	return ips
}

// observedFirst sorts the addresses that a connected peer sent of itself: first those that this node dialled, then those with the IP
// address that its connections come from, then the rest.
func observedFirst(h host.Host, p peer.ID, sent []string) []string {
	var dialled, hosts []string
	for _, c := range h.Network().ConnsToPeer(p) {
		remote, _ := peer.SplitAddr(c.RemoteMultiaddr())
		if len(remote) == 0 {
			continue
		}
		if c.Stat().Direction == network.DirOutbound && !slices.Contains(dialled, remote.String()) {
			dialled = append(dialled, remote.String())
		}
		hosts = append(hosts, remote[:1].String()+"/")
	}
	seen := func(address string) bool {
		return slices.ContainsFunc(hosts, func(host string) bool { return strings.HasPrefix(address, host) })
	}
	sorted := dialled
	for _, at := range []bool{true, false} {
		for _, a := range sent {
			if seen(a) == at && !slices.Contains(dialled, a) {
				sorted = append(sorted, a)
			}
		}
	}
	return sorted
}

// FullAddresses is [OwnAddresses] with /p2p/ID at the end of each.
func FullAddresses(h host.Host) (list []string) {
	for _, a := range OwnAddresses(h) {
		list = append(list, a+"/p2p/"+h.ID().String())
	}
	return list
}

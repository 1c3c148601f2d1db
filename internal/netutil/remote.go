package netutil

import (
	"net"
	"net/netip"
)

// How the HTTP server and the peer port divide their limits among remote addresses.
const (
	// IPv6SubnetBits is the length of a prefix that counts as one address, because a site may use all of it.
	IPv6SubnetBits = 56

	// AddressShare is the part of a shared limit that one address may claim: 1/8. So six addresses leave room for all
	// others.
	AddressShare = 8
)

// RemoteName returns an IPv4 address, or the /56 network of an IPv6 address. It returns "" for this machine, whose
// users cannot be told apart, and for an address without an IP.
func RemoteName(addr net.Addr) string {
	tcp, ok := addr.(*net.TCPAddr)
	if !ok {
		return ""
	}

	ip := tcp.AddrPort().Addr().Unmap()
	switch {
	case !ip.IsValid(), ip.IsLoopback():
		return ""
	case ip.Is6():
		return netip.PrefixFrom(ip, IPv6SubnetBits).Masked().String()
	}
	return ip.String()
}

package netutil

import (
	"net"
	"net/netip"
)

// siteBits is the part of an IPv6 address that identifies a site, which may use any address of its network.
const siteBits = 64

// RemoteName returns an IPv4 address, or the /64 network of an IPv6 address. It returns "" for this machine, whose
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
		return netip.PrefixFrom(ip, siteBits).Masked().String()
	}
	return ip.String()
}

package netutil

import (
	"net"
	"strings"
)

// IsLocal reports whether only this machine can reach an address.
func IsLocal(address string) bool {
	host, _, err := net.SplitHostPort(address)
	return err != nil || host == "localhost" || net.ParseIP(host).IsLoopback() || strings.HasPrefix(address, "unix:")
}

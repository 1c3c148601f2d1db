package netutil

import (
	"net"
	"net/netip"
	"testing"
)

func TestRemoteName(t *testing.T) {
	for address, want := range map[string]string{
		"192.0.2.1:80":              "192.0.2.1",
		"[::ffff:192.0.2.1]:81":     "192.0.2.1",
		"[2001:db8:1:2:3:4:5:6]:80": "2001:db8:1::/56",
		"[fe80::1%eth0]:80":         "fe80::/56",
		"127.0.0.9:80":              "",
		"[::1]:80":                  "",
	} {
		if got := RemoteName(net.TCPAddrFromAddrPort(netip.MustParseAddrPort(address))); got != want {
			t.Errorf("%s has the name %q, want %q", address, got, want)
		}
	}

	if got := RemoteName(&net.UnixAddr{Name: "@"}); got != "" {
		t.Errorf("a Unix socket has the name %q, want none", got)
	}
}

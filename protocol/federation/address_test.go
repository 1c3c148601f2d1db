package federation_test

import (
	"strings"
	"testing"

	"github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/protocol/federation"
)

// TestGoldenAddresses pins which addresses are valid. A change needs a new state version.
func TestGoldenAddresses(t *testing.T) {
	long := strings.Repeat("a", 253)
	for address, want := range map[string]bool{
		"/ip4/192.0.2.1/tcp/4420":                      true,
		"/ip4/0.0.0.0/tcp/1":                           true,
		"/ip4/255.255.255.255/tcp/65535":               true,
		"/ip4/192.0.2.1/udp/4420/quic-v1":              true,
		"/ip6/2001:db8::1/tcp/4420":                    true,
		"/ip6/::/tcp/4420":                             true,
		"/ip6/::1/udp/4420/quic-v1":                    true,
		"/ip6/2001:db8:0:1:1:1:1:1/tcp/1":              true, // a single group of zeros must not be shortened
		"/dns/eu1.example.org/tcp/4420":                true,
		"/dns4/Eu_1.example-2.org/tcp/4420":            true,
		"/dns6/x/udp/2/quic-v1":                        true,
		"/dns/" + long[:240] + "/tcp/1":                true,
		"":                                             false,
		"/":                                            false,
		"localhost:1":                                  false,
		"ip4/192.0.2.1/tcp/4420":                       false,
		"/ip4/192.0.2.1/tcp/4420/":                     false,
		"/ip4/192.0.2.1":                               false,
		"/ip4/192.0.2.1/udp/4420":                      false,
		"/ip4/192.0.2.1/udp/4420/quic":                 false,
		"/ip4/192.0.2.1/tcp/4420/ws":                   false,
		"/ip4/192.0.2.1/tcp/4420/p2p/QmX":              false,
		"/ip4/192.0.2.1/tcp/0":                         false,
		"/ip4/192.0.2.1/tcp/65536":                     false,
		"/ip4/192.0.2.1/tcp/04420":                     false,
		"/ip4/192.0.2.1/tcp/+1":                        false,
		"/ip4/192.0.2.1/tcp/http":                      false,
		"/ip4/192.0.2.01/tcp/1":                        false,
		"/ip4/192.0.2/tcp/1":                           false,
		"/ip4/::1/tcp/1":                               false,
		"/ip6/192.0.2.1/tcp/1":                         false,
		"/ip6/::ffff:192.0.2.1/tcp/1":                  false,
		"/ip6/::ffff:c000:201/tcp/1":                   false,
		"/ip6/2001:DB8::1/tcp/1":                       false,
		"/ip6/2001:db8:0:0:0:0:0:1/tcp/1":              false,
		"/ip6/2001:db8::1:1:1:1:1/tcp/1":               false,
		"/ip6/fe80::1%eth0/tcp/1":                      false,
		"/ip6zone/x/ip6/::1/tcp/1":                     false,
		"/dns4//tcp/1":                                 false,
		"/dns4/exämple.org/tcp/1":                      false,
		"/dnsaddr/example.org/tcp/1":                   false,
		"/unix/tmp/socket":                             false,
		"/memory/1":                                    false,
		"/ip4/127.0.0.1/tcp/4001/next-transport":       false,
		"/ip4/192.0.2.1/tcp/1/p2p-circuit":             false,
		"/ip4/192.0.2.1/udp/1/webrtc-direct":           false,
		"/ip4/192.0.2.1/udp/1/quic-v1/webtransport":    false,
		"/dns/" + long + "a/tcp/1":                     false,
		"/ip4/192.0.2.1/tcp/4420\n":                    false,
		"/ip4/192.0.2.1\x00/tcp/4420":                  false,
		"/ip4/192.0.2.1/tcp/4420 /ip4/1.1.1.1/tcp/2":   false,
		"/ip4/192.0.2.1/tcp/\u0661":                    false, // a digit outside ASCII
		"/dns4/example.org/tcp/4420/http-path/metrics": false,
	} {
		if err := federation.CheckAddresses([]string{address}); (err == nil) != want {
			t.Errorf("%q: %v, want it accepted: %v", address, err, want)
		}
	}

	nine := strings.Split(strings.Repeat(" /ip4/192.0.2.1/tcp/1", federation.AddressesMax+1), " ")[1:]
	if federation.CheckAddresses(nine[:federation.AddressesMax]) != nil || federation.CheckAddresses(nine) == nil {
		t.Errorf("a list of %d addresses must be accepted, and one more not", federation.AddressesMax)
	}
}

// FuzzAddresses checks that libp2p parses every valid address and formats it the same way.
func FuzzAddresses(f *testing.F) {
	for _, a := range []string{
		"/ip4/192.0.2.1/tcp/4420", "/ip6/2001:db8::1/udp/1/quic-v1", "/dns4/eu1.example.org/tcp/4420",
		"/dns/a..b-/tcp/1", "/ip6/1:0:0:2::3/tcp/1",
	} {
		f.Add(a)
	}
	f.Fuzz(func(t *testing.T, a string) {
		if federation.CheckAddresses([]string{a}) != nil {
			return
		}
		if m, err := multiaddr.NewMultiaddr(a); err != nil || m.String() != a {
			t.Fatalf("%q is accepted, and libp2p reads %v, %v", a, m, err)
		}
	})
}

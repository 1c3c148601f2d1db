package operate

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/sdk/wire"
)

func TestContactAddresses(t *testing.T) {
	status := &wire.Status{
		PeerID:    "OWN",
		Addresses: []string{"/ip4/127.0.0.1/tcp/1/p2p/OWN", "/ip4/10.0.0.1/tcp/1/p2p/OWN"},
		Voters: []wire.VoterStatus{
			{PeerID: "SILENT", Suffrage: "voter", Silent: true, Addresses: []string{"/dns4/silent/tcp/1"}},
			{PeerID: "LATE", Suffrage: "nonvoter", Addresses: []string{"/dns4/late/tcp/1"}},
			{PeerID: "OWN", Suffrage: "voter"},
			{PeerID: "NAMED", Suffrage: "voter", Addresses: []string{"/ip6/fd00::2/tcp/1", "/dns6/named/tcp/1"}},
			{PeerID: "SEEN", Suffrage: "voter"},
		},
	}
	peers := []wire.Peer{
		{PeerID: "NAMED", Addresses: []string{"/ip4/10.0.0.2/tcp/1/p2p/NAMED"}},
		{PeerID: "SEEN", Addresses: []string{"/ip4/10.0.0.3/tcp/1/p2p/SEEN"}},
	}

	want := []string{"/ip4/10.0.0.1/tcp/1/p2p/OWN", "/dns6/named/tcp/1/p2p/NAMED", "/ip4/10.0.0.3/tcp/1/p2p/SEEN"}
	if got := ContactAddresses(status, peers); !slices.Equal(got, want) {
		t.Errorf("an invitation names %q, want %q", got, want)
	}
}

func TestBestAddresses_LocalhostComesLast(t *testing.T) {
	const (
		name      = "/dns4/eu-1/tcp/4420"
		routed    = "/ip4/10.0.0.5/tcp/4420"
		published = "/dns4/localhost/tcp/4421"
	)

	for _, c := range []struct{ all, want []string }{
		{[]string{published, routed}, []string{routed, published}},
		{[]string{published, routed, name}, []string{name, published}},
		{[]string{published, routed, routed, routed}, []string{routed, routed, published}},
		{[]string{published}, []string{published}},
		{[]string{"/dns4/localhost/udp/4421/quic-v1", published}, []string{published}},
	} {
		if got := bestAddresses(c.all); !slices.Equal(got, c.want) {
			t.Errorf("bestAddresses(%q) = %q, want %q", c.all, got, c.want)
		}
	}
}

func TestAddObservedAddress_AddsToLocalhost(t *testing.T) {
	want := []string{"/dns4/localhost/tcp/4420", "/ip4/10.0.0.5/tcp/4420"}
	if got := addObservedAddress([]string{want[0]}, []string{want[1]}); !slices.Equal(got, want) {
		t.Errorf("withSeen returns %q, want %q", got, want)
	}
}

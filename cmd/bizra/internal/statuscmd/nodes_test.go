package statuscmd

import (
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/sdk/wire"
)

// TestPeersFitTheTerminal checks that the widest table fits, and that its addresses can be copied.
func TestPeersFitTheTerminal(t *testing.T) {
	const id = "12D3KooWGC6TvWhfapngX6wvJHMYvKpDMXPb3ZnCZ6dMoaMtimQ5"
	addresses := []string{"/ip4/192.0.2.1/tcp/4420/p2p/" + id, "/ip4/192.0.2.1/udp/4420/quic-v1/p2p/" + id}
	var text strings.Builder
	printPeers(&text, &wire.Peers{
		Peers: []wire.Peer{
			{
				PeerID:    id,
				Name:      "eu-1",
				Region:    "eu",
				Role:      "voter",
				State:     "alive",
				Version:   "v0.0.0-20260101120000-075ebc3c0000",
				Addresses: addresses,
			},
		},
	})

	out := terminal.Layout(text.String(), 120)
	isTooWide := regexp.MustCompile(`.{121}`).MatchString(out)
	if isTooWide || !strings.Contains(out, addresses[0]) || strings.Contains(out, addresses[1]) {
		t.Errorf("want at most 120 columns and one whole address:\n%s", out)
	}
}

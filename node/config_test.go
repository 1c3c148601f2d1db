package node

import (
	"testing"

	"github.com/bizra/bizra/internal/testfed"
)

func TestOpenMembershipNeedsLoopback(t *testing.T) {
	const here = "/ip4/127.0.0.1/tcp/0"
	for _, c := range []struct {
		cfg  Config
		open bool
	}{
		{Config{Listen: []string{here, "/ip6/::1/udp/0/quic-v1"}, HTTP: "127.0.0.1:0"}, true},
		{Config{Listen: []string{here}, HTTP: "localhost:0"}, true},
		{Config{Listen: []string{here}, HTTP: "unix:///node.sock"}, true},
		{Config{Listen: []string{here, "/ip4/0.0.0.0/tcp/0"}}, false},
		{Config{Listen: []string{"/ip6/::/tcp/0"}}, false},
		{Config{Listen: []string{here}, Announce: []string{"/dns4/node.example.org/tcp/4420"}}, false},
		{Config{Listen: []string{here}, PortMap: true}, false},
		{Config{Listen: []string{here}, HTTP: ":8420"}, false},
		{Config{Listen: []string{here}, HTTP: "192.0.2.1:8420"}, false},
	} {
		c.cfg.Home, c.cfg.OpenMembership = "home", testfed.Key("operator")
		if err := c.cfg.validate(); (err == nil) != c.open {
			t.Errorf("listen %v, announce %v, port map %t, HTTP %q: %v", c.cfg.Listen, c.cfg.Announce, c.cfg.PortMap, c.cfg.HTTP, err)
		}
	}
}

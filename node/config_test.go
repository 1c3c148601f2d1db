package node

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
)

func TestConfig_OpenAdmissionRequiresLoopback(t *testing.T) {
	const loopback = "/ip4/127.0.0.1/tcp/0"
	for _, c := range []struct {
		cfg  Config
		open bool
	}{
		{Config{Listen: []string{loopback, "/ip6/::1/udp/0/quic-v1"}, HTTP: "127.0.0.1:0"}, true},
		{Config{Listen: []string{loopback}, HTTP: "localhost:0"}, true},
		{Config{Listen: []string{loopback}, HTTP: "unix:///node.sock"}, true},
		{Config{Listen: []string{loopback, "/ip4/0.0.0.0/tcp/0"}}, false},
		{Config{Listen: []string{"/ip6/::/tcp/0"}}, false},
		{Config{Listen: []string{loopback}, Announce: []string{"/dns4/node.example.org/tcp/4420"}}, false},
		{Config{Listen: []string{loopback}, HTTP: ":8420"}, false},
		{Config{Listen: []string{loopback}, HTTP: "192.0.2.1:8420"}, false},
	} {
		c.cfg.DataDir, c.cfg.OpenAdmission = "home", fsmtest.Key("operator")
		if err := c.cfg.validate(); (err == nil) != c.open {
			t.Errorf("listen %v, announce %v, HTTP %q: %v",
				c.cfg.Listen, c.cfg.Announce, c.cfg.HTTP, err)
		}
	}
}

package p2p

import (
	"slices"
	"strings"
	"testing"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

func TestReach(t *testing.T) {
	check.E2E(t)

	one := newHostWith(t, Config{Key: fsmtest.Key("one"), Listen: []string{onTCP}})
	other := newHostWith(t, Config{Key: fsmtest.Key("other"), Listen: []string{onTCP, onQUIC}})
	addresses := func(h host.Host) []string { return texts(h.Addrs()) }
	nobody := "/ip4/127.0.0.1/tcp/1"
	for name, c := range map[string]struct {
		addresses []string
		fault     string
	}{
		"it listens": {append([]string{nobody}, addresses(other)...), ""},
		"only QUIC": {
			slices.DeleteFunc(addresses(other), func(a string) bool { return !strings.Contains(a, "quic") }), "",
		},
		"nobody listens":          {[]string{nobody}, "refused"},
		"another node has it now": {addresses(one), "peer id mismatch"},
		"no address":              {nil, "its address is not known"},
	} {
		at, err := Probe(t.Context(), other.ID(), c.addresses)
		if c.fault == "" && (err != nil || !slices.Contains(c.addresses, at) || at == nobody) || c.fault != "" && (err == nil || !strings.Contains(err.Error(), c.fault)) {
			t.Errorf("%s: %q, %v; want %q", name, at, err, c.fault)
		}
	}
}

package p2p

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

func TestProbe(t *testing.T) {
	check.E2E(t)

	one := newHostWith(t, Config{Key: fsmtest.Key("one"), Listen: []string{onTCP}})
	other := newHostWith(t, Config{Key: fsmtest.Key("other"), Listen: []string{onTCP, onQUIC}})
	third := newHostWith(t, Config{Key: fsmtest.Key("third"), Listen: []string{onQUIC}})
	addresses := func(h host.Host) []string { return addrStrings(h.Addrs()) }
	nobody := "/ip4/127.0.0.1/tcp/1"
	for name, c := range map[string]struct {
		addresses []string
		fault     string
		cause     error
	}{
		"it listens": {append([]string{nobody}, addresses(other)...), "", nil},
		"only QUIC": {
			slices.DeleteFunc(addresses(other), func(a string) bool { return !strings.Contains(a, "quic") }), "", nil,
		},
		"nobody listens":          {[]string{nobody}, "refused", ErrPortClosed},
		"another node has it now": {addresses(one), "peer id mismatch", ErrWrongPeer},
		"another node, over QUIC": {addrStrings(third.Addrs()), "peer id mismatch", ErrWrongPeer},
		"no address":              {nil, "peer address is unknown", ErrNoAddress},
	} {
		at, err := Probe(t.Context(), other.ID(), c.addresses)
		if c.fault == "" && (err != nil || !slices.Contains(c.addresses, at) || at == nobody) || c.fault != "" && (err == nil || !strings.Contains(err.Error(), c.fault)) {
			t.Errorf("%s: %q, %v; want %q", name, at, err, c.fault)
		}
		if !errors.Is(err, c.cause) {
			t.Errorf("%s: %v, want an error that matches %v", name, err, c.cause)
		}
	}
}

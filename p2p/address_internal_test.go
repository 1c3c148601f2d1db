package p2p

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

func TestParseNode(t *testing.T) {
	check.E2E(t)

	key := fsmtest.Key("node")
	h := newHost(t, key)
	id := idOf(t, key)
	if h.ID() != id {
		t.Errorf("the host is %v, its key says %v", h.ID(), id)
	}

	back, err := NodeKey(id)
	if err != nil || back != key.Public() {
		t.Errorf("key from ID: %v, %v", back, err)
	}

	for _, text := range []string{id.String(), back.String()} {
		if got, err := ParseNode(text); err != nil || got != id {
			t.Errorf("ParseNode(%q) = %v, %v", text, got, err)
		}
	}

	for _, bad := range []string{
		"", "node", strings.ToUpper(back.String()), back.String()[1:], "QmYyQSo1c1Ym7orWxLYvCrM2EmxFTANf8wXmmE7DWjhx5N",
		strings.Repeat("1", 500),
	} {
		if got, err := ParseNode(bad); err == nil {
			t.Errorf("ParseNode(%q) = %v", bad, got)
		}
	}
}

func TestParseAddress(t *testing.T) {
	id := idOf(t, fsmtest.Key("node")).String()
	for _, valid := range []string{
		"/ip4/127.0.0.1/tcp/1", "/ip6/::1/udp/1/quic-v1", "/dns4/node.example.org/tcp/4420", "/dns/x/udp/2/quic-v1",
	} {
		got, err := ParseAddress(valid + "/p2p/" + id)
		if err != nil || got.ID.String() != id || len(got.Addrs) != 1 || got.Addrs[0].String() != valid {
			t.Errorf("ParseAddress of %s returned %v, %v; want that address and the ID", valid, got, err)
		}
	}

	for name, bad := range map[string]string{
		"empty":           "",
		"host and port":   "127.0.0.1:4001",
		"URL":             "http://127.0.0.1:8080",
		"no identity":     onTCP,
		"identity only":   "/p2p/" + id,
		"no transport":    "/ip4/127.0.0.1/p2p/" + id,
		"broken identity": onTCP + "/p2p/12D3Koo",
		"hashed key":      onTCP + "/p2p/QmYyQSo1c1Ym7orWxLYvCrM2EmxFTANf8wXmmE7DWjhx5N",
		"relayed":         onTCP + "/p2p/" + id + "/p2p-circuit/p2p/" + id,
		"too long":        "/dns4/" + strings.Repeat("x", 300) + "/tcp/1/p2p/" + id,
		"webtransport":    onQUIC + "/webtransport/p2p/" + id,
	} {
		got, err := ParseAddress(bad)
		if err == nil || !strings.Contains(err.Error(), "/p2p/12D3KooW") {
			t.Errorf("%s: %v, %v: want an error that shows the form", name, got, err)
		}
	}
}

func FuzzParseAddress(f *testing.F) {
	for _, s := range []string{
		"", onTCP, "/ip4/127.0.0.1/tcp/1/p2p/12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN", "/p2p-circuit",
		"/ip6zone/x/ip6/::1/tcp/1",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if info, err := ParseAddress(text); err == nil {
			if again, err := ParseAddress(info.Addrs[0].String() + "/p2p/" + info.ID.String()); err != nil || again.ID != info.ID {
				t.Fatalf("%q does not read back: %v", text, err)
			}
		}
		_ = parseDialable([]string{text})
	})
}

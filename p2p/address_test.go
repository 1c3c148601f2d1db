package p2p_test

import (
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/testfed"
)

// TestPeerIDIsThatOfLibp2p guards the prefix that PeerID writes by hand.
func TestPeerIDIsThatOfLibp2p(t *testing.T) {
	key := testfed.Key("a node")
	want, err := peer.IDFromPrivateKey(p2p.HostKey(key))
	if err != nil {
		t.Fatal(err)
	}
	if got := p2p.PeerID(key.Public()); got != want {
		t.Errorf("PeerID returned %s, want %s", got, want)
	}
}

package submit

import (
	"errors"
	"net"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peerstore"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testhosts"
)

// A machine that is down does not even refuse a connection. Proofs must go to the next leader as soon as there is one.
func TestSubmitLeavesALeaderThatIsGone(t *testing.T) {
	check.E2E(t)

	c := castOn(t, testhosts.New(t, 3, 0), nil)
	silent, err := net.ListenPacket("udp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()

	gone := c.Nodes[2]
	if err := errors.Join(c.queues[2].Close(), gone.Host.Close()); err != nil {
		t.Fatal(err)
	}

	_, port, _ := net.SplitHostPort(silent.LocalAddr().String())
	peers := c.Nodes[0].Host.Peerstore()
	peers.ClearAddrs(gone.ID())
	peers.AddAddr(gone.ID(), ma.StringCast("/ip4/127.0.0.1/udp/"+port+"/quic-v1"), peerstore.PermanentAddrTTL)
	c.lead(2)
	time.AfterFunc(200*time.Millisecond, func() { c.lead(1) })
	began := time.Now()
	if _, err := c.queues[0].Submit(t.Context(), c.proofs(1)); err != nil || check.TooSlow(time.Since(began), 2*time.Second) { // a dial takes 5 s to fail
		t.Errorf("after %v: %v", time.Since(began), err)
	}
	if len(c.regions[1].calls()) != 1 {
		t.Error("the new leader was not asked")
	}
}

package gossip

import (
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/connmgr"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/test/kit/testnet"
)

// recordingConnManager is a connection manager that records the tags that protect any peer.
type recordingConnManager struct {
	connmgr.NullConnMgr
	tags sync.Map
}

func (p *recordingConnManager) Protect(_ peer.ID, tag string) { p.tags.Store(tag, true) }

func (p *recordingConnManager) Unprotect(_ peer.ID, tag string) bool {
	p.tags.Delete(tag)
	return false
}

func (p *recordingConnManager) count() (n int) {
	for range p.tags.Range {
		n++
	}
	return n
}

type protectingHost struct {
	host.Host
	protections *recordingConnManager
}

func (h protectingHost) ConnManager() connmgr.ConnManager { return h.protections }

func TestTracer_ProtectsMeshPeersOnly(t *testing.T) {
	runFederation(t, 1, 3, 0, func(t *testing.T, w *testFederation) {
		own := w.nodes["a"][0]
		other := w.nodes["a"][1]
		protected := &recordingConnManager{}

		cfg := Config{Federation: w.Fed.Document.Name, Regions: 1, Voter: true, Logger: testnet.DiscardLogger()}
		router, err := New(protectingHost{own.Host, protected}, own.Access, cfg)
		if err != nil {
			t.Fatal(err)
		}
		own.router = router
		for k := range numKinds {
			router.Handle(k, Handler{Validate: own.validate})
		}
		router.Start()

		expect := func(after string, want int) {
			t.Helper()
			testnet.Advance(2 * time.Second)
			if got := protected.count(); got != want {
				t.Errorf("after %s, %d topics protect the peer, want %d", after, got, want)
			}
		}

		other.start()
		w.connectTo(own, other)
		expect("connecting", int(numKinds))

		router.setSubscribed(certificates, false)
		expect("leaving a topic", int(numKinds)-1)

		if err := own.Host.Network().ClosePeer(other.Host.ID()); err != nil {
			t.Fatal(err)
		}
		expect("disconnecting", 0)
	})
}

package p2p

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/fsm/fsmtest"
)

// wire is a simulated network in virtual time.
type wire struct {
	mu    sync.Mutex
	who   peer.ID
	up    map[peer.ID]bool // connected
	dial  func(p peer.ID) error
	talk  func(p peer.ID) (*joinResponse, error)
	pong  func(ctx context.Context, p peer.ID) error
	dials map[peer.ID][]time.Duration // times since the start
	drops int
	asks  int
	began time.Time
	lost  func(peer.ID)
}

func newWire(self peer.ID) *wire {
	return &wire{
		who:   self,
		up:    map[peer.ID]bool{},
		dials: map[peer.ID][]time.Duration{},
		began: time.Now(),
		dial:  func(peer.ID) error { return nil },
		talk:  func(peer.ID) (*joinResponse, error) { return &joinResponse{}, nil },
		pong:  func(context.Context, peer.ID) error { return nil },
	}
}

func (w *wire) self() peer.ID              { return w.who }
func (w *wire) ownAddresses() []string     { return nil }
func (w *wire) setProtected(peer.ID, bool) {}

func (w *wire) isInUse(peer.ID, ...protocol.ID) bool { return false }

func (w *wire) addTempAddresses(peer.ID, func() []ma.Multiaddr) {}

func (w *wire) identify(context.Context, []ma.Multiaddr, func(peer.AddrInfo)) {}

func (w *wire) sortObservedFirst(_ peer.ID, said []string) []string { return said }

func (w *wire) ping(ctx context.Context, p peer.ID) error {
	w.mu.Lock()
	pong := w.pong
	w.mu.Unlock()
	return pong(ctx, p)
}

func (w *wire) isConnected(p peer.ID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.up[p]
}

func (w *wire) connect(_ context.Context, target peer.AddrInfo) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.dials[target.ID] = append(w.dials[target.ID], time.Since(w.began))
	err := w.dial(target.ID)
	w.up[target.ID] = err == nil
	return err
}

func (w *wire) callJoin(_ context.Context, p peer.ID, _ *joinRequest) (*joinResponse, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.asks++
	return w.talk(p)
}

func (w *wire) disconnect(p peer.ID) {
	w.mu.Lock()
	w.up[p] = false
	w.drops++
	w.mu.Unlock()
	w.lost(p)
}

func (w *wire) dialed(p peer.ID) []time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.dials[p])
}

// virtual runs the peer manager of the first voter of a region on a wire. The optional function prepare can add faults
// to the wire before the peer manager starts.
func virtual(
	t *testing.T,
	prepare func(w *wire, pm *PeerManager),
	test func(t *testing.T, pm *PeerManager, w *wire, other peer.ID),
) {
	synctest.Test(t, func(t *testing.T) {
		fed := fsmtest.New(1, 3)
		self := idOf(t, fed.Nodes["a"][0])
		other := idOf(t, fed.Nodes["a"][1])
		third := idOf(t, fed.Nodes["a"][2])
		a := newAccessWith(t, AccessConfig{Region: "a", Raft: func() (RaftPeers, bool) {
			return NewRaftPeers([]peer.ID{self, other}, nil), true
		}}, fed.Document)
		w := newWire(self)
		pm := newPeerManager(a, PeerManagerConfig{Logger: quiet()}, w)
		w.lost = pm.onDisconnect
		_ = third // a member without an address, so it cannot be dialed
		if prepare != nil {
			prepare(w, pm)
		}

		pm.startTasks()
		test(t, pm, w, other)
		if err := pm.Close(); err != nil {
			t.Error(err)
		}
		if n := len(w.dialed(third)) + len(w.dialed(self)); n != 0 {
			t.Errorf("%d dials to itself or to a member without address", n)
		}
	})
}

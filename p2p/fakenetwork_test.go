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

// fakeNetwork implements peerNetwork in virtual time. Tests replace its callbacks to inject faults.
type fakeNetwork struct {
	mu           sync.Mutex
	id           peer.ID
	connected    map[peer.ID]bool
	onDial       func(p peer.ID) error
	onCallJoin   func(p peer.ID) (*joinResponse, error)
	onPing       func(ctx context.Context, p peer.ID) error
	dials        map[peer.ID][]time.Duration // times since the start
	disconnects  int
	joinCalls    int
	start        time.Time
	onDisconnect func(peer.ID)
}

func newFakeNetwork(self peer.ID) *fakeNetwork {
	return &fakeNetwork{
		id:         self,
		connected:  map[peer.ID]bool{},
		dials:      map[peer.ID][]time.Duration{},
		start:      time.Now(),
		onDial:     func(peer.ID) error { return nil },
		onCallJoin: func(peer.ID) (*joinResponse, error) { return &joinResponse{}, nil },
		onPing:     func(context.Context, peer.ID) error { return nil },
	}
}

func (w *fakeNetwork) self() peer.ID              { return w.id }
func (w *fakeNetwork) ownAddresses() []string     { return nil }
func (w *fakeNetwork) setProtected(peer.ID, bool) {}

func (w *fakeNetwork) isInUse(peer.ID, ...protocol.ID) bool { return false }

func (w *fakeNetwork) identify(context.Context, []ma.Multiaddr, func(peer.AddrInfo)) {}

func (w *fakeNetwork) sortObservedFirst(_ peer.ID, said []string) []string { return said }

func (w *fakeNetwork) ping(ctx context.Context, p peer.ID) error {
	w.mu.Lock()
	onPing := w.onPing
	w.mu.Unlock()
	return onPing(ctx, p)
}

func (w *fakeNetwork) isConnected(p peer.ID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.connected[p]
}

func (w *fakeNetwork) connect(_ context.Context, target peer.AddrInfo) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.dials[target.ID] = append(w.dials[target.ID], time.Since(w.start))
	err := w.onDial(target.ID)
	w.connected[target.ID] = err == nil
	return err
}

func (w *fakeNetwork) callJoin(_ context.Context, p peer.ID, _ *joinRequest) (*joinResponse, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.joinCalls++
	return w.onCallJoin(p)
}

func (w *fakeNetwork) disconnect(p peer.ID) {
	w.mu.Lock()
	w.connected[p] = false
	w.disconnects++
	w.mu.Unlock()
	w.onDisconnect(p)
}

func (w *fakeNetwork) dialTimes(p peer.ID) []time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.dials[p])
}

// runOnFakeNetwork runs a test with the peer manager of a region's first voter on a fakeNetwork. prepare may be nil,
// and can inject faults before the peer manager starts.
func runOnFakeNetwork(
	t *testing.T,
	prepare func(w *fakeNetwork, pm *PeerManager),
	test func(t *testing.T, pm *PeerManager, w *fakeNetwork, other peer.ID),
) {
	synctest.Test(t, func(t *testing.T) {
		fed := fsmtest.New(1, 3)
		self := idOf(t, fed.Nodes["a"][0])
		other := idOf(t, fed.Nodes["a"][1])
		third := idOf(t, fed.Nodes["a"][2])
		a := newAccessWith(t, AccessConfig{Region: "a", Raft: func() (RaftPeers, bool) {
			return NewRaftPeers([]peer.ID{self, other}, nil), true
		}}, fed.Document)
		w := newFakeNetwork(self)
		pm := newPeerManager(a, PeerManagerConfig{Logger: discardLogger()}, w)
		w.onDisconnect = pm.onDisconnect
		_ = third // a read replica without an address, so it cannot be dialed
		if prepare != nil {
			prepare(w, pm)
		}

		pm.startTasks()
		test(t, pm, w, other)
		if err := pm.Close(); err != nil {
			t.Error(err)
		}
		if n := len(w.dialTimes(third)) + len(w.dialTimes(self)); n != 0 {
			t.Errorf("%d dials to itself or to a read replica without address", n)
		}
	})
}

func (w *fakeNetwork) filterConnected(ids []peer.ID) (up []peer.ID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, id := range ids {
		if w.connected[id] {
			up = append(up, id)
		}
	}
	return up
}

// runInFederation runs a test with the peer manager of one node in a federation of four regions, on a fakeNetwork. raft
// returns the voters of the node's own region.
func runInFederation(
	t *testing.T,
	cfg PeerManagerConfig,
	raft func(self peer.ID) []peer.ID,
	test func(t *testing.T, w *fakeNetwork, voters func(region string) []peer.ID),
) {
	synctest.Test(t, func(t *testing.T) {
		fed := fsmtest.New(4, 3)
		self := idOf(t, fed.Nodes["a"][0])
		a := newAccessWith(t, AccessConfig{Region: "a", Raft: func() (RaftPeers, bool) { return NewRaftPeers(raft(self), nil), true }}, fed.Document)
		w := newFakeNetwork(self)
		cfg.Logger = discardLogger()
		pm := newPeerManager(a, cfg, w)
		w.onDisconnect = pm.onDisconnect
		pm.startTasks()
		test(t, w, a.ForeignVoters)
		if err := pm.Close(); err != nil {
			t.Error(err)
		}
	})
}

func singleVoter(self peer.ID) []peer.ID { return []peer.ID{self} }

package p2p

import (
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

// TestReadReplica_DialsDisconnectedVoter: the read replica is connected to one voter, and calls another one that
// leads.
func TestReadReplica_DialsDisconnectedVoter(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 3)
	replica, leader := newHost(t, fsmtest.Key("replica")), newHost(t, fed.Nodes["a"][1])
	const echo = "/test/echo"
	leader.SetStreamHandler(echo, func(s network.Stream) { _ = s.Close() })
	var voters []peer.ID
	for _, key := range fed.Nodes["a"] {
		voters = append(voters, idOf(t, key))
	}

	access := newAccessWith(t, AccessConfig{Region: "a", Raft: func() (RaftPeers, bool) { return NewRaftPeers(voters, nil), true }}, fed.Document)
	pm := newPeerManager(access, PeerManagerConfig{Logger: discardLogger()}, hostNetwork{replica})
	defer pm.cancel()

	if _, err := replica.NewStream(t.Context(), leader.ID(), echo); err == nil {
		t.Fatal("it knew where the leader is")
	}

	pm.Learn("", []PeerRecord{{ID: []byte(leader.ID()), Region: "a", Addresses: OwnAddresses(leader)}})
	pm.mu.Lock()
	pm.currentTargets(time.Now())
	pm.mu.Unlock()
	s, err := replica.NewStream(t.Context(), leader.ID(), echo)
	if err != nil {
		t.Fatal(err)
	}
	_ = s.Reset()
}

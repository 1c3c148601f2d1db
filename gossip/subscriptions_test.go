package gossip

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/testnet"
)

// A node that connects before its peers know it receives nothing at first, and everything soon after they do. A read replica
// that becomes a voter receives the voters' messages.
func TestSubscriptions_FollowRoleChanges(t *testing.T) {
	runFederation(t, 2, 3, 1, func(t *testing.T, w *testFederation) {
		late, others := w.nodes["a"][3], w.nodes["a"][:3]
		voters := testnet.IDs(w.Nodes["a"][:3])
		var now atomic.Pointer[p2p.RaftPeers]
		set := func(voters []peer.ID, others ...peer.ID) {
			peers := p2p.NewRaftPeers(voters, others)
			now.Store(&peers)
		}
		set(voters)
		w.SetRaft("a", func() p2p.RaftPeers { return *now.Load() })
		w.startAll()
		testnet.Advance(time.Minute)
		publish := func(topic Topic, payload string) {
			if err := others[0].router.Publish(topic, []byte(payload)); err != nil {
				t.Fatal(err)
			}
			testnet.Advance(10 * time.Second)
		}

		publish(certificates, "ok:a:1")
		if late.receivedCount("ok:a:1") != 0 {
			t.Fatal("an unknown node receives messages")
		}

		set(voters, late.Host.ID())
		testnet.Advance(30 * time.Second)
		publish(certificates, "ok:a:2")
		publish(Topic{Kind: Checkpoints}, "ok:a:3")
		if late.receivedCount("ok:a:2") != 1 || late.receivedCount("ok:a:3") != 0 {
			t.Errorf("as a read replica it got a certificate %d times and a checkpoint %d times",
				late.receivedCount("ok:a:2"), late.receivedCount("ok:a:3"))
		}

		set(append(slices.Clone(voters), late.Host.ID()))
		testnet.Advance(30 * time.Second)
		publish(Topic{Kind: Checkpoints}, "ok:a:4")
		if late.receivedCount("ok:a:4") != 1 {
			t.Errorf("as a voter it got a checkpoint %d times", late.receivedCount("ok:a:4"))
		}

		set(voters, late.Host.ID())
		testnet.Advance(30 * time.Second)
		publish(Topic{Kind: Checkpoints}, "ok:a:5")
		if late.receivedCount("ok:a:5") != 0 {
			t.Error("as a read replica again it still gets checkpoints")
		}
	})
}

// In GossipSub, a node forgets a peer's subscriptions when either of the two streams between them ends, although the other one may
// stay open.
func TestSubscriptions_SurviveBrokenStream(t *testing.T) {
	for _, broken := range []network.Direction{network.DirOutbound, network.DirInbound} {
		runFederation(t, 1, 1, 1, func(t *testing.T, w *testFederation) {
			voter, replica := w.nodes["a"][0], w.nodes["a"][1]
			w.startAll()
			for round := range 6 { // GossipSub itself gives up after four
				resets := 0
				for _, s := range replica.Host.Network().ConnsToPeer(voter.Host.ID())[0].GetStreams() {
					if s.Protocol() == p2p.ProtocolGossip && s.Stat().Direction == broken && s.Reset() == nil {
						resets++
					}
				}

				testnet.Advance(2 * updateTopicsEvery * sampleInterval)
				if ofVoter, ofReplica := replica.router.HasSubscribers(certificates), voter.router.HasSubscribers(certificates); resets != 1 || !ofVoter || !ofReplica {
					t.Fatalf("round %d reset %d %v streams of the read replica; the voter's subscription is known: %v, the read replica's: %v; want one stream and both",
						round, resets, broken, ofVoter, ofReplica)
				}
			}
		})
	}
}

// Nodes learn of a change at different times. A node that subscribes too early receives messages once its peers know of
// its right; a node that stays subscribed for too long receives none.
func TestSubscriptions_FollowPeersViewOfRole(t *testing.T) {
	runFederation(t, 2, 3, 1, func(t *testing.T, w *testFederation) {
		late := w.nodes["a"][3]
		voters := testnet.IDs(w.Nodes["a"][:3])
		var others atomic.Pointer[p2p.RaftPeers]
		set := func(votes bool) {
			peers := p2p.NewRaftPeers(voters, []peer.ID{late.Host.ID()})
			if votes {
				peers = p2p.NewRaftPeers(append(slices.Clone(voters), late.Host.ID()), nil)
			}
			others.Store(&peers)
		}

		set(true)
		own := *others.Load() // late still considers itself a voter
		set(false)
		w.SetRaft("a", func() p2p.RaftPeers { return own })
		itsView := late.Access
		w.SetRaft("a", func() p2p.RaftPeers { return *others.Load() })
		late.Access = itsView
		w.startAll()
		for i, votes := range []bool{false, true, false} {
			set(votes)
			testnet.Advance(30 * time.Second)
			payload := fmt.Sprintf("ok:a:%d", i)
			if err := w.nodes["a"][0].router.Publish(Topic{Kind: Checkpoints}, []byte(payload)); err != nil {
				t.Fatal(err)
			}

			testnet.Advance(10 * time.Second)
			want := 0
			if votes {
				want = 1
			}
			if got := late.receivedCount(payload); got != want {
				t.Errorf("step %d: it is a voter to the others: %v; it received a checkpoint %d times, want %d",
					i, votes, got, want)
			}
		}
	})
}

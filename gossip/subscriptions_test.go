package gossip

import (
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/libp2p/go-libp2p-pubsub/pb"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/time/rate"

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

// A peer that subscribes before a node admits it receives messages afterward, although GossipSub has given up on it.
func TestSubscriptions_AreRepeatedAfterAdmission(t *testing.T) {
	runFederation(t, 1, 1, 1, func(t *testing.T, w *testFederation) {
		voter, replica := w.nodes["a"][0], w.nodes["a"][1]
		voters := []peer.ID{voter.Host.ID()}
		var raft atomic.Pointer[p2p.RaftPeers]
		raft.Store(new(p2p.NewRaftPeers(voters, nil)))
		itsView := replica.Access
		w.SetRaft("a", func() p2p.RaftPeers { return *raft.Load() })
		replica.Access = itsView
		w.startAll()

		testnet.Advance(time.Minute)
		if voter.router.HasSubscribers(certificates) {
			t.Fatal("the subscription was not dropped: the test shows nothing")
		}

		raft.Store(new(p2p.NewRaftPeers(voters, []peer.ID{replica.Host.ID()})))
		testnet.Advance(2 * updateTopicsInterval)
		const payload = "ok:a:after the admission"
		if err := voter.router.Publish(certificates, []byte(payload)); err != nil {
			t.Fatal(err)
		}
		testnet.Advance(time.Second)
		if got := replica.receivedCount(payload); got != 1 {
			t.Errorf("the peer received a message %d times, want 1", got)
		}
	})
}

// A former voter loses a subscription that is only for voters, even if it has no other and never unsubscribes.
func TestSubscriptions_EndWithPermission(t *testing.T) {
	for _, topic := range []Topic{
		{Kind: Checkpoints}, {Kind: Digests}, {Kind: Votes, Region: "a"}, {Kind: Members, Region: "a"},
	} {
		t.Run(topic.Kind.String(), func(t *testing.T) {
			runFederation(t, 1, 1, 1, func(t *testing.T, w *testFederation) {
				voter, former := w.nodes["a"][0], w.nodes["a"][1]
				ids := testnet.IDs(w.Nodes["a"])
				var raft atomic.Pointer[p2p.RaftPeers]
				raft.Store(new(p2p.NewRaftPeers(ids, nil)))
				w.SetRaft("a", func() p2p.RaftPeers { return *raft.Load() })
				voter.start()

				former.startAttack(voter).subscribe(topic)
				testnet.Advance(time.Second)
				if !voter.router.HasSubscribers(topic) {
					t.Fatal("the subscription was not accepted: the test shows nothing")
				}

				raft.Store(new(p2p.NewRaftPeers(ids[:1], ids[1:])))
				testnet.Advance(2 * updateTopicsInterval)
				if voter.router.HasSubscribers(topic) {
					t.Error("the peer is still subscribed as a read replica")
				}
			})
		})
	}
}

// updateTopicsInterval is the time between two calls of updateTopics.
const updateTopicsInterval = updateTopicsEvery * sampleInterval

// mute makes this node mute a peer for a while.
func (n *node) mute(other *node, d time.Duration) {
	n.router.withRecord(other.Host.ID(), func(p *peerRecord) {
		b := &p.addOffense(offenseSpam, 0).breaker
		b.state = breakerOpen
		b.until = time.Now().Add(d)
	})
}

// streamFrom returns the gossip stream that this node reads from a peer, or nil.
func (n *node) streamFrom(other *node) *inboundStream {
	inbound := &n.router.inbound
	inbound.mu.Lock()
	defer inbound.mu.Unlock()
	return inbound.open[other.Host.ID()]
}

// A peer reconnects while its subscriptions are dropped. Its stream is left alone for as long as they would be dropped
// again, and afterward it receives messages.
func TestSubscriptions_AreRepeatedAfterDrop(t *testing.T) {
	for name, startDropping := range map[string]func(voter, replica *node) (stop func()){
		"muted": func(voter, replica *node) func() {
			voter.mute(replica, time.Hour)
			return func() { voter.mute(replica, 0) }
		},
		"table full": func(voter, _ *node) func() { return voter.fillPeerTable() },
		"above the rate": func(voter, replica *node) func() {
			var bucket *rate.Limiter
			voter.router.withRecord(replica.Host.ID(), func(p *peerRecord) { bucket = p.buckets[graftBucket] })
			bucket.SetLimit(0)
			for bucket.Allow() {
			}
			return func() { bucket.SetLimit(graftsPerSecond) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			runFederation(t, 1, 1, 1, func(t *testing.T, w *testFederation) {
				voter, replica := w.nodes["a"][0], w.nodes["a"][1]
				w.startAll()
				stopDropping := startDropping(voter, replica)
				replica.disconnect(voter)
				w.connectTo(voter, replica)
				testnet.Advance(time.Second)

				stream := voter.streamFrom(replica)
				testnet.Advance(3 * updateTopicsInterval)
				if voter.router.HasSubscribers(certificates) {
					t.Fatal("the subscription was not dropped: the test shows nothing")
				}
				if voter.streamFrom(replica) != stream {
					t.Error("the stream was reset while subscriptions were still dropped")
				}

				stopDropping()
				testnet.Advance(2 * updateTopicsInterval)
				if !voter.router.HasSubscribers(certificates) {
					t.Fatal("the dropped subscription was not repeated")
				}

				stream = voter.streamFrom(replica)
				testnet.Advance(3 * updateTopicsInterval)
				if voter.streamFrom(replica) != stream {
					t.Error("the stream was reset again after the subscription was accepted")
				}

				const payload = "ok:a:after the drop"
				if err := voter.router.Publish(certificates, []byte(payload)); err != nil {
					t.Fatal(err)
				}
				testnet.Advance(time.Second)
				if got := replica.receivedCount(payload); got != 1 {
					t.Errorf("the peer received a message %d times, want 1", got)
				}
			})
		})
	}
}

// A node learns that a peer has unsubscribed during its mute.
func TestSubscriptions_DroppedUnsubscriptionIsRepeated(t *testing.T) {
	runFederation(t, 1, 1, 1, func(t *testing.T, w *testFederation) {
		voter, replica := w.nodes["a"][0], w.nodes["a"][1]
		w.startAll()
		voter.mute(replica, muteMin)
		replica.router.maintenance.Stop() // it would subscribe again
		replica.router.setSubscribed(certificates, false)

		testnet.Advance(time.Second)
		if !voter.router.HasSubscribers(certificates) {
			t.Fatal("the change was not dropped: the test shows nothing")
		}

		testnet.Advance(muteMin + updateTopicsInterval)
		if voter.router.HasSubscribers(certificates) {
			t.Error("the peer is still subscribed")
		}
		if !voter.router.HasSubscribers(Topic{Kind: Evidence}) {
			t.Error("the peer has lost another subscription")
		}
	})
}

func TestSubscriptions_OneFreeRecordCausesOneReset(t *testing.T) {
	runFederation(t, 1, 1, 3, func(t *testing.T, w *testFederation) {
		voter, replicas := w.nodes["a"][0], w.nodes["a"][1:]
		voter.start()
		freeOne := voter.fillPeerTable()
		var streams []network.Stream
		for _, n := range replicas {
			r := n.startAttack(voter)
			r.subscribe(certificates)
			streams = append(streams, r.stream)
		}

		testnet.Advance(time.Second)
		freeOne()
		testnet.Advance(3 * updateTopicsInterval)

		resets := 0
		for _, s := range streams {
			if isReset(s) {
				resets++
			}
		}
		if resets != 1 {
			t.Errorf("%d of %d waiting peers were reset, want 1", resets, len(replicas))
		}
	})
}

// A peer whose subscriptions are dropped on every new stream cannot make a node reset it at every opportunity.
func TestSubscriptions_ResetsAreLimited(t *testing.T) {
	const duration = 5*resubscribeInterval + updateTopicsInterval
	for _, c := range []struct {
		name          string
		subscriptions int // in one RPC, which also has more grafts than a burst allows
		wantResets    int
	}{
		{"as many as one RPC may have", subscriptionsMax, resubscribeBurst + int(duration/resubscribeInterval)},
		{"too many to be accepted", subscriptionsMax + 1, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			runFederation(t, 1, 1, 1, func(t *testing.T, w *testFederation) {
				victim, bad := w.nodes["a"][0], w.nodes["a"][1]
				victim.start()
				r := bad.startAttack(victim)
				subscription := &pb.RPC_SubOpts{Subscribe: new(true), Topicid: new(r.topicName(certificates))}
				rpc := &pb.RPC{
					Subscriptions: slices.Repeat([]*pb.RPC_SubOpts{subscription}, c.subscriptions),
					Control:       &pb.ControlMessage{Graft: slices.Repeat([]*pb.ControlGraft{{}}, 4*subscriptionsMax)},
				}
				r.send(rpc)

				resets := 0
				for end := time.Now().Add(duration + sampleInterval); time.Now().Before(end); {
					if isReset(r.stream) {
						resets++
						r = bad.startAttack(victim)
						r.send(rpc)
					}
				}
				if resets != c.wantResets {
					t.Errorf("the stream was reset %d times in %v, want %d", resets, duration, c.wantResets)
				}
			})
		})
	}
}

// isReset waits for up to a second, and reports whether the other side has ended a stream on which it never writes.
func isReset(s network.Stream) bool {
	_ = s.SetReadDeadline(time.Now().Add(time.Second))
	_, err := s.Read(make([]byte, 1))
	return !os.IsTimeout(err)
}

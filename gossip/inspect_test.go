package gossip

import (
	"fmt"
	"testing"
	"time"

	pubsub "github.com/libp2p/go-libp2p-pubsub"
	pb "github.com/libp2p/go-libp2p-pubsub/pb"
	"google.golang.org/protobuf/proto"

	"github.com/bizra/bizra/test/kit/testnet"
)

// Three voters of a region send an endless stream of valid messages to one honest node, each below its own rate. What
// the node relays counts against its own rate at its peers, which must not mute it.
func TestRelayLimits_ProtectHonestRelayFromFlood(t *testing.T) {
	for _, topic := range []Topic{certificates, {Kind: Checkpoints}, {Kind: Evidence}, {Kind: Patterns}} {
		t.Run(topic.String(), func(t *testing.T) {
			if muted, got := runFlood(t, topic, false); muted != 0 || got != 2 {
				t.Errorf("%d honest nodes penalize the victim, and %d of 2 voters receive its message", muted, got)
			}
		})
		t.Run(topic.String()+", undefended", func(t *testing.T) {
			// A node outside the victim's mesh may not penalize it.
			if muted, _ := runFlood(t, topic, true); muted < 2 {
				t.Errorf("%d of 4 honest nodes penalize the victim although the defense is off: the test shows nothing",
					muted)
			}
		})
	}
}

// runFlood returns how many honest nodes penalize the victim, and how many voters still receive its messages.
func runFlood(t *testing.T, topic Topic, isUndefended bool) (muted, heard int) {
	const perSecond, seconds = 15, 60
	runFederation(t, 2, 3, 2, func(t *testing.T, w *testFederation) {
		attackers, victim := w.nodes["b"], w.nodes["a"][0]
		var out []*testnet.Node
		for _, n := range attackers {
			out = append(out, n.Node)
		}

		for _, n := range w.nodes["a"] {
			n.start(func(c *Config) { c.disabled.relayLimits = isUndefended })
		}

		w.ConnectAll(out...)
		testnet.Advance(5 * time.Second)
		var rogues []*attacker
		for _, n := range attackers[:3] {
			rogues = append(rogues, n.startAttack(victim))
		}

		for i := range perSecond * seconds {
			for k, r := range rogues {
				r.publish(topic, fmt.Sprintf("ok:b:flood %d %d", k, i))
			}
			testnet.Advance(time.Second / perSecond)
		}

		if n, _ := countValidated(victim, "ok:b:flood"); n < perSecond*seconds {
			t.Fatalf("the victim validated %d messages: the attack did not happen", n)
		}

		for _, n := range w.nodes["a"][1:] {
			if st := n.router.PeerStatus(victim.Host.ID()); st.Muted || st.Score < 0 {
				muted++
			}
		}

		const honest = "ok:a:after the attack"
		if err := victim.router.Publish(topic, []byte(honest)); err != nil {
			t.Fatal(err)
		}

		testnet.Advance(5 * time.Second)
		for _, n := range w.nodes["a"][1:3] {
			heard += n.receivedCount(honest)
		}
	})

	return muted, heard
}

func TestRelayLimits_RemoveUnusedLimiters(t *testing.T) {
	runFederation(t, 2, 1, 0, func(t *testing.T, w *testFederation) {
		n := w.nodes["a"][0]
		n.start()
		for i := range 100 {
			if !n.router.takeRelayToken(Certificates, fmt.Sprint("region ", i), time.Now()) {
				t.Fatal("the first message of a region is not relayed")
			}
			testnet.Advance(10 * time.Second)
		}

		if kept := len(n.router.relays.limits); kept > relayLimitsSweepMin {
			t.Errorf("%d relay limits are stored, although at most one is in use", kept)
		}

		for n.router.takeRelayToken(Certificates, "greedy", time.Now()) {
		}

		for i := range 2 * relayLimitsSweepMin {
			n.router.takeRelayToken(Certificates, fmt.Sprint("region ", i), time.Now())
		}

		if n.router.takeRelayToken(Certificates, "greedy", time.Now()) {
			t.Error("the limit of a region that exhausted it was removed")
		}
	})
}

// A message that was first sent on another topic, or by a muted peer, must still be delivered when an honest peer sends
// it.
func TestRouter_PeerCannotSuppressMessages(t *testing.T) {
	runFederation(t, 2, 3, 0, func(t *testing.T, w *testFederation) {
		bad := w.nodes["a"][2]
		w.startAll(bad)
		victim := w.nodes["a"][0]
		r := bad.startAttack(victim)
		first, second := "ok:a:first", "ok:a:second"
		r.publish(Topic{Kind: Evidence}, "bad:a:x") // another topic, so another message ID
		r.publish(Topic{Kind: Patterns}, first)
		for !r.status().Muted {
			for i := range 5 {
				r.publish(Topic{Kind: Members, Region: "b"}, fmt.Sprintf("ok:b:%d", i))
			}
			testnet.Advance(time.Second)
		}

		r.publish(certificates, second)
		testnet.Advance(time.Second)
		if victim.receivedCount(second) != 0 {
			t.Fatal("a message from a muted peer was delivered")
		}

		for _, payload := range []string{first, second} {
			if err := w.nodes["a"][1].router.Publish(certificates, []byte(payload)); err != nil {
				t.Fatal(err)
			}
		}

		testnet.Advance(time.Second)
		certificatesGot := 0
		for _, m := range victim.messages() {
			if m.Topic == certificates {
				certificatesGot++
			}
		}

		if certificatesGot != 2 {
			t.Errorf("%d of 2 honest messages arrived", certificatesGot)
		}
	})
}

func FuzzInspect(f *testing.F) {
	topic := proto.String(certificates.fullName("test"))
	for _, rpc := range []*pb.RPC{
		{Publish: []*pb.Message{{Topic: topic, Data: encodeFrame(0, []byte("x"))}, {}}},
		{Subscriptions: []*pb.RPC_SubOpts{{Subscribe: proto.Bool(true), Topicid: topic}}},
		{
			Control: &pb.ControlMessage{
				Ihave: []*pb.ControlIHave{{TopicID: topic, MessageIDs: []string{"1"}}},
				Iwant: []*pb.ControlIWant{{}},
				Graft: []*pb.ControlGraft{{TopicID: topic}},
			},
		},
	} {
		b, err := proto.Marshal(rpc)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}

	net := testnet.New(2, 3, 0)
	self, other := net.Nodes["a"][0], net.Nodes["a"][1].Host.ID()
	r, err := New(self.Host, self.Access, Config{Federation: "test", Regions: 2, Voter: true, Logger: testnet.DiscardLogger()})
	if err != nil {
		f.Fatal(err)
	}

	f.Cleanup(func() { r.Close(); net.Close() })
	f.Fuzz(func(t *testing.T, data []byte) {
		rpc := new(pubsub.RPC)
		if proto.Unmarshal(data, &rpc.RPC) != nil {
			return
		}

		before := len(rpc.Publish)
		_ = r.inspectRPC(other, rpc)
		_, _ = subscriptionFilter{r}.FilterIncomingSubscriptions(other, rpc.Subscriptions)
		for _, m := range rpc.Publish {
			if topic, ok := parseTopic("test", m.GetTopic()); !ok || !r.affiliationOf(other).maySend(topic) {
				t.Errorf("a message of topic %q was left", m.GetTopic())
			}
		}

		if len(rpc.Publish) > before {
			t.Error("messages were added")
		}
	})
}

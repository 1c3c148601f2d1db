package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/libp2p/go-libp2p-pubsub/pb"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/testnet"
)

func TestWhoReceivesWhat(t *testing.T) {
	bubble(t, 3, 3, 2, func(t *testing.T, w *world) {
		w.startAll()
		for _, c := range []struct {
			topic    Topic
			from     *node
			receives func(n *node) bool
			refused  bool
		}{
			{topic: Topic{Kind: Checkpoints}, from: w.nodes["a"][0], receives: func(n *node) bool { return n.Voter }},
			{
				topic:    Topic{Kind: Votes, Region: "b"},
				from:     w.nodes["a"][0],
				receives: func(n *node) bool { return n.Voter && n.Region == "b" },
			},
			{topic: Topic{Kind: Certificates}, from: w.nodes["b"][0], receives: func(*node) bool { return true }},
			{topic: Topic{Kind: Patterns}, from: w.nodes["c"][0], receives: func(*node) bool { return true }},
			{topic: Topic{Kind: Evidence}, from: w.nodes["c"][1], receives: func(*node) bool { return true }},
			{topic: Topic{Kind: Digests}, from: w.nodes["c"][0], receives: func(n *node) bool { return n.Voter }},
			{
				topic:    Topic{Kind: Roster, Region: "c"},
				from:     w.nodes["c"][0],
				receives: func(n *node) bool { return n.Region == "c" },
			},
			{
				topic:    Topic{Kind: Members, Region: "c"},
				from:     w.nodes["c"][4],
				receives: func(n *node) bool { return n.Voter && n.Region == "c" },
			},
			{topic: Topic{Kind: Members, Region: "c"}, from: w.nodes["a"][0], refused: true},
			{topic: Topic{Kind: Roster, Region: "c"}, from: w.nodes["a"][0], refused: true},
			{topic: Topic{Kind: Digests}, from: w.nodes["a"][4], refused: true},
			{topic: Topic{Kind: Checkpoints}, from: w.nodes["a"][4], refused: true},
			{topic: Topic{Kind: Votes, Region: "a"}, from: w.nodes["a"][4], refused: true},
			{topic: Topic{Kind: Votes}, from: w.nodes["a"][0], refused: true},
			{topic: Topic{Kind: numKinds}, from: w.nodes["a"][0], refused: true},
		} {
			payload := fmt.Sprintf("ok:%s:%v", c.from.Region, c.topic)
			err := c.from.router.Publish(c.topic, []byte(payload))
			if c.refused {
				if !errors.Is(err, ErrTopic) {
					t.Errorf("%v from a node of %s: %v, want ErrTopic", c.topic, c.from.Region, err)
				}
				continue
			}

			if err != nil {
				t.Fatal(err)
			}

			testnet.Advance(8 * time.Second)
			for _, n := range w.all() {
				want := 0
				if c.receives(n) && n != c.from {
					want = 1
				}
				if got := n.received(payload); got != want {
					t.Errorf("%v from a node of %s: node %d of %s got it %d times, want %d",
						c.topic, c.from.Region, n.Index, n.Region, got, want)
				}
			}
		}
	})
}

func TestSizesAtTheirLimits(t *testing.T) {
	bubble(t, 2, 3, 0, func(t *testing.T, w *world) {
		w.startAll()
		from, to := w.nodes["a"][0], w.nodes["b"][1]
		for k := range numKinds {
			topic := Topic{Kind: k}
			if k.rule().perRegion {
				topic.Region = "a"
			}

			head := "ok:a:" + k.String()
			longest := []byte(head + strings.Repeat("x", k.rule().bytesMax-len(head)))
			if err := from.router.Publish(topic, longest); err != nil {
				t.Errorf("%v: %d bytes: %v", k, len(longest), err)
			}

			for _, bad := range [][]byte{append(longest, 'x'), nil} {
				if err := from.router.Publish(topic, bad); !errors.Is(err, ErrTooLong) {
					t.Errorf("%v: %d bytes: %v, want ErrTooLong", k, len(bad), err)
				}
			}

			testnet.Advance(time.Second)
			if topic.Region == "" && to.received(string(longest)) != 1 {
				t.Errorf("%v: the longest payload did not arrive", k)
			}
		}
	})
}

func TestOversizedMessagesAreInvalid(t *testing.T) {
	bubble(t, 2, 3, 0, func(t *testing.T, w *world) {
		bad := w.nodes["a"][2]
		w.startAll(bad)
		r := bad.attack(w.nodes["a"][0])
		for _, data := range [][]byte{
			{},
			{frameVersion},
			{frameVersion, 0},
			encodeFrame(0, bytes.Repeat([]byte("x"), Certificates.rule().bytesMax+1)),
		} {
			r.send(&pb.RPC{Publish: []*pb.Message{{Topic: proto.String(r.name(certificates)), Data: data}}})
		}

		r.send(&pb.RPC{Publish: []*pb.Message{{Topic: proto.String(r.name(certificates)), Data: []byte{frameVersion + 1, 0, 'x'}}}}) // may be valid in a later version
		testnet.Advance(11 * time.Second)
		st := r.status()
		if want := "about 4 invalid"; !strings.Contains(strings.Join(st.Why, ";"), want) || st.Score >= graylistThreshold {
			t.Errorf("the peer has %+v, want %q and a graylisted score", st, want)
		}
		if distinct, _ := validatedBy(r.victim, ""); distinct != 0 {
			t.Errorf("%d of them were validated", distinct)
		}
	})
}

// A message that was first sent on another topic, or by a muted peer, must still be delivered when an honest peer sends
// it.
func TestAPeerCannotSuppressMessages(t *testing.T) {
	bubble(t, 2, 3, 0, func(t *testing.T, w *world) {
		bad := w.nodes["a"][2]
		w.startAll(bad)
		victim := w.nodes["a"][0]
		r := bad.attack(victim)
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
		if victim.received(second) != 0 {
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

func TestStrangersAreIgnored(t *testing.T) {
	bubble(t, 2, 3, 0, func(t *testing.T, w *world) {
		w.startAll()
		victim := w.nodes["a"][0]
		stranger := &node{Node: &testnet.Node{Region: "a", Host: w.NewHost("a", mustKey(t))}, w: w}
		defer stranger.Host.Close()

		w.Connect(stranger.Node, victim.Node)
		s, err := stranger.Host.NewStream(t.Context(), victim.Host.ID(), p2p.ProtocolGossip)
		if err != nil {
			t.Fatal(err)
		}

		r := &rogue{t: t, n: stranger, victim: victim, stream: s}
		r.publish(certificates, "ok:a:from a stranger")
		testnet.Advance(time.Second)
		if _, err := s.Read(make([]byte, 1)); err == nil {
			t.Error("a stranger's stream stays open")
		}
		if distinct, _ := validatedBy(victim, "ok:a:from"); distinct != 0 {
			t.Error("a stranger's message was validated")
		}
	})
}

// A node that connects before its peers know it receives nothing at first, and everything soon after they do. A member
// that becomes a voter receives the voters' messages.
func TestRightsThatChange(t *testing.T) {
	bubble(t, 2, 3, 1, func(t *testing.T, w *world) {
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
		if late.received("ok:a:1") != 0 {
			t.Fatal("an unknown node receives messages")
		}

		set(voters, late.Host.ID())
		testnet.Advance(30 * time.Second)
		publish(certificates, "ok:a:2")
		publish(Topic{Kind: Checkpoints}, "ok:a:3")
		if late.received("ok:a:2") != 1 || late.received("ok:a:3") != 0 {
			t.Errorf("as a member it got a certificate %d times and a checkpoint %d times",
				late.received("ok:a:2"), late.received("ok:a:3"))
		}

		set(append(slices.Clone(voters), late.Host.ID()))
		testnet.Advance(30 * time.Second)
		publish(Topic{Kind: Checkpoints}, "ok:a:4")
		if late.received("ok:a:4") != 1 {
			t.Errorf("as a voter it got a checkpoint %d times", late.received("ok:a:4"))
		}

		set(voters, late.Host.ID())
		testnet.Advance(30 * time.Second)
		publish(Topic{Kind: Checkpoints}, "ok:a:5")
		if late.received("ok:a:5") != 0 {
			t.Error("as a member again it still gets checkpoints")
		}
	})
}

// GossipSub forgets a peer's subscriptions when either of the two streams between them ends, although the other one may
// stay open.
func TestSubscriptionsSurviveABrokenStream(t *testing.T) {
	for _, broken := range []network.Direction{network.DirOutbound, network.DirInbound} {
		bubble(t, 1, 1, 1, func(t *testing.T, w *world) {
			voter, member := w.nodes["a"][0], w.nodes["a"][1]
			w.startAll()
			for round := range 6 { // GossipSub itself gives up after four
				resets := 0
				for _, s := range member.Host.Network().ConnsToPeer(voter.Host.ID())[0].GetStreams() {
					if s.Protocol() == p2p.ProtocolGossip && s.Stat().Direction == broken && s.Reset() == nil {
						resets++
					}
				}

				testnet.Advance(2 * updateTopicsEvery * sampleInterval)
				if ofVoter, ofMember := member.router.HasSubscribers(certificates), voter.router.HasSubscribers(certificates); resets != 1 || !ofVoter || !ofMember {
					t.Fatalf("round %d reset %d %v streams of the member; the voter's subscription is known: %v, the member's: %v; want one stream and both",
						round, resets, broken, ofVoter, ofMember)
				}
			}
		})
	}
}

// Nodes learn of a change at different times. A node that subscribes too early receives messages once its peers know of
// its right; a node that stays subscribed for too long receives none.
func TestRightsOnWhichNodesDisagree(t *testing.T) {
	bubble(t, 2, 3, 1, func(t *testing.T, w *world) {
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
			if got := late.received(payload); got != want {
				t.Errorf("step %d: it is a voter to the others: %v; it received a checkpoint %d times, want %d",
					i, votes, got, want)
			}
		}
	})
}

// A peer that sends more than its rate is slowed down.
func TestBytesFromAPeerAreLimited(t *testing.T) {
	bubble(t, 2, 3, 0, func(t *testing.T, w *world) {
		bad := w.nodes["a"][2]
		for _, n := range w.all() {
			if n != bad {
				n.start(func(c *Config) { c.disabled.breaker = true })
			}
		}

		r := bad.attack(w.nodes["a"][0])
		start := time.Now()
		const total, message = 64 << 20, 200 << 10
		for range total / message {
			r.send(&pb.RPC{
				Publish: []*pb.Message{
					{Topic: proto.String(r.name(Topic{Kind: Members, Region: "b"})), Data: make([]byte, message)},
				},
			})
		}

		const window = 16 << 20 // size of the stream's window
		if took, want := time.Since(start), time.Duration((total-window-peerBytesBurst)/peerBytesPerSecond)*time.Second; took < want-time.Second {
			t.Errorf("%d MiB were accepted in %v, want about %v", total>>20, took, want)
		}
	})
}

func TestMessagesDroppedByAFullDeliveryQueueAreRepeated(t *testing.T) {
	bubble(t, 2, 3, 0, func(t *testing.T, w *world) {
		slow := w.nodes["a"][1]
		blocked, registry := make(chan struct{}), prometheus.NewRegistry()
		for _, n := range w.all() {
			if n != slow {
				n.start()
			}
		}

		r, err := New(slow.Host, slow.Access, Config{
			Federation: "test",
			Regions:    2,
			Voter:      true,
			Logger:     testnet.Quiet(),
			Metrics:    registry,
		})
		if err != nil {
			t.Fatal(err)
		}

		r.deliveries.max = 2
		slow.router = r
		r.Handle(Certificates, Handler{Validate: slow.validate, Deliver: func(m Message) { <-blocked; slow.take(m) }})
		r.Start()
		w.ConnectAll()
		testnet.Advance(5 * time.Second)
		author := w.nodes["a"][0].router
		for i := range 6 {
			if err := author.Announce(certificates, fmt.Appendf(nil, "ok:a:%d", i), time.Now().Add(time.Hour)); err != nil {
				t.Fatal(err)
			}
			testnet.Advance(10 * time.Millisecond)
		}

		testnet.Advance(time.Second)
		if got := gathered(t, registry, "bizra_gossip_dropped_total", "deliver_queue"); got != 3 {
			t.Errorf("%v messages were dropped, want all but the one being delivered and two in the queue", got)
		}

		close(blocked)
		author.lossEvents.Add(1) // as when a peer subscribes
		testnet.Advance(10 * time.Second)
		for i := range 6 {
			if got := slow.received(fmt.Sprintf("ok:a:%d", i)); got != 1 {
				t.Errorf("message %d was delivered %d times", i, got)
			}
		}
	})
}

func TestAClosedRouterLogsNothing(t *testing.T) {
	bubble(t, 1, 3, 0, func(t *testing.T, w *world) {
		var log bytes.Buffer // read only while nothing writes to it
		n := w.nodes["a"][0]
		w.startAll(n)
		n.start(func(c *Config) {
			c.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))
		})
		w.ConnectAll()
		testnet.Advance(time.Second)
		before := log.Len()
		if !strings.Contains(log.String(), "part=gossipsub") {
			t.Fatalf("GossipSub logged nothing while it ran: %q", log.String())
		}
		if err := n.router.Close(); err != nil {
			t.Fatal(err)
		}

		testnet.Advance(time.Second)
		if said := log.String()[before:]; said != "" {
			t.Errorf("after Close it still logged %q", said)
		}
	})
}

func TestValidate_RelaysDeliveredMessageWithoutQueuing(t *testing.T) {
	bubble(t, 1, 3, 0, func(t *testing.T, w *world) {
		nodes := w.nodes["a"]
		for _, n := range nodes {
			n.start()
		}
		w.connectTo(nodes[1], nodes[0], nodes[2])
		testnet.Advance(3 * time.Second)

		const payload = "kept:a:1"
		if err := nodes[0].router.Publish(certificates, []byte(payload)); err != nil {
			t.Fatal(err)
		}
		testnet.Advance(time.Second)

		for hops, n := range nodes[1:] {
			if validated, delivered := n.validated[payload], n.received(payload); validated != 1 || delivered != 0 {
				t.Errorf("after %d hops: %d validations and %d deliveries, want 1 and 0", hops+1, validated, delivered)
			}
		}
	})
}

package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/libp2p/go-libp2p-pubsub/pb"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"google.golang.org/protobuf/proto"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testnet"
)

func TestPublish_SizeLimits(t *testing.T) {
	runFederation(t, 2, 3, 0, func(t *testing.T, w *testFederation) {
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
			if topic.Region == "" && to.receivedCount(string(longest)) != 1 {
				t.Errorf("%v: the longest payload did not arrive", k)
			}
		}
	})
}

func TestValidate_RejectsEmptyAndOversizedMessages(t *testing.T) {
	runFederation(t, 2, 3, 0, func(t *testing.T, w *testFederation) {
		bad := w.nodes["a"][2]
		w.startAll(bad)
		r := bad.startAttack(w.nodes["a"][0])
		for _, data := range [][]byte{
			{},
			{frameVersion},
			{frameVersion, 0},
			encodeFrame(0, bytes.Repeat([]byte("x"), Certificates.rule().bytesMax+1)),
		} {
			r.send(&pb.RPC{Publish: []*pb.Message{{Topic: proto.String(r.topicName(certificates)), Data: data}}})
		}

		r.send(&pb.RPC{Publish: []*pb.Message{{Topic: proto.String(r.topicName(certificates)), Data: []byte{frameVersion + 1, 0, 'x'}}}}) // may be valid in a later version
		testnet.Advance(11 * time.Second)
		st := r.status()
		if want := "about 4 invalid"; !strings.Contains(strings.Join(st.Why, ";"), want) || st.Score >= graylistThreshold {
			t.Errorf("the peer has %+v, want %q and a graylisted score", st, want)
		}
		if distinct, _ := countValidated(r.victim, ""); distinct != 0 {
			t.Errorf("%d of them were validated", distinct)
		}
	})
}

func TestRouter_LogsNothingAfterClose(t *testing.T) {
	runFederation(t, 1, 3, 0, func(t *testing.T, w *testFederation) {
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
		if logged := log.String()[before:]; logged != "" {
			t.Errorf("after Close it still logged %q", logged)
		}
	})
}

func TestValidate_RelaysDeliveredMessageWithoutQueuing(t *testing.T) {
	runFederation(t, 1, 3, 0, func(t *testing.T, w *testFederation) {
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
			if validated, delivered := n.validated[payload], n.receivedCount(payload); validated != 1 || delivered != 0 {
				t.Errorf("after %d hops: %d validations and %d deliveries, want 1 and 0", hops+1, validated, delivered)
			}
		}
	})
}

// The other tests use a network in memory. This one uses TCP and QUIC.
func TestRouter_OverTCPAndQUIC(t *testing.T) {
	check.E2E(t)

	for _, listen := range []string{"/ip4/127.0.0.1/tcp/0", "/ip4/127.0.0.1/udp/0/quic-v1"} {
		t.Run(strings.Split(listen, "/")[3], func(t *testing.T) {
			fed := fsmtest.New(2, 3)
			var hosts []host.Host
			var routers []*Router
			var got [6]atomic.Int32
			for _, region := range []string{"a", "b"} {
				for _, key := range fed.Nodes[region] {
					h, err := p2p.NewHost(p2p.Config{Key: key, Listen: []string{listen}})
					if err != nil {
						t.Fatal(err)
					}
					t.Cleanup(func() { _ = h.Close() })
					access := p2p.NewAccess(p2p.AccessConfig{Region: region, Logger: testnet.DiscardLogger()})
					if err := access.SetDocument(fed.Document); err != nil {
						t.Fatal(err)
					}

					r, err := New(h, access, Config{
						Federation: fed.Document.Name,
						Regions:    2,
						Voter:      true,
						heartbeat:  100 * time.Millisecond,
						Logger:     testnet.DiscardLogger(),
					})
					if err != nil {
						t.Fatal(err)
					}

					n := &node{validated: make(map[string]int)}
					i := len(hosts)
					r.Handle(Certificates, Handler{Validate: n.validate, Deliver: func(Message) { got[i].Add(1) }})
					r.Start()
					t.Cleanup(func() { _ = r.Close() })
					hosts, routers = append(hosts, h), append(routers, r)
				}
			}

			// Each region is a chain, and one link joins them: a2 - a1 - a0 - b0 - b1 - b2.
			for _, pair := range [][2]int{{2, 1}, {1, 0}, {0, 3}, {3, 4}, {4, 5}} {
				a, b := hosts[pair[0]], hosts[pair[1]]
				a.Peerstore().AddAddrs(b.ID(), b.Addrs(), peerstore.PermanentAddrTTL)
				if err := a.Connect(t.Context(), peer.AddrInfo{ID: b.ID()}); err != nil {
					t.Fatal(err)
				}
			}

			// Until the meshes are complete, distant nodes may miss a message, so publish until every node has one.
			deadline := time.NewTimer(check.Patience)
			defer deadline.Stop()

			tick := time.NewTicker(200 * time.Millisecond)
			defer tick.Stop()

			for sent := int32(0); ; sent++ {
				heard := 0
				for i := 1; i < len(got); i++ {
					if got[i].Load() > 0 {
						heard++
					}
				}

				if heard == 5 {
					return
				}
				if err := routers[0].Publish(certificates, fmt.Appendf(nil, "ok:a:over real hosts, %d", sent)); err != nil {
					t.Fatal(err)
				}

				select {
				case <-deadline.C:
					t.Fatalf("of %d messages, %d of 5 nodes heard none", sent, 5-heard)
				case <-tick.C:
				}
			}
		})
	}
}

func TestPublish_FailsAfterClose(t *testing.T) {
	runFederation(t, 2, 3, 0, func(t *testing.T, w *testFederation) {
		r := w.nodes["a"][0].start()
		if err := r.Close(); err != nil {
			t.Fatal(err)
		}
		if err := r.Publish(certificates, []byte("ok:a:x")); !errors.Is(err, ErrClosed) {
			t.Errorf("%v, want ErrClosed", err)
		}
	})
}

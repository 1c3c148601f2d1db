package gossip

import (
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/libp2p/go-libp2p-pubsub/pb"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"google.golang.org/protobuf/proto"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/testnet"
)

func TestStreams_RefuseUnauthorizedPeer(t *testing.T) {
	runFederation(t, 2, 3, 0, func(t *testing.T, w *testFederation) {
		w.startAll()
		victim := w.nodes["a"][0]
		stranger := &node{Node: &testnet.Node{Region: "a", Host: w.NewHost("a", mustGenerateKey(t))}, w: w}
		defer stranger.Host.Close()

		w.Connect(stranger.Node, victim.Node)
		s, err := stranger.Host.NewStream(t.Context(), victim.Host.ID(), p2p.ProtocolGossip)
		if err != nil {
			t.Fatal(err)
		}

		r := &attacker{t: t, n: stranger, victim: victim, stream: s}
		r.publish(certificates, "ok:a:from a stranger")
		testnet.Advance(time.Second)
		if _, err := s.Read(make([]byte, 1)); err == nil {
			t.Error("a stranger's stream stays open")
		}
		if distinct, _ := countValidated(victim, "ok:a:from"); distinct != 0 {
			t.Error("a stranger's message was validated")
		}
	})
}

// A peer that sends more than its rate is slowed down.
func TestStreams_LimitByteRate(t *testing.T) {
	runFederation(t, 2, 3, 0, func(t *testing.T, w *testFederation) {
		bad := w.nodes["a"][2]
		for _, n := range w.all() {
			if n != bad {
				n.start(func(c *Config) { c.disabled.breaker = true })
			}
		}

		r := bad.startAttack(w.nodes["a"][0])
		start := time.Now()
		const total, message = 64 << 20, 200 << 10
		for range total / message {
			r.send(&pb.RPC{
				Publish: []*pb.Message{
					{Topic: proto.String(r.topicName(Topic{Kind: Members, Region: "b"})), Data: make([]byte, message)},
				},
			})
		}

		const window = 16 << 20 // size of the stream's window
		if took, want := time.Since(start), time.Duration((total-window-peerBytesBurst)/peerBytesPerSecond)*time.Second; took < want-time.Second {
			t.Errorf("%d MiB were accepted in %v, want about %v", total>>20, took, want)
		}
	})
}

// Neither a new stream nor a new connection gives a peer a new burst, even if the table has no room for its record.
func TestStreams_ByteLimitSurvivesReopening(t *testing.T) {
	for _, c := range []struct {
		name                    string
		reconnects, isTableFull bool
	}{
		{name: "new stream"},
		{name: "new connection", reconnects: true},
		{name: "full table", isTableFull: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			runFederation(t, 1, 1, 1, func(t *testing.T, w *testFederation) {
				victim, bad := w.nodes["a"][0], w.nodes["a"][1]
				victim.start()
				if c.isTableFull {
					victim.fillPeerTable()
				}

				const rounds = 3
				start := time.Now()
				for range rounds {
					bad.startAttack(victim).sendBurstAndClose()
					if c.reconnects {
						bad.disconnect(victim)
					}
				}

				want := (rounds - 1) * peerBytesBurst / peerBytesPerSecond * time.Second
				if took := time.Since(start); took < want-time.Second || took > want+time.Second {
					t.Errorf("%d bursts were read in %v, want about %v", rounds, took, want)
				}
			})
		})
	}
}

// One peer's flood does not slow down another.
func TestStreams_ByteLimitIsSeparateForEachPeer(t *testing.T) {
	runFederation(t, 1, 3, 0, func(t *testing.T, w *testFederation) {
		victim := w.nodes["a"][0]
		victim.start()

		start := time.Now()
		for _, n := range w.nodes["a"][1:] {
			n.startAttack(victim).sendBurstAndClose()
		}
		if took := time.Since(start); took > time.Second {
			t.Errorf("one burst from each of two peers was read in %v, want no delay", took)
		}
	})
}

// sendBurstAndClose sends almost peerBytesBurst, and waits until the victim has read it all.
func (r *attacker) sendBurstAndClose() {
	r.t.Helper()
	const messageBytes = 200 << 10
	rpc := &pb.RPC{Publish: []*pb.Message{{Data: make([]byte, messageBytes)}}}
	for range peerBytesBurst / messageBytes {
		r.send(rpc)
	}

	if err := r.stream.CloseWrite(); err != nil {
		r.t.Fatal(err)
	}
	if _, err := io.ReadAll(r.stream); err != nil {
		r.t.Fatalf("the victim did not read the stream to its end: %v", err)
	}
}

// resetRecorder is a stream that records whether it was reset.
type resetRecorder struct {
	network.Stream
	wasReset atomic.Bool
}

func (s *resetRecorder) Reset() error {
	s.wasReset.Store(true)
	return nil
}

// If GossipSub read a new stream before the old one's handler returned, it would forget the new subscriptions.
func TestInboundStreams_ReplaceWaitsForPreviousHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		streams := inboundStreams{open: make(map[peer.ID]*inboundStream)}
		var first, second resetRecorder
		removeFirst := streams.replace("peer", &first)

		replaced := make(chan func(), 1)
		go func() { replaced <- streams.replace("peer", &second) }()
		synctest.Wait()
		if len(replaced) > 0 || !first.wasReset.Load() {
			t.Errorf("the second stream is served: %v; the first was reset: %v", len(replaced) > 0, first.wasReset.Load())
		}

		removeFirst()
		removeSecond := <-replaced
		removeSecond()
		if second.wasReset.Load() || len(streams.open) > 0 {
			t.Errorf("the second stream was reset: %v; %d streams remain", second.wasReset.Load(), len(streams.open))
		}
	})
}

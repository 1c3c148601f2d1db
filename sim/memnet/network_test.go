package memnet

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
)

func TestImpair(t *testing.T) {
	for name, c := range map[string]struct {
		impairments []Impairment // of the writes "a", "b", "c"
		want        string
		after       time.Duration // in addition to the latency
	}{
		"no impairment":                {make([]Impairment, 3), "abc", 0},
		"twice":                        {[]Impairment{{Duplicate: true}, {}, {Duplicate: true}}, "aabcc", 0},
		"swapped":                      {[]Impairment{{}, {Swap: true}, {}}, "bac", 0},
		"the first can overtake none":  {[]Impairment{{Swap: true}, {}, {}}, "abc", 0},
		"late, and what follows waits": {[]Impairment{{Delay: time.Second}, {}, {}}, "abc", time.Second},
		"swapped with what is late":    {[]Impairment{{}, {Delay: time.Second}, {Swap: true}}, "acb", time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, h := testNetwork(t, 2, nil)
				got := make(chan string, 1)
				var took time.Duration
				began := time.Now()
				h[1].SetStreamHandler(echo, func(s network.Stream) {
					b, _ := io.ReadAll(s)
					took = time.Since(began)
					got <- string(b)
				})

				s := openStream(t, h[0], h[1])
				began = time.Now()
				write := 0
				n.Impair(func(from, to peer.ID, proto protocol.ID, late time.Duration) Impairment {
					if from != h[0].ID() || to != h[1].ID() || proto != echo || late != latency {
						t.Errorf("asked about %v to %v, %s, %v", from, to, proto, late)
					}
					write++
					return c.impairments[write-1]
				})

				for _, b := range []string{"a", "b", "c"} {
					if _, err := s.Write([]byte(b)); err != nil {
						t.Fatal(err)
					}
				}

				n.Impair(nil)
				if q := n.QueueBytes(); q != len(c.want) || q > n.QueueBytesMax() {
					t.Errorf("%d bytes wait", q)
				}
				if err := s.CloseWrite(); err != nil {
					t.Fatal(err)
				}
				if b := <-got; b != c.want || took != latency+c.after {
					t.Errorf("%q arrived after %v", b, took)
				}
				_ = s.Close()
			})
		})
	}
}

func TestPartition_BlocksWritesAndDials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, h := testNetwork(t, 2, nil)
		h[1].SetStreamHandler(echo, handleEcho)
		s := openStream(t, h[0], h[1])
		send := func(d time.Duration) error {
			_ = s.SetReadDeadline(time.Now().Add(d))
			if _, err := s.Write([]byte("x")); err != nil {
				t.Fatal(err)
			}
			_, err := io.ReadFull(s, make([]byte, 1))
			return err
		}
		if err := send(time.Second); err != nil {
			t.Fatal(err)
		}

		n.Partition(func(from, to peer.ID) bool { return from == h[1].ID() && to == h[0].ID() })
		if err := send(time.Second); err == nil {
			t.Fatal("a message crossed a cut link")
		}
		if err := h[1].Connect(t.Context(), peer.AddrInfo{ID: h[0].ID()}); err != nil {
			t.Fatalf("the connection did not survive the cut: %v", err)
		}

		n.Partition(nil)
		if err := send(time.Second); err != nil {
			t.Fatalf("a delayed message did not arrive: %v", err)
		}

		_ = s.Close()
		_ = h[0].Network().ClosePeer(h[1].ID())
		n.Partition(func(peer.ID, peer.ID) bool { return true })
		if err := h[0].Connect(t.Context(), peer.AddrInfo{ID: h[1].ID()}); err == nil {
			t.Fatal("a dial crossed a cut link")
		}

		n.Partition(nil)
		if err := h[0].Connect(t.Context(), peer.AddrInfo{ID: h[1].ID()}); err != nil {
			t.Fatal(err)
		}
	})
}

func TestPartition_HoldsBytesUntilHealed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, h := testNetwork(t, 3, nil)
		h[1].SetStreamHandler(echo, handleEcho)
		s := openStream(t, h[0], h[1])
		defer s.Close()

		n.Partition(func(from, _ peer.ID) bool { return from == h[1].ID() }) // responses are lost
		start := time.Now()
		if _, err := s.Write([]byte("x")); err != nil {
			t.Fatal(err)
		}

		time.AfterFunc(time.Hour, func() { n.Partition(nil) })
		if _, err := s.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); took != time.Hour {
			t.Errorf("the response came after %v", took)
		}

		n.Partition(func(from, _ peer.ID) bool { return from == h[2].ID() })
		if err := h[0].Connect(t.Context(), peer.AddrInfo{ID: h[2].ID()}); !errors.Is(err, ErrUnreachable) {
			t.Errorf("dialing across a cut gave %v", err)
		}

		n.Partition(nil)
		if err := h[0].Connect(t.Context(), peer.AddrInfo{ID: h[2].ID()}); err != nil {
			t.Errorf("dialing after it healed gave %v", err)
		}
	})
}

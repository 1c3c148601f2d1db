package p2p

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// pair is a voter of region a that serves a protocol, and another node that calls it.
type pair struct {
	fed            *fsmtest.Federation
	server, client host.Host
	access         *Access
}

func newPair(t *testing.T, client string, listen string) *pair {
	t.Helper()
	noLeaks(t)
	return pairOf(t, client, func(key *pci.PrivateKey) host.Host { return newHost(t, key, listen) })
}

func pairOf(t *testing.T, client string, hostOf func(*pci.PrivateKey) host.Host) *pair {
	t.Helper()
	fed := fsmtest.New(2, 3)
	p := &pair{
		fed:    fed,
		access: newAccess(t, "a", fed.Document),
		server: hostOf(fed.Nodes["a"][0]),
		client: hostOf(fsmtest.Key(client)),
	}
	connect(t, p.client, p.server)
	return p
}

type echo struct {
	Text string `cbor:"1,keyasint"`
}

func (p *pair) serve(t *testing.T, lim Limits, handle func(context.Context, peer.ID, *echo) (*echo, error)) *Server {
	t.Helper()
	srv := Serve(p.server, p.access, ProtocolSubmit, lim, handle)
	closing(t, srv)
	return srv
}

func (p *pair) call(t *testing.T, text string) (string, error) {
	t.Helper()
	var out echo
	err := Call(t.Context(), p.client, p.server.ID(), ProtocolSubmit, &echo{text}, &out)
	return out.Text, err
}

func sameAgain(_ context.Context, _ peer.ID, in *echo) (*echo, error) { return in, nil }

func TestCall(t *testing.T) {
	check.E2E(t)

	for name, listen := range map[string]string{"tcp": onTCP, "quic": onQUIC} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t, "a-2", listen)
			from := make(chan peer.ID, 1)
			srv := p.serve(t, Limits{}, func(_ context.Context, who peer.ID, in *echo) (*echo, error) {
				from <- who
				return &echo{strings.ToUpper(in.Text)}, nil
			})
			got, err := p.call(t, "proof")
			if err != nil || got != "PROOF" {
				t.Fatalf("the call returned %q, %v; want PROOF", got, err)
			}
			if who := <-from; who != p.client.ID() {
				t.Errorf("the handler was told that %v calls", who)
			}

			check.Eventually(t, patience, "it is counted", func() bool { return srv.Stats().Served == 1 })
			if got := p.client.Network().ConnsToPeer(p.server.ID())[0].ConnState().Transport; !strings.HasPrefix(got, name) {
				t.Errorf("went over %s", got)
			}
		})
	}
}

func TestCallRefused(t *testing.T) {
	check.E2E(t)

	for name, listen := range map[string]string{"tcp": onTCP, "quic": onQUIC} {
		for who, key := range map[string]string{"stranger": "mallory", "another region's voter": "b-1"} {
			t.Run(name+" "+who, func(t *testing.T) {
				p := newPair(t, key, listen)
				var handled atomic.Int32
				srv := p.serve(t, Limits{}, func(_ context.Context, _ peer.ID, in *echo) (*echo, error) {
					handled.Add(1)
					return in, nil
				})
				if _, err := p.call(t, "let me in"); !errors.Is(err, ErrCallRefused) {
					t.Errorf("%v, want ErrCallRefused", err)
				}
				if st := srv.Stats(); st.Refused != 1 || handled.Load() != 0 {
					t.Errorf("refused %d, handled %d", st.Refused, handled.Load())
				}
			})
		}
	}
}

func TestWrongProtocolIsRefused(t *testing.T) {
	check.E2E(t)

	p := newPair(t, "a-2", onTCP)
	p.serve(t, Limits{}, sameAgain)
	for _, proto := range []protocol.ID{
		"/bizra/submit/2.0.0", "/bizra/keys/1.0.0", "/ipfs/kad/1.0.0", "/bizra/other/1.0.0",
	} {
		var out echo
		if err := Call(t.Context(), p.client, p.server.ID(), proto, &echo{"x"}, &out); err == nil {
			t.Errorf("%s was answered", proto)
		}
	}
}

func TestMemberSendingRaftIsRefused(t *testing.T) {
	check.E2E(t)

	p := newPair(t, "member", onTCP)
	remember(p.access, p.client.ID(), time.Hour)

	var handled atomic.Int32
	srv := ServeStream(p.server, p.access, ProtocolRaft, Limits{}, func(context.Context, peer.ID, network.Stream) error {
		handled.Add(1)
		return nil
	})
	closing(t, srv)

	// The refusal arrives during protocol negotiation or at the first read.
	s, err := p.client.NewStream(t.Context(), p.server.ID(), ProtocolRaft)
	if err == nil {
		_, _ = s.Write([]byte("AppendEntries"))
		_ = s.SetReadDeadline(time.Now().Add(patience))
		_, err = s.Read(make([]byte, 1))
	}

	if !errors.Is(StreamError(t.Context(), err), ErrCallRefused) {
		t.Errorf("the member's stream: %v", err)
	}
	if n := srv.Stats().Refused; handled.Load() != 0 || n != 1 {
		t.Errorf("handled %d, refused %d", handled.Load(), n)
	}
	if err := p.access.Allow(p.client.ID(), ProtocolRaft); !errors.Is(err, ErrNotVoter) {
		t.Errorf("refused because %v, want ErrNotVoter", err)
	}
}

func TestFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := pairOf(t, "a-2", hostsInMemory(t))
		srv := p.serve(t, Limits{Timeout: 300 * time.Millisecond}, func(ctx context.Context, _ peer.ID, in *echo) (*echo, error) {
			switch in.Text {
			case "fault":
				return nil, &RemoteError{Code: "not-leader", Detail: strings.Repeat("ä", 1000)}
			case "secret":
				return nil, errors.New("the password is swordfish")
			case "panic":
				panic("boom")
			case "long":
				return &echo{strings.Repeat("x", 2<<20)}, nil
			case "slow":
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return in, nil
		})

		fault := func(text string) *RemoteError {
			_, err := p.call(t, text)
			var f *RemoteError
			if !errors.As(err, &f) {
				t.Fatalf("%s: %v, want a fault", text, err)
			}
			return f
		}
		if f := fault("fault"); f.Code != "not-leader" || len(f.Detail) != errorDetailBytesMax {
			t.Errorf("code %q, detail of %d bytes", f.Code, len(f.Detail))
		}
		if f := fault("secret"); f.Code != CodeInternal || strings.Contains(f.Error(), "swordfish") {
			t.Errorf("an internal error went out: %v", f)
		}
		if f := fault("long"); f.Code != CodeInternal {
			t.Errorf("a response above the limit: %v", f)
		}
		if f := fault("slow"); f.Code != CodeTimeout {
			t.Errorf("a handler out of time: %v", f)
		}
		if _, err := p.call(t, "panic"); err == nil {
			t.Error("a panic was answered")
		}
		if got, err := p.call(t, "still there"); err != nil || got != "still there" {
			t.Errorf("after all that: %q, %v", got, err)
		}
		check.Eventually(t, patience, "1 panic, 4 faults, 5 served", func() bool {
			st := srv.Stats()
			return st.Panics == 1 && st.Faults == 4 && st.Served == 5
		})
	})
}

// raw opens a stream and writes arbitrary bytes. The server may reset the stream before all of them are sent. Its Stats
// show how it handled them.
func (p *pair) raw(t *testing.T, b []byte, closeWrite bool) network.Stream {
	t.Helper()
	s, err := p.client.NewStream(t.Context(), p.server.ID(), ProtocolSubmit)
	if err != nil {
		t.Fatal(err)
	}
	_, _ = s.Write(b)
	if closeWrite {
		_ = s.CloseWrite()
	}
	return s
}

func TestHostileBytes(t *testing.T) {
	check.E2E(t)

	p := newPair(t, "a-2", onTCP)
	var handled atomic.Int32
	srv := p.serve(t, Limits{RequestBytesMax: 1000}, func(_ context.Context, _ peer.ID, in *echo) (*echo, error) {
		handled.Add(1)
		return in, nil
	})
	cases := map[string][]byte{
		"huge length":     {0xff, 0xff, 0xff, 0xff, 1},
		"just too long":   binary.BigEndian.AppendUint32(nil, 1001),
		"garbage":         bytes.Repeat([]byte{0x5a}, 500),
		"HTTP":            []byte("GET / HTTP/1.1\r\n\r\n"),
		"unknown field":   frame(1, 0xa1, 0x09, 0x00),
		"another version": frame(7, 0xa0),
		"ends early":      frame(1, 0xa1, 0x01)[:6],
	}

	for name, b := range cases {
		s := p.raw(t, b, true)
		_ = s.SetReadDeadline(time.Now().Add(patience))
		got, err := io.ReadAll(s)
		if err == nil || len(got) > 0 || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s: %d bytes answered, %v; want a reset", name, len(got), err)
		}
	}

	check.Eventually(t, patience, "all are gone", func() bool { return srv.Stats().Open == 0 })
	if st := srv.Stats(); st.Malformed != uint64(len(cases)) || handled.Load() != 0 {
		t.Errorf("malformed %d of %d, handled %d", st.Malformed, len(cases), handled.Load())
	}

	exact, err := Marshal(&echo{strings.Repeat("x", 1000-6)})
	if err != nil || 1+len(exact) != 1000 {
		t.Fatalf("the request at the limit has %d bytes, %v", 1+len(exact), err)
	}
	if _, err := p.call(t, strings.Repeat("x", 1000-6)); err != nil {
		t.Errorf("a request at the limit: %v", err)
	}
}

func TestSlowPeersAreCutOff(t *testing.T) {
	check.E2E(t)

	for name, listen := range map[string]string{"tcp": onTCP, "quic": onQUIC} {
		t.Run(name, func(t *testing.T) {
			t.Parallel() // it waits for the allowance of one piece

			p := newPair(t, "a-2", listen)
			srv := p.serve(t, Limits{Timeout: 200 * time.Millisecond, ResponseBytesMax: 8 << 20}, func(context.Context, peer.ID, *echo) (*echo, error) {
				return &echo{strings.Repeat("x", 4<<20)}, nil
			})
			request, err := Marshal(&echo{"x"})
			if err != nil {
				t.Fatal(err)
			}

			whole := frame(append([]byte{1}, request...)...)
			p.raw(t, whole[:2], false)            // half a header, then nothing
			p.raw(t, whole[:len(whole)-1], false) // all but a byte
			reader := p.raw(t, whole, true)       // asks for 4 MiB and reads nothing
			defer func() { _ = reader.Reset() }()
			check.Eventually(t, patience, "three slow peers are cut off", func() bool {
				st := srv.Stats()
				return st.TimedOut == 3 && st.Open == 0
			})
		})
	}
}

func TestCallEndsWithItsContext(t *testing.T) {
	check.E2E(t)

	p := newPair(t, "a-2", onTCP)
	inside := make(chan struct{})
	p.serve(t, Limits{}, func(ctx context.Context, _ peer.ID, in *echo) (*echo, error) {
		close(inside)
		<-ctx.Done()
		return in, nil
	})

	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-inside
		cancel()
	}()
	var out echo
	began := time.Now()
	err := Call(ctx, p.client, p.server.ID(), ProtocolSubmit, &echo{"x"}, &out)
	if !errors.Is(err, context.Canceled) || check.TooSlow(time.Since(began), 10*time.Second) {
		t.Errorf("after %v: %v", time.Since(began), err)
	}
}

func TestServerCloseEndsHandlersAndWaits(t *testing.T) {
	check.E2E(t)

	p := newPair(t, "a-2", onTCP)
	var ended atomic.Bool
	inside := make(chan struct{})
	srv := ServeStream(p.server, p.access, ProtocolRaft, Limits{}, func(ctx context.Context, _ peer.ID, s network.Stream) error {
		close(inside)
		_, err := io.Copy(io.Discard, s)
		<-ctx.Done()
		ended.Store(true)
		return err
	})

	s, err := p.client.NewStream(t.Context(), p.server.ID(), ProtocolRaft)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}

	<-inside
	if err := srv.Close(); err != nil || !ended.Load() {
		t.Errorf("closed before its handler ended: %v", err)
	}
	if err := srv.Close(); err != nil {
		t.Errorf("second close: %v", err)
	}
	if s, err := p.client.NewStream(t.Context(), p.server.ID(), ProtocolRaft); err == nil {
		_, _ = s.Write([]byte("x"))
		_ = s.SetReadDeadline(time.Now().Add(patience))
		if _, err := s.Read(make([]byte, 1)); err == nil {
			t.Error("served after Close")
		}
	}
}

func TestStreamEndsWithTheRightToIt(t *testing.T) {
	check.E2E(t)

	noLeaks(t)
	fed := fsmtest.New(1, 3)
	server, client := newHost(t, fed.Nodes["a"][0]), newHost(t, fed.Nodes["a"][1])
	connect(t, client, server)
	var removed atomic.Bool
	access := newAccessWith(t, AccessConfig{Region: "a", Raft: func() (RaftPeers, bool) {
		if removed.Load() {
			return NewRaftPeers([]peer.ID{server.ID()}, []peer.ID{client.ID()}), true
		}
		return RaftPeers{}, false
	}}, fed.Document)

	inside, ended := make(chan struct{}), make(chan error, 1)
	srv := ServeStream(server, access, ProtocolRaft, Limits{RecheckInterval: 50 * time.Millisecond}, func(ctx context.Context, _ peer.ID, s network.Stream) error {
		close(inside)
		_, err := io.Copy(io.Discard, s)
		ended <- err
		return err
	})

	closing(t, srv)
	s, err := client.NewStream(t.Context(), server.ID(), ProtocolRaft)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}

	<-inside
	stays(t, "the voter's stream is open", 300*time.Millisecond, func() bool { return len(ended) == 0 })
	removed.Store(true)
	check.Eventually(t, patience, "the removed voter's stream is reset", func() bool {
		return len(ended) == 1 && srv.Stats().Refused >= 1
	})
}

// Strangers that open streams of the join protocol and send nothing must not keep voters from using it.
func TestSilentStrangersLeavePlacesForNodes(t *testing.T) {
	check.E2E(t)

	p := newPair(t, "mallory-0", onTCP)
	srv := Serve(p.server, p.access, ProtocolJoin, (&joinServer{}).limits(), sameAgain)
	closing(t, srv)
	for i := range 16 {
		h := newHost(t, fsmtest.Key(fmt.Sprint("silent-", i)))
		connect(t, h, p.server)
		for range 2 {
			s, err := h.NewStream(t.Context(), p.server.ID(), ProtocolJoin)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := s.Write([]byte{0}); err != nil {
				t.Fatal(err)
			}
		}
	}

	check.Eventually(t, patience, "all silent streams to be served or turned away", func() bool {
		s := srv.Stats()
		return s.Open+int(s.Busy) >= 32
	})
	voter := newHost(t, p.fed.Nodes["a"][1])
	connect(t, voter, p.server)
	var out echo
	if err := Call(t.Context(), voter, p.server.ID(), ProtocolJoin, &echo{"x"}, &out); err != nil {
		t.Errorf("the voter: %v", err)
	}
}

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
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// hostPair is a voter of region a that serves a protocol, and another node that calls it.
type hostPair struct {
	fed            *fsmtest.Federation
	server, client host.Host
	access         *Access
}

func newPair(t *testing.T, client string, listen string) *hostPair {
	t.Helper()
	checkGoroutineLeaks(t)
	return newPairWithHosts(t, client, func(key *pci.PrivateKey) host.Host { return newHost(t, key, listen) })
}

func newPairWithHosts(t *testing.T, client string, hostOf func(*pci.PrivateKey) host.Host) *hostPair {
	t.Helper()
	fed := fsmtest.New(2, 3)
	p := &hostPair{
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

func (p *hostPair) serve(t *testing.T, lim Limits, handle func(context.Context, peer.ID, *echo) (*echo, error)) *Server {
	t.Helper()
	srv := Serve(p.server, p.access, ProtocolSubmit, lim, handle)
	closeOnCleanup(t, srv)
	return srv
}

func (p *hostPair) call(t *testing.T, text string) (string, error) {
	t.Helper()
	var out echo
	err := Call(t.Context(), p.client, p.server.ID(), ProtocolSubmit, &echo{text}, &out)
	return out.Text, err
}

func echoHandler(_ context.Context, _ peer.ID, in *echo) (*echo, error) { return in, nil }

func TestServer_RefusesRaftFromReadReplica(t *testing.T) {
	check.E2E(t)

	p := newPair(t, "replica", onTCP)
	addCachedReplica(p.access, p.client.ID(), time.Hour)

	var handled atomic.Int32
	srv := ServeStream(p.server, p.access, ProtocolRaft, Limits{}, func(context.Context, peer.ID, network.Stream) error {
		handled.Add(1)
		return nil
	})
	closeOnCleanup(t, srv)

	// The refusal arrives during protocol negotiation or at the first read.
	s, err := p.client.NewStream(t.Context(), p.server.ID(), ProtocolRaft)
	if err == nil {
		_, _ = s.Write([]byte("AppendEntries"))
		_ = s.SetReadDeadline(time.Now().Add(patience))
		_, err = s.Read(make([]byte, 1))
	}

	if !errors.Is(StreamError(t.Context(), err), ErrCallRefused) {
		t.Errorf("the read replica's stream: %v", err)
	}
	if n := srv.Stats().Refused; handled.Load() != 0 || n != 1 {
		t.Errorf("handled %d, refused %d", handled.Load(), n)
	}
	if err := p.access.Allow(p.client.ID(), ProtocolRaft); !errors.Is(err, ErrNotVoter) {
		t.Errorf("refused because %v, want ErrNotVoter", err)
	}
}

// writeRaw opens a stream and writes arbitrary bytes. The server may reset the stream before all of them are sent. Its Stats
// show how it handled them.
func (p *hostPair) writeRaw(t *testing.T, b []byte, closeWrite bool) network.Stream {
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

func TestServer_ResetsMalformedRequests(t *testing.T) {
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
		"unknown field":   rawFrame(1, 0xa1, 0x09, 0x00),
		"another version": rawFrame(7, 0xa0),
		"ends early":      rawFrame(1, 0xa1, 0x01)[:6],
	}

	for name, b := range cases {
		s := p.writeRaw(t, b, true)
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

func TestServer_TimesOutSlowPeers(t *testing.T) {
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

			whole := rawFrame(append([]byte{1}, request...)...)
			p.writeRaw(t, whole[:2], false)            // half a header, then nothing
			p.writeRaw(t, whole[:len(whole)-1], false) // all but a byte
			reader := p.writeRaw(t, whole, true)       // asks for 4 MiB and reads nothing
			defer func() { _ = reader.Reset() }()
			check.Eventually(t, patience, "three slow peers are cut off", func() bool {
				st := srv.Stats()
				return st.TimedOut == 3 && st.Open == 0
			})
		})
	}
}

func TestServer_CloseWaitsForHandlers(t *testing.T) {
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

func TestServer_ResetsStreamAfterAccessEnds(t *testing.T) {
	check.E2E(t)

	checkGoroutineLeaks(t)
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

	closeOnCleanup(t, srv)
	s, err := client.NewStream(t.Context(), server.ID(), ProtocolRaft)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}

	<-inside
	assertConsistently(t, "the voter's stream is open", 300*time.Millisecond, func() bool { return len(ended) == 0 })
	removed.Store(true)
	check.Eventually(t, patience, "the removed voter's stream is reset", func() bool {
		return len(ended) == 1 && srv.Stats().Refused >= 1
	})
}

// Strangers that open streams of the join protocol and send nothing must not keep voters from using it.
func TestServer_IdleUnauthorizedPeersDoNotBlockNodes(t *testing.T) {
	check.E2E(t)

	p := newPair(t, "mallory-0", onTCP)
	srv := Serve(p.server, p.access, ProtocolJoin, (&joinServer{}).limits(), echoHandler)
	closeOnCleanup(t, srv)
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

package p2p

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

func TestHost_ServesTCPAndQUIC(t *testing.T) {
	check.E2E(t)

	checkGoroutineLeaks(t, "github.com/libp2p/go-libp2p")
	server := newHostWith(t, Config{Key: fsmtest.Key("server"), Version: "1.2.3", Listen: []string{onTCP, onQUIC}})
	for _, want := range []string{"tcp", "quic-v1"} {
		i := slices.IndexFunc(server.Addrs(), func(a maddr) bool { return strings.Contains(a.String(), "/"+want) })
		if i < 0 {
			t.Fatalf("no %s address in %v", want, server.Addrs())
		}

		client := newHost(t, fsmtest.Key("client-"+want))
		if err := client.Connect(t.Context(), peer.AddrInfo{ID: server.ID(), Addrs: server.Addrs()[i : i+1]}); err != nil {
			t.Fatal(err)
		}
		if agent, err := client.Peerstore().Get(server.ID(), "AgentVersion"); err != nil || agent != "bizra/1.2.3" {
			t.Errorf("agent %v, %v", agent, err)
		}

		protocols, err := client.Peerstore().GetProtocols(server.ID())
		if err != nil || len(protocols) == 0 {
			t.Fatalf("protocols %v, %v", protocols, err)
		}

		for _, p := range protocols {
			if strings.Contains(string(p), "circuit") || strings.Contains(string(p), "autonat") || strings.Contains(string(p), "dcutr") || strings.Contains(string(p), "kad") {
				t.Errorf("serves %s, which nobody asked for", p)
			}
		}
	}
}

func TestHost_AnnouncesConfiguredAddress(t *testing.T) {
	check.E2E(t)

	const public = "/ip4/203.0.113.7/tcp/4420"
	h := newHostWith(t, Config{Key: fsmtest.Key("natted"), Listen: []string{onTCP}, Announce: []string{public}})
	if got := fmt.Sprint(h.Addrs()); got != "["+public+"]" {
		t.Errorf("announces %s", got)
	}

	other := newHost(t, fsmtest.Key("other"))
	connectTo := peer.AddrInfo{ID: h.ID(), Addrs: h.Network().ListenAddresses()}
	if err := other.Connect(t.Context(), connectTo); err != nil {
		t.Fatal(err)
	}
	check.Eventually(t, patience, "identify tells the announced address", func() bool {
		return strings.Contains(fmt.Sprint(other.Peerstore().Addrs(h.ID())), public)
	})
}

func TestHost_RejectsInvalidConfig(t *testing.T) {
	check.E2E(t)

	key := fsmtest.Key("node")
	for name, c := range map[string]struct {
		cfg  Config
		says string
	}{
		"no key":          {Config{}, "Key"},
		"not a multiaddr": {Config{Key: key, Listen: []string{"localhost:4001"}}, "/ip4/0.0.0.0/tcp/4420"},
		"with /p2p": {
			Config{Key: key, Listen: []string{onTCP + "/p2p/" + idOf(t, key).String()}},
			"/p2p part",
		},
		"websocket":          {Config{Key: key, Listen: []string{onTCP + "/ws"}}, "quic-v1"},
		"plain UDP":          {Config{Key: key, Listen: []string{"/ip4/127.0.0.1/udp/0"}}, "quic-v1"},
		"announce a relay":   {Config{Key: key, Announce: []string{"/p2p-circuit"}}, "Announce"},
		"address of no host": {Config{Key: key, Listen: []string{"/ip4/203.0.113.7/tcp/0"}}, "listen on"},
	} {
		h, err := NewHost(c.cfg)
		if err == nil {
			_ = h.Close()
		}
		if err == nil || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v, want an error that says %q", name, err, c.says)
		}
	}
}

func TestHost_FailsOnPortInUse(t *testing.T) {
	check.E2E(t)

	checkGoroutineLeaks(t, "github.com/libp2p/go-libp2p")
	first := newHostWith(t, Config{Key: fsmtest.Key("first"), Listen: []string{onTCP, onQUIC}})
	for _, a := range first.Network().ListenAddresses() {
		h, err := NewHost(Config{Key: fsmtest.Key("second"), Listen: []string{onTCP, a.String()}})
		if err == nil {
			_ = h.Close()
			t.Errorf("a second node listens on %s too", a)
		} else if !strings.Contains(err.Error(), a.String()) {
			t.Errorf("the error does not name %s: %v", a, err)
		}
	}
}

func TestHost_LimitsConnections(t *testing.T) {
	check.E2E(t)

	limits := defaultHostLimits()
	limits.conns, limits.connsPerPeer = 8, 1
	server := newHostWith(t, Config{Key: fsmtest.Key("server"), Listen: []string{onTCP}, limits: limits})
	const inboundMax = 8 * 3 / 4
	var clients []host.Host
	for i := range inboundMax {
		h := newHost(t, fsmtest.Key(fmt.Sprint("client-", i)))
		connect(t, h, server)
		clients = append(clients, h)
	}

	late := newHost(t, fsmtest.Key("late"))
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()

	err := late.Connect(ctx, addrInfo(server))
	check.Eventually(t, patience, "the connection above the limit is refused", func() bool {
		return err != nil || late.Network().Connectedness(server.ID()) != network.Connected
	})
	if n := len(server.Network().Peers()); n != inboundMax {
		t.Errorf("%d peers, want %d", n, inboundMax)
	}

	_ = clients[0].Close()
	check.Eventually(t, patience, "a freed place is given", func() bool {
		clearDialBackoff(late, server.ID())
		_ = late.Connect(t.Context(), addrInfo(server))
		return server.Network().Connectedness(late.ID()) == network.Connected
	})
}

func TestHost_LimitsStreams(t *testing.T) {
	check.E2E(t)

	limits := defaultHostLimits()
	limits.streamsPerPeer = 16
	server := newHostWith(t, Config{
		Key: fsmtest.Key("server"), Listen: []string{onTCP}, IsNode: everyPeer, limits: limits,
	})
	client := newHost(t, fsmtest.Key("client"))
	const inboundMax = 16 / 2                                                                // for one protocol and peer
	server.SetStreamHandler("/test", func(s network.Stream) { _, _ = s.Write([]byte("x")) }) // and it stays open
	connect(t, client, server)
	open := 0
	for range 2 * inboundMax {
		s, err := client.NewStream(t.Context(), server.ID(), "/test")
		if err != nil {
			t.Fatal(err)
		}

		_, _ = s.Write([]byte("x"))
		_ = s.SetReadDeadline(time.Now().Add(patience))
		_, err = s.Read(make([]byte, 1))
		var reset *network.StreamError
		if errors.As(err, &reset) {
			break
		}

		open++
	}

	if open != inboundMax {
		t.Errorf("%d streams stayed open, want %d", open, inboundMax)
	}
}

type maddr = ma.Multiaddr

func TestHost_PreservesListenErrno(t *testing.T) {
	check.E2E(t)

	first := newHostWith(t, Config{Key: fsmtest.Key("one"), Listen: []string{onTCP, onQUIC}})
	for _, address := range addrStrings(first.Addrs()) {
		_, err := NewHost(Config{Key: fsmtest.Key("other"), Listen: []string{address}})
		check.ErrorIs(t, err, syscall.EADDRINUSE)
	}
}

func TestResources_FitLargeRegion(t *testing.T) {
	const replicas, streamWindow = 1400, 256 << 10
	resources, err := NewResources()
	if err != nil {
		t.Fatal(err)
	}
	closeOnCleanup(t, resources)

	for i := range replicas {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatalf("read replica %d of %d was refused: %v", i+1, replicas, err)
			}
		}
		id := peer.ID(fmt.Sprint(i))
		address := ma.StringCast(fmt.Sprintf("/ip4/10.0.%d.%d/tcp/1", i/256, i%256))
		conn, err := resources.OpenConnection(network.DirInbound, false, address)
		must(err)
		must(conn.SetPeer(id))

		for _, direction := range []network.Direction{network.DirInbound, network.DirOutbound} {
			stream, err := resources.OpenStream(id, direction)
			must(err)
			must(stream.SetProtocol(ProtocolGossip))
			must(conn.ReserveMemory(streamWindow, network.ReservationPriorityAlways))
		}
	}
}

func TestResources_LimitConnectionRatePerAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limits, err := NewResources()
		if err != nil {
			t.Fatal(err)
		}

		closeOnCleanup(t, limits)
		accepted := 0
		for range 1000 { // one second
			if scope, err := limits.OpenConnection(network.DirInbound, true, ma.StringCast("/ip4/192.0.2.1/tcp/1")); err == nil {
				accepted++
				scope.Done()
			}
			advanceClock(time.Millisecond)
		}

		if want := defaultHostLimits().connsPerAddress + connsPerAddressPerSec - 1; accepted != want {
			t.Errorf("%d connections were accepted in a second, want %d", accepted, want)
		}
	})
}

// The voters of one region open all the streams that they may, and never name a protocol.
func TestResources_TransientStreamsDoNotBlockOthers(t *testing.T) {
	resources, err := NewResources()
	if err != nil {
		t.Fatal(err)
	}
	closeOnCleanup(t, resources)

	for voter := range federation.VotersMax {
		for range defaultHostLimits().streamsPerPeer {
			if scope, err := resources.OpenStream(peer.ID(fmt.Sprint("liar", voter)), network.DirInbound); err == nil {
				t.Cleanup(scope.Done)
			}
		}
	}

	scope, err := resources.OpenStream("honest", network.DirInbound)
	if err != nil {
		t.Fatalf("another peer gets no stream: %v", err)
	}
	scope.Done()
}

// TestTCPDialer_LimitsSegmentSizeBothWays: a tunnel that silently drops packets of the usual size must not stop a region.
func TestTCPDialer_LimitsSegmentSizeBothWays(t *testing.T) {
	check.E2E(t)

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	for _, c := range []struct {
		to      string
		limited bool
	}{{"/ip4/192.0.2.1/tcp/4420", true}, {"/ip4/127.0.0.1/tcp/4420", false}} {
		to, err := ma.NewMultiaddr(c.to)
		if err != nil {
			t.Fatal(err)
		}

		dialer, err := newTCPDialer(to)
		if err != nil {
			t.Fatal(err)
		}

		out, err := dialer.DialContext(t.Context(), "tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}

		in, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}

		for side, conn := range map[string]net.Conn{"dialed": out, "accepted": in} {
			if size := maxSegmentSize(t, conn); (size <= segmentBytesMax) != c.limited {
				t.Errorf("to %s: the %s side sends segments of %d bytes; limited to %d: want %v",
					c.to, side, size, segmentBytesMax, c.limited)
			}
			_ = conn.Close()
		}
	}
}

func maxSegmentSize(t *testing.T, c net.Conn) (size int) {
	t.Helper()
	raw, err := c.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	if cerr := raw.Control(func(fd uintptr) {
		size, err = syscall.GetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG)
	}); cerr != nil || err != nil {
		t.Fatal(cerr, err)
	}

	return size
}

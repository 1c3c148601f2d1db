package p2p

import (
	"context"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

const yamuxBufferBytes = 256 << 10

// newTestResources returns the resources of a listening host, for which only the peer "node" is a node.
func newTestResources(t *testing.T) *splitResources {
	isNode := func(p peer.ID) bool { return p == "node" }
	r := check.Must(newSplitResources(check.Must(NewResources()), isNode, discardLogger()))
	closeOnCleanup(t, r)
	return r
}

// acceptFrom charges a connection from an address such as /ip4/192.0.2.1, as libp2p does.
func acceptFrom(t *testing.T, r *splitResources, p peer.ID, address string) network.ConnManagementScope {
	t.Helper()
	conn := check.Must(r.OpenConnection(network.DirInbound, true, ma.StringCast(address+"/tcp/1")))
	check.NoError(t, conn.SetPeer(p))
	return conn
}

// reserveBuffer charges the buffer of a new stream, as yamux does.
func reserveBuffer(conn network.ConnManagementScope) (network.ResourceScopeSpan, error) {
	span := check.Must(conn.PeerScope().BeginSpan())
	return span, span.ReserveMemory(yamuxBufferBytes, network.ReservationPriorityAlways)
}

// openRequest charges a stream, its buffer and a request, as yamux, the swarm and serveCall do.
func openRequest(r *splitResources, conn network.ConnManagementScope) error {
	buffer, err := reserveBuffer(conn)
	if err != nil {
		return err
	}

	stream, err := r.OpenStream(conn.PeerScope().Peer(), network.DirInbound)
	if err != nil {
		buffer.Done()
		return err
	}
	return stream.ReserveMemory(JoinRequestBytesMax, network.ReservationPriorityMedium)
}

// openRequests returns how many of count requests are admitted.
func openRequests(r *splitResources, conn network.ConnManagementScope, count int) (opened int) {
	for range count {
		if openRequest(r, conn) == nil {
			opened++
		}
	}
	return opened
}

func systemUsage(m network.ResourceManager) (used network.ScopeStat) {
	_ = m.ViewSystem(func(system network.ResourceScope) error {
		used = system.Stat()
		return nil
	})
	return used
}

func TestSplitResources_LimitsOutsidersByAddress(t *testing.T) {
	for name, c := range map[string]struct {
		first, second string
		want          int
	}{
		"one IPv4 address":   {"/ip4/192.0.2.1", "/ip4/192.0.2.1", outsiderStreamsPerAddress},
		"two IPv4 addresses": {"/ip4/192.0.2.1", "/ip4/192.0.2.2", 2 * outsiderStreamsPerAddress},
		"one IPv6 /56":       {"/ip6/2001:db8:0:1::1", "/ip6/2001:db8:0:2::1", outsiderStreamsPerAddress},
		"loopback, by key":   {"/ip4/127.0.0.1", "/ip4/127.0.0.1", 2 * outsiderStreamsPerAddress},
	} {
		r := newTestResources(t)
		opened := openRequests(r, acceptFrom(t, r, "first", c.first), outsiderStreamsPerAddress+1)
		opened += openRequests(r, acceptFrom(t, r, "second", c.second), outsiderStreamsPerAddress+1)

		if opened != c.want {
			t.Errorf("%s: two keys hold %d streams, want %d", name, opened, c.want)
		}
		if got, want := r.pressure().Refusals, int64(2*(outsiderStreamsPerAddress+1)-c.want); got != want {
			t.Errorf("%s: counted %d refusals, want %d", name, got, want)
		}
	}
}

func TestSplitResources_ReservesBudgetForNodes(t *testing.T) {
	r := newTestResources(t)
	opened := 0
	for i := range 20 {
		conn := acceptFrom(t, r, peer.ID(fmt.Sprint(i)), fmt.Sprint("/ip4/192.0.2.", i))
		opened += openRequests(r, conn, outsiderStreamsPerAddress)
	}
	if opened != outsiderStreams {
		t.Errorf("20 addresses hold %d streams, want %d", opened, outsiderStreams)
	}

	node := acceptFrom(t, r, "node", "/ip4/192.0.2.1")
	if opened := openRequests(r, node, 200); opened != 200 {
		t.Errorf("a node at a full address opens %d of 200 streams", opened)
	}
}

// A peer that stops reading blocks the resets of its excess streams, so their buffers stay reserved.
func TestSplitResources_ServesRequestBesideFullBuffers(t *testing.T) {
	r := newTestResources(t)
	for i := range 6 {
		conn := acceptFrom(t, r, peer.ID(fmt.Sprint(i)), fmt.Sprint("/ip4/192.0.2.", i))
		for range outsiderMemoryPerAddress / yamuxBufferBytes {
			check.Must(reserveBuffer(conn))
		}
		if _, err := reserveBuffer(conn); err == nil {
			t.Errorf("address %d exceeds its memory", i)
		}
	}

	check.NoError(t, openRequest(r, acceptFrom(t, r, "client", "/ip4/198.51.100.1")))
	if got := r.pressure().Refusals; got != 6 {
		t.Errorf("counted %d refusals of memory, want 6", got)
	}
}

func TestSplitResources_EnlargesOnlyWindowsOfNodes(t *testing.T) {
	r := newTestResources(t)
	for p, mayGrow := range map[peer.ID]bool{"node": true, "outsider": false} {
		conn := acceptFrom(t, r, p, "/ip4/192.0.2.1")
		buffer := check.Must(reserveBuffer(conn))

		for transport, scope := range map[string]network.ResourceScope{"yamux": buffer, "QUIC": conn} {
			if err := scope.ReserveMemory(1<<20, network.ReservationPriorityMedium); (err == nil) != mayGrow {
				t.Errorf("enlarge a %s window of %s: %v", transport, string(p), err)
			}
		}
	}
	if got := r.pressure().Refusals; got != 0 {
		t.Errorf("counted %d refusals for a fixed window, want none", got)
	}
}

func TestSplitResources_ForgetsClosedConnections(t *testing.T) {
	r := newTestResources(t)
	closed := acceptFrom(t, r, "peer", "/ip4/192.0.2.1")
	open := acceptFrom(t, r, "peer", "/ip4/192.0.2.1")
	closed.Done()
	closed.Done()
	if len(r.connsBySubnet) != 1 {
		t.Errorf("with one connection left, the counts are %v", r.connsBySubnet)
	}

	open.Done()
	if left := len(r.connsByPeer) + len(r.connsBySubnet); left != 0 {
		t.Errorf("%d entries are left without connections", left)
	}
}

// The role changes while the connection stays open, as when an operator accepts a node.
func TestHost_ChargesStreamsByCurrentRole(t *testing.T) {
	check.E2E(t)

	for name, listen := range map[string]string{"tcp": onTCP, "quic": onQUIC} {
		t.Run(name, func(t *testing.T) {
			var isAccepted atomic.Bool
			isNode := func(peer.ID) bool { return isAccepted.Load() }
			h := newHostWith(t, Config{Key: fsmtest.Key("voter"), Listen: []string{listen}, IsNode: isNode})
			h.SetStreamHandler(ProtocolJoin, func(s network.Stream) { _, _ = io.Copy(s, s) })
			joining := newHostWith(t, Config{Key: fsmtest.Key("joining")})
			connect(t, joining, h)

			const streams = 20
			openStreams := func() {
				for range streams {
					s := check.Must(joining.NewStream(t.Context(), h.ID(), ProtocolJoin))
					check.Must(s.Write([]byte{1}))
					check.Must(s.Read(make([]byte, 1)))
				}
			}

			nodes := splitResourcesOf(h).ResourceManager
			openStreams()
			if used := systemUsage(nodes); used.NumStreamsInbound != 0 || used.Memory != 0 {
				t.Errorf("an outsider uses the budget of nodes: %+v", used)
			}

			isAccepted.Store(true)
			openStreams()
			if used := systemUsage(nodes); used.NumStreamsInbound < streams {
				t.Errorf("an accepted node has %d streams in the budget of nodes, want %d", used.NumStreamsInbound, streams)
			}
		})
	}
}

func TestHost_AcceptsPeerBesideStalledHandshakes(t *testing.T) {
	check.E2E(t)

	h := newHost(t, fsmtest.Key("node"))
	address := check.Must(manet.ToNetAddr(h.Addrs()[0])).String()
	for range 100 {
		closeOnCleanup(t, check.Must(new(net.Dialer).DialContext(t.Context(), "tcp", address)))
	}
	connect(t, newHost(t, fsmtest.Key("peer")), h)
}

// A sender with a forged address never sees the response, so it must not get a connection slot.
func TestHost_VerifiesSourceAddressOfQUIC(t *testing.T) {
	check.E2E(t)

	// Capture the first packet of a real handshake.
	tap := check.Must(net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)}))
	closeOnCleanup(t, tap)
	h := newHost(t, fsmtest.Key("node"), onQUIC)
	tapAddress := check.Must(manet.FromNetAddr(tap.LocalAddr())).Encapsulate(ma.StringCast("/quic-v1"))

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	dialer := newHostWith(t, Config{Key: fsmtest.Key("dialer")})
	go func() { _ = dialer.Connect(ctx, peer.AddrInfo{ID: h.ID(), Addrs: []ma.Multiaddr{tapAddress}}) }()

	packet := make([]byte, 2048)
	check.NoError(t, tap.SetDeadline(time.Now().Add(patience)))
	packet = packet[:check.Must(tap.Read(packet))]

	forger := check.Must(net.DialUDP("udp4", nil, check.Must(manet.ToNetAddr(h.Addrs()[0][:2])).(*net.UDPAddr)))
	closeOnCleanup(t, forger)
	check.NoError(t, forger.SetDeadline(time.Now().Add(patience)))
	check.Must(forger.Write(packet))
	check.Must(forger.Read(packet))

	// RFC 9000, section 17.2.5.
	if isRetry := packet[0]&0xf0 == 0xf0; !isRetry {
		t.Errorf("the response begins with %#x, want a Retry packet", packet[0])
	}
	if used := systemUsage(h.Network().ResourceManager()); used.NumConnsInbound != 0 {
		t.Errorf("an unverified sender holds %d connections", used.NumConnsInbound)
	}
}

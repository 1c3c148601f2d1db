package p2p_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/testhosts"
)

const (
	streamsMax     = 256
	streamsPerPeer = 64
)

// singleAddressHost is a host that sees all its peers in one IPv6 /56.
type singleAddressHost struct{ host.Host }

func (h singleAddressHost) SetStreamHandler(id protocol.ID, handle network.StreamHandler) {
	h.Host.SetStreamHandler(id, func(s network.Stream) { handle(clientStream{s}) })
}

type clientStream struct{ network.Stream }

func (s clientStream) Conn() network.Conn { return clientConn{s.Stream.Conn()} }

type clientConn struct{ network.Conn }

func (c clientConn) RemoteMultiaddr() ma.Multiaddr {
	id := c.RemotePeer()
	return ma.StringCast(fmt.Sprintf("/ip6/2001:db8:0:%x::1/tcp/1", id[len(id)-1]))
}

// serveClients serves a protocol for clients on the first voter. Every unknown key is a client.
func serveClients(t *testing.T, region *testhosts.Region) *p2p.Server {
	t.Helper()
	anybody := func(peer.ID) bool { return true }
	access := p2p.NewAccess(p2p.AccessConfig{Region: "a", Raft: region.Nodes[0].RaftPeers, Client: anybody})
	if err := access.SetDocument(region.Fed.Document); err != nil {
		t.Fatal(err)
	}

	limits := p2p.Limits{
		RequestBytesMax:  1 << 10,
		ResponseBytesMax: 1 << 10,
		ConcurrentMax:    streamsMax,
		PerPeerMax:       streamsPerPeer,
		Timeout:          time.Minute,
	}
	echo := func(_ context.Context, _ peer.ID, request *string) (*string, error) { return request, nil }
	server := p2p.Serve(region.Nodes[0].Host, access, p2p.ProtocolHTTP, limits, echo)
	t.Cleanup(func() { _ = server.Close() })
	return server
}

// holdStreams makes new clients open all their streams to the first voter, and never finish a request.
func holdStreams(t *testing.T, region *testhosts.Region, id protocol.ID, clients int) {
	t.Helper()
	voter := region.Nodes[0].Host
	for key := range clients {
		client := region.NewHost(t, fsmtest.Key(fmt.Sprint("key ", key)))
		if err := client.Connect(t.Context(), peer.AddrInfo{ID: voter.ID(), Addrs: voter.Addrs()}); err != nil {
			t.Fatal(err)
		}

		for range streamsPerPeer {
			if stream, err := client.NewStream(t.Context(), voter.ID(), id); err == nil {
				_, _ = stream.Write([]byte{0x80})
			}
		}
	}
	<-time.After(time.Second)
}

// The clients and strangers of one IPv6 /56 share a limit, although each has its own key and its own /64.
func TestServer_LimitsOutsiderStreamsPerAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		region := testhosts.InMemory(t, 3, 1)
		voter := region.Nodes[0]
		isClient := func(p peer.ID) bool { return p[len(p)-1]%2 == 0 }
		access := p2p.NewAccess(p2p.AccessConfig{Region: "a", Raft: voter.RaftPeers, Client: isClient})

		limits := p2p.Limits{ConcurrentMax: streamsMax, PerPeerMax: 2, HandlerLimitsUnauthorized: true}
		echo := func(_ context.Context, _ peer.ID, request *string) (*string, error) { return request, nil }
		server := p2p.Serve(singleAddressHost{voter.Host}, access, p2p.ProtocolJoin, limits, echo)
		defer server.Close()
		holdStreams(t, region, p2p.ProtocolJoin, 40)

		// Each of the three roles of nodes has an eighth of the streams to itself.
		if open, want := server.Stats().Open, (streamsMax*5/8)/8; open != want {
			t.Errorf("one address holds %d streams, want %d", open, want)
		}
	})
}

// Clients that open streams and send nothing must not block the region's own nodes.
func TestServer_IdleClientsDoNotBlockNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		region := testhosts.InMemory(t, 3, 1)
		server := serveClients(t, region)
		holdStreams(t, region, p2p.ProtocolHTTP, streamsMax/streamsPerPeer)

		if stats := server.Stats(); stats.Open+int(stats.Busy) < streamsMax {
			t.Fatalf("the server has seen only %+v, want %d silent streams", stats, streamsMax)
		}
		for i, who := range map[int]string{1: "another voter", 3: "a read replica"} {
			from := region.Nodes[i].Host
			err := p2p.Call(t.Context(), from, region.Nodes[0].ID(), p2p.ProtocolHTTP, new("hello"), new(string))
			if err != nil {
				t.Errorf("%s is not served: %v", who, err)
			}
		}
	})
}

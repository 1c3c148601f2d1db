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
	clientAddress  = "192.0.2.1"
	streamsMax     = 256
	streamsPerPeer = 64
	clientStreams  = 192 // the share of streamsMax that clients may hold
)

// singleAddressHost is a host that sees all its peers at clientAddress.
type singleAddressHost struct{ host.Host }

func (h singleAddressHost) SetStreamHandler(id protocol.ID, handle network.StreamHandler) {
	h.Host.SetStreamHandler(id, func(s network.Stream) { handle(clientStream{s}) })
}

type clientStream struct{ network.Stream }

func (s clientStream) Conn() network.Conn { return clientConn{s.Stream.Conn()} }

type clientConn struct{ network.Conn }

func (clientConn) RemoteMultiaddr() ma.Multiaddr {
	return ma.StringCast("/ip4/" + clientAddress + "/tcp/1")
}

// serveClients serves a protocol for clients on a host of the first voter. Every unknown key is a client.
func serveClients(t *testing.T, region *testhosts.Region, on host.Host) *p2p.Server {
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
	server := p2p.Serve(on, access, p2p.ProtocolHTTP, limits, echo)
	t.Cleanup(func() { _ = server.Close() })
	return server
}

// holdStreams makes new clients open all their streams to the first voter, and never finish a request.
func holdStreams(t *testing.T, region *testhosts.Region, clients int) {
	t.Helper()
	voter := region.Nodes[0].Host
	for key := range clients {
		client := region.NewHost(t, fsmtest.Key(fmt.Sprint("key ", key)))
		if err := client.Connect(t.Context(), peer.AddrInfo{ID: voter.ID(), Addrs: voter.Addrs()}); err != nil {
			t.Fatal(err)
		}

		for range streamsPerPeer {
			if stream, err := client.NewStream(t.Context(), voter.ID(), p2p.ProtocolHTTP); err == nil {
				_, _ = stream.Write([]byte{0x80})
			}
		}
	}
	<-time.After(time.Second)
}

func TestServer_LimitsClientStreamsPerAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		region := testhosts.InMemory(t, 3, 1)
		server := serveClients(t, region, singleAddressHost{region.Nodes[0].Host})
		holdStreams(t, region, clientStreams/streamsPerPeer)

		if open := server.Stats().Open; open != clientStreams/8 {
			t.Errorf("one address holds %d of %d streams, want an eighth", open, clientStreams)
		}
	})
}

// Clients that open streams and send nothing must not block the region's own nodes.
func TestServer_IdleClientsDoNotBlockNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		region := testhosts.InMemory(t, 3, 1)
		server := serveClients(t, region, region.Nodes[0].Host)
		holdStreams(t, region, streamsMax/streamsPerPeer)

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

package p2p

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/fsm/fsmtest"
)

func TestAHostHasRoomForALargeRegion(t *testing.T) {
	const members, streamWindow = 1400, 256 << 10
	resources, err := NewResources()
	if err != nil {
		t.Fatal(err)
	}
	closing(t, resources)

	for i := range members {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatalf("member %d of %d was refused: %v", i+1, members, err)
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

func TestAMemberClosesSurplusConnections(t *testing.T) {
	for name, c := range map[string]struct {
		stream        protocol.ID // stays open to the second voter
		joined        bool        // the member was started with the second voter's address
		inbound       bool
		preferredDown bool
		kept          bool
	}{
		"only gossip":                         {stream: ProtocolGossip},
		"the voter that it joined through":    {stream: ProtocolEntries, joined: true},
		"a request is under way":              {stream: ProtocolSubmit, joined: true, kept: true},
		"the follower chose that voter":       {stream: ProtocolEntries, kept: true},
		"the voter has dialed":                {stream: ProtocolGossip, inbound: true, kept: true},
		"the preferred voter does not answer": {stream: ProtocolGossip, preferredDown: true, kept: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fed, addHost := fsmtest.New(1, 3), hostsInMemory(t)
				member := addHost(fsmtest.Key("member"))
				voters := map[peer.ID]host.Host{}
				for _, key := range fed.Nodes["a"] {
					voter := addHost(key)
					voters[voter.ID()] = voter
					access := withMembers(t, fed, member.ID())
					join := &joinServer{host: voter, access: access, book: OpenAddressBook("", quiet()), onNewAddress: func(peer.ID) {}, histories: noHistories{}}
					closing(t, Serve(voter, access, ProtocolJoin, join.limits(), join.handle))
				}
				order := rendezvousOrder(member.ID(), slices.Collect(maps.Keys(voters)))
				preferred, second := voters[order[0]], voters[order[1]]
				if c.preferredDown {
					preferred.RemoveStreamHandler(ProtocolJoin)
				}

				cfg := PeerManagerConfig{Bootstrap: []string{multiaddr(preferred)}, timing: defaultTiming()}
				switch {
				case c.joined:
					cfg.Bootstrap = append(cfg.Bootstrap, multiaddr(second))
				case c.inbound:
					connect(t, second, member)
				default:
					connect(t, member, second)
				}
				newPeerManagerFor(t, member, newAccess(t, "a", fed.Document), cfg)
				elapse(time.Second)
				second.SetStreamHandler(c.stream, func(network.Stream) {})
				stream, err := member.NewStream(t.Context(), second.ID(), c.stream)
				if err != nil {
					t.Fatal(err)
				}

				elapse(surplusTTL - 2*time.Second)
				if stream.Conn().IsClosed() {
					t.Fatalf("the connection was closed before %v", surplusTTL)
				}

				elapse(4 * surplusTTL)
				if stream.Conn().IsClosed() == c.kept || linked(member, second) != c.kept {
					t.Errorf("connected to the second voter: %v, want %v without a break",
						linked(member, second), c.kept)
				}
				if !linked(member, preferred) {
					t.Error("the member has left its preferred voter")
				}
			})
		})
	}
}

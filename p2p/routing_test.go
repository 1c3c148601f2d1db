package p2p

import (
	"context"
	"errors"
	"testing"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/libp2p/go-libp2p/p2p/protocol/ping"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// This test needs real hosts, because the network in memory dials without addresses.
func TestHost_DialsVoterByPeerID(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(2, 3)
	voter := fed.Nodes["a"][0]
	replica := fsmtest.Key("replica")
	tests := []struct {
		name     string
		from, to *pci.PrivateKey
		hasMoved bool // the peerstore still has an old address
		want     error
	}{
		{name: "read replica to voter", from: replica, to: voter},
		{name: "voter to another region", from: voter, to: fed.Nodes["b"][2]},
		{name: "voter with a new address", from: replica, to: voter, hasMoved: true},
		{name: "voter to read replica", from: voter, to: replica, want: swarm.ErrNoAddresses},
	}

	dialers := map[string]func(context.Context, host.Host, peer.ID) error{
		"Connect": func(ctx context.Context, h host.Host, p peer.ID) error {
			return h.Connect(ctx, peer.AddrInfo{ID: p})
		},
		"NewStream": func(ctx context.Context, h host.Host, p peer.ID) error {
			_, err := h.NewStream(ctx, p, ping.ID) // it ends with the host
			return err
		},
	}

	for _, tt := range tests {
		for method, dial := range dialers {
			t.Run(tt.name+"/"+method, func(t *testing.T) {
				from, to := newHost(t, tt.from), newHost(t, tt.to)
				if tt.hasMoved {
					old := ma.StringCast("/ip4/127.0.0.1/tcp/1")
					from.Peerstore().AddAddr(to.ID(), old, peerstore.RecentlyConnectedAddrTTL)
				}

				// Alone keeps the peer manager from dialing by itself.
				access := newAccessWithReplicas(t, fed, idOf(t, replica))
				pm := startPeerManager(t, from, access, PeerManagerConfig{Alone: true})
				pm.book.Learn(to.ID(), OwnAddresses(to))

				if err := dial(t.Context(), from, to.ID()); !errors.Is(err, tt.want) {
					t.Errorf("the dial ended with %v, want %v", err, tt.want)
				}
			})
		}
	}
}

package region

import (
	"context"
	"fmt"
	"net"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
)

// Network provides authenticated streams between Raft nodes.
type Network interface {
	// Local is this node's ID.
	Local() raft.ServerID
	// Open opens a stream to a peer.
	Open(ctx context.Context, to raft.ServerID) (net.Conn, error)
	// Serve calls handle with each stream that a peer opens, until stop is called. handle owns the stream. stop waits
	// until all streams are closed, so the caller must close them first.
	Serve(handle func(from raft.ServerID, conn net.Conn)) (stop func())
}

// HostNetwork returns a Network on a libp2p host. It speaks [p2p.ProtocolRaft], and only with the peers that access
// allows. Server IDs are libp2p peer IDs in string form.
func HostNetwork(h host.Host, access *p2p.Access) Network { return &hostNetwork{h, access} }

type hostNetwork struct {
	host   host.Host
	access *p2p.Access
}

func (n *hostNetwork) Local() raft.ServerID { return raft.ServerID(n.host.ID().String()) }

func (n *hostNetwork) Open(ctx context.Context, to raft.ServerID) (net.Conn, error) {
	id, err := peer.Decode(string(to))
	if err != nil {
		return nil, fmt.Errorf("read peer ID %q: %w", to, err)
	}
	s, err := n.host.NewStream(ctx, id, p2p.ProtocolRaft)
	if err != nil {
		return nil, fmt.Errorf("open a Raft stream to %s: %w", to, err)
	}
	return p2p.NewConn(s), nil
}

func (n *hostNetwork) Serve(handle func(raft.ServerID, net.Conn)) (stop func()) {
	server := p2p.ServeStream(n.host, n.access, p2p.ProtocolRaft,
		p2p.Limits{ConcurrentMax: peersMax * inboundStreamsMax, PerPeerMax: inboundStreamsMax},
		func(ctx context.Context, from peer.ID, s network.Stream) error {
			c := p2p.NewConn(s)
			handle(raft.ServerID(from.String()), c)

			// handle only passes the stream to Raft, so keep it open until Raft has closed it.
			select {
			case <-ctx.Done(): // the peer may have lost its access
				c.Abort()
				return ctx.Err()
			case <-c.Done():
				return nil
			}
		})
	return func() { _ = server.Close() } // never fails
}

// peerAddr is a peer ID as a net.Addr.
type peerAddr string

func (peerAddr) Network() string  { return "libp2p" }
func (a peerAddr) String() string { return string(a) }

// resetStream aborts a stream in both directions, or closes it if it does not support that.
func resetStream(c net.Conn) {
	if a, ok := c.(interface{ Abort() }); ok {
		a.Abort()
		return
	}
	_ = c.Close()
}

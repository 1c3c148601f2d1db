package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/workload"
)

// forgedTermLead is how far the term in a forged request is ahead of the region's. Elections on a busy machine add only
// a few terms.
const forgedTermLead = 1000

func TestPeerAccess_RefusesStrangers(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t)
	target := r.Voters[0]
	var record workload.Record
	agent := r.Agent("agent", &record, target)
	termBefore := termOf(t, target)

	t.Run("unknown key", func(t *testing.T) {
		h := newConnectedHost(t, newKey(t), target)
		checkClosedProtocolsRefused(t, h, target)
	})
	t.Run("a voter of another federation of the same name", func(t *testing.T) { checkOtherFederationRefused(t, r, target) })
	t.Run("wrong protocol", func(t *testing.T) {
		h := newConnectedHost(t, newKey(t), target)
		for _, id := range []protocol.ID{
			"/bizra/raft/2.0.0", "/bizra/submit/0.9.0", "/bizra/backdoor/1.0.0", "/ipfs/kad/1.0.0",
		} {
			_, err := h.NewStream(t.Context(), peerOf(t, target), id)
			if err == nil || !strings.Contains(err.Error(), "protocols not supported") {
				t.Errorf("a stream of %s: %v", id, err)
			}
		}
	})
	t.Run("a read replica that sends Raft RPCs", func(t *testing.T) { checkReplicaRaftRefused(t, r, target) })
	t.Run("a voter under another's name", func(t *testing.T) { checkImpersonationRefused(t, r, target) })

	if term := termOf(t, target); term >= termBefore+forgedTermLead {
		t.Errorf("the term went from %d to %d", termBefore, term)
	}
	mustAck(t, agent, workload.OpenStep(r.Name, "unharmed"))
}

func termOf(t *testing.T, n *Node) uint64 {
	t.Helper()
	s, err := n.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return s.Raft.Term
}

func newKey(t *testing.T) *pci.PrivateKey {
	t.Helper()
	key, err := pci.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func loadNodeKey(t *testing.T, dataDir string) *pci.PrivateKey {
	t.Helper()
	key, err := pci.LoadKey(filepath.Join(dataDir, "node.key"))
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func peerOf(t *testing.T, n *Node) peer.ID {
	t.Helper()
	a, err := p2p.ParseAddress(n.Ready.Address)
	if err != nil {
		t.Fatal(err)
	}
	return a.ID
}

// newConnectedHost returns a libp2p host that is connected to a node.
func newConnectedHost(t *testing.T, key *pci.PrivateKey, n *Node) host.Host {
	t.Helper()
	h, err := p2p.NewHost(p2p.Config{Key: key})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = h.Close() })
	a, err := p2p.ParseAddress(n.Ready.Address)
	if err != nil {
		t.Fatal(err)
	}
	if err := h.Connect(t.Context(), a); err != nil {
		t.Fatal(err)
	}
	return h
}

// checkClosedProtocolsRefused opens a stream of every protocol. The node must refuse all except the join protocol.
func checkClosedProtocolsRefused(t *testing.T, h host.Host, n *Node) {
	t.Helper()

	// The handlers of these protocols check their callers. A node with a region does not serve the last one.
	open := []protocol.ID{p2p.ProtocolJoin, p2p.ProtocolRecover, p2p.ProtocolReadmission, p2p.ProtocolBootstrap}

	tried := 0
	for _, rule := range p2p.Rules() {
		id := rule.Protocol
		if slices.Contains(open, id) {
			continue
		}
		if err := useStream(t, h, n, id); !isGated(err) {
			t.Errorf("a stream of %s: %v, want it to be reset as not allowed", id, err)
		}
		tried++
	}

	if tried < 5 {
		t.Errorf("only %d protocols were tried", tried)
	}
	n.AwaitLog(0, `msg="peer refused" node=`+n.Name+" peer="+h.ID().String())
}

// useStream opens a stream, sends a message and waits for the answer.
func useStream(t *testing.T, h host.Host, n *Node, id protocol.ID) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()

	s, err := h.NewStream(ctx, peerOf(t, n), id)
	if err != nil {
		return err
	}
	defer s.Reset()

	_ = s.SetDeadline(time.Now().Add(Patience))
	if _, err := s.Write([]byte{0, 0, 0, 2, 1, 0xa0}); err != nil { // a frame with an empty map
		return err
	}

	_, err = io.ReadFull(s, make([]byte, 1))
	return err
}

// isGated reports whether the other side refused the stream because of its access rules.
func isGated(err error) bool {
	var reset *network.StreamError
	return errors.As(err, &reset) && reset.Remote && reset.ErrorCode == network.StreamGated
}

func checkOtherFederationRefused(t *testing.T, r *Region, target *Node) {
	other := New(t, Options{Name: r.Name})
	h := newConnectedHost(t, loadNodeKey(t, other.Voters[0].DataDir), target)
	checkClosedProtocolsRefused(t, h, target)

	// A voter of the other federation that is started with --join of this region does not join it, and says why.
	lost := other.Voters[1]
	lost.Start("--join", target.Ready.Address)
	Await(t, "wait until it says why it is alone", func(ctx context.Context) error {
		if !strings.Contains(lost.Log(), "does not recognize this node") {
			return errors.New("its log does not say so")
		}
		s, err := lost.Status(ctx)
		if err == nil && s.Ready {
			t.Fatal("a voter of another federation serves")
		}
		return err
	})
	peers, err := target.Stale().Peers(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range peers.Peers {
		if p.PeerID == peerOf(t, lost).String() && p.Role != p2p.Unauthorized.String() {
			t.Errorf("the region takes it for a %s", p.Role)
		}
	}
}

func checkReplicaRaftRefused(t *testing.T, r *Region, target *Node) {
	replica := addReadReplica(t, r, target, "sender")
	replica.Stop()
	h := newConnectedHost(t, loadNodeKey(t, replica.DataDir), target)
	Await(t, "wait until the node knows the read replica", func(ctx context.Context) error {
		joined, err := p2p.Join(ctx, h, p2p.JoinConfig{Addresses: []string{target.Ready.Address}, Region: r.Name})
		if err == nil && joined.Role != p2p.ReadReplica.String() {
			err = fmt.Errorf("it is a %s", joined.Role)
		}
		return err
	})

	// As a read replica, it may use another protocol of the region.
	if err := useStream(t, h, target, p2p.ProtocolStatus); isGated(err) {
		t.Errorf("a read replica may not ask for the status: %v", err)
	}

	for _, id := range []protocol.ID{p2p.ProtocolRaft, p2p.ProtocolKeys} {
		if err := useStream(t, h, target, id); !isGated(err) {
			t.Errorf("a stream of %s by a read replica: %v, want it to be reset as not allowed", id, err)
		}
	}

	if err := requestVote(t, h, target, h.ID().String()); err == nil {
		t.Error("a read replica's request for a vote was answered")
	}
}

// checkImpersonationRefused uses a voter's stolen key and claims to be another voter.
func checkImpersonationRefused(t *testing.T, r *Region, target *Node) {
	leader := r.Leader()
	stolen := r.Voters[1]
	if stolen == leader {
		stolen = r.Voters[2]
	}

	stolen.Stop()
	h := newConnectedHost(t, loadNodeKey(t, stolen.DataDir), target)
	err := requestVote(t, h, target, peerOf(t, leader).String())
	if err == nil || !strings.Contains(err.Error(), "rejected: the sender is not authorized for this Raft RPC") {
		t.Errorf("a request for a vote under another's name: %v", err)
	}

	target.AwaitLog(0, "under the name")
	if err := h.Close(); err != nil {
		t.Fatal(err)
	}

	stolen.Start()
	stolen.AwaitReady()
}

// requestVote sends a Raft RPC over streams of the host, in the name of a voter.
func requestVote(t *testing.T, h host.Host, n *Node, name string) error {
	t.Helper()
	layer := &streamLayer{t: t, host: h, to: peerOf(t, n), closed: make(chan struct{})}
	trans := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:  layer,
		MaxPool: 1,
		Timeout: 10 * time.Second,
	})
	defer trans.Close()

	s, err := n.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	request := raft.RequestVoteRequest{
		RPCHeader: raft.RPCHeader{
			ProtocolVersion: raft.ProtocolVersionMax,
			ID:              []byte(name),
			Addr:            []byte(name),
		},
		Term:               s.Raft.Term + forgedTermLead,
		LastLogIndex:       1 << 40,
		LastLogTerm:        s.Raft.Term + forgedTermLead - 1,
		LeadershipTransfer: true,
	}

	var response raft.RequestVoteResponse
	err = trans.RequestVote(raft.ServerID(layer.to.String()), raft.ServerAddress(layer.to.String()), &request, &response)
	if response.Granted {
		t.Error("the vote was granted")
	}
	return err
}

// streamLayer is a stream layer for Raft's transport, with streams to one peer.
type streamLayer struct {
	t      *testing.T
	host   host.Host
	to     peer.ID
	closed chan struct{}
}

func (l *streamLayer) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) {
	s, err := l.host.NewStream(l.t.Context(), l.to, p2p.ProtocolRaft)
	if err != nil {
		return nil, fmt.Errorf("open a Raft stream: %w", err)
	}
	return streamConn{s}, nil
}

func (l *streamLayer) Accept() (net.Conn, error) {
	<-l.closed
	return nil, net.ErrClosed
}

func (l *streamLayer) Close() error {
	close(l.closed)
	return nil
}

func (l *streamLayer) Addr() net.Addr { return noAddr{} }

type streamConn struct{ network.Stream }

func (streamConn) LocalAddr() net.Addr  { return noAddr{} }
func (streamConn) RemoteAddr() net.Addr { return noAddr{} }

type noAddr struct{}

func (noAddr) Network() string { return "libp2p" }
func (noAddr) String() string  { return "raw" }

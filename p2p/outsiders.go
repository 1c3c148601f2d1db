package p2p

import (
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	rcmgr "github.com/libp2p/go-libp2p/p2p/host/resource-manager"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/internal/netutil"
)

// Outsiders are all peers that are not nodes: strangers and clients. Keys cost them nothing, so their limits apply to
// an address. Each stream over TCP reserves a buffer of 256 KiB. The remaining memory is for requests, and for streams
// that have arrived but are not yet admitted or refused.
const (
	outsiderStreamsPerAddress = 256
	outsiderMemoryPerAddress  = 112 << 20
	outsiderStreams           = netutil.AddressShare * outsiderStreamsPerAddress
	outsiderMemory            = netutil.AddressShare * outsiderMemoryPerAddress
)

// splitResources keeps outsiders from using up the streams and memory of nodes. libp2p has no scope for a group of
// peers, so outsiders get a resource manager of their own, in which each address is one peer. A role can change while
// a connection is open, so it is looked up for each stream.
type splitResources struct {
	network.ResourceManager // for all connections, and the streams and memory of nodes

	outsiders network.ResourceManager
	isNode    func(peer.ID) bool
	log       *slog.Logger

	mu            sync.Mutex
	connsByPeer   map[peer.ID][]*splitConn // oldest first
	connsBySubnet map[netip.Prefix]int     // including handshakes
	refusals      refusalCounts
}

// newSplitResources adds a budget for outsiders to the nodes' resource manager. Closing the result closes both.
func newSplitResources(
	nodes network.ResourceManager, isNode func(peer.ID) bool, log *slog.Logger,
) (*splitResources, error) {
	limits := rcmgr.PartialLimitConfig{
		System:      rcmgr.ResourceLimits{Streams: outsiderStreams, Memory: outsiderMemory},
		PeerDefault: rcmgr.ResourceLimits{Streams: outsiderStreamsPerAddress, Memory: outsiderMemoryPerAddress},
	}.Build(rcmgr.InfiniteLimits)

	outsiders, err := rcmgr.NewResourceManager(rcmgr.NewFixedLimiter(limits), rcmgr.WithMetricsDisabled())
	if err != nil {
		return nil, err
	}

	return &splitResources{
		ResourceManager: nodes,
		outsiders:       outsiders,
		isNode:          isNode,
		log:             log,
		connsByPeer:     map[peer.ID][]*splitConn{},
		connsBySubnet:   map[netip.Prefix]int{},
	}, nil
}

func (r *splitResources) Close() error {
	return errors.Join(r.outsiders.Close(), r.ResourceManager.Close())
}

func (r *splitResources) OpenConnection(
	dir network.Direction, usesFD bool, remote ma.Multiaddr,
) (network.ConnManagementScope, error) {
	subnet := Subnet(ipOf(remote))
	scope, err := r.ResourceManager.OpenConnection(dir, usesFD, remote)
	if err != nil {
		r.countRefusal(subnet)
		return nil, err
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	addCount(r.connsBySubnet, subnet, 1)
	return &splitConn{ConnManagementScope: scope, resources: r, subnet: subnet}, nil
}

func (r *splitResources) OpenStream(p peer.ID, dir network.Direction) (network.StreamManagementScope, error) {
	payer := r.accountOf(p)
	scope, err := payer.manager.OpenStream(payer.name, dir)
	if err != nil {
		return nil, payer.countIfRefused(err)
	}
	return splitStream{scope, payer}, nil
}

// account is what pays for a peer's streams and their memory.
type account struct {
	resources *splitResources
	manager   network.ResourceManager
	name      peer.ID // in manager
	subnet    netip.Prefix
}

// accountOf returns a peer's account. A node pays with its key. An outsider pays with the address of its oldest
// connection, or with its key if that address is loopback.
func (r *splitResources) accountOf(p peer.ID) account {
	payer := account{resources: r, manager: r.ResourceManager, name: p}
	r.mu.Lock()
	if conns := r.connsByPeer[p]; len(conns) > 0 {
		payer.subnet = conns[0].subnet
	}
	r.mu.Unlock()

	if r.isNode(p) {
		return payer
	}

	payer.manager = r.outsiders
	if payer.subnet.IsValid() {
		payer.name = accountName(payer.subnet)
	}
	return payer
}

// accountName returns the name of an address in the outsiders' resource manager.
func accountName(subnet netip.Prefix) peer.ID { return peer.ID(subnet.String()) }

func (a account) isOutsider() bool { return a.manager == a.resources.outsiders }

// countIfRefused counts a refusal unless err is nil, and returns err.
func (a account) countIfRefused(err error) error {
	if err != nil {
		a.resources.countRefusal(a.subnet)
	}
	return err
}

// splitConn is the scope of a connection.
type splitConn struct {
	network.ConnManagementScope

	resources *splitResources
	subnet    netip.Prefix
	peer      peer.ID // "" during the handshake; guarded by resources.mu
	isDone    bool    // guarded by resources.mu
}

func (c *splitConn) SetPeer(p peer.ID) error {
	r := c.resources
	if err := c.ConnManagementScope.SetPeer(p); err != nil {
		r.countRefusal(c.subnet)
		return err
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	// A QUIC connection can end while its handshake is being completed.
	if !c.isDone {
		c.peer = p
		r.connsByPeer[p] = append(r.connsByPeer[p], c)
	}
	return nil
}

func (c *splitConn) Done() {
	c.ConnManagementScope.Done()

	r := c.resources
	r.mu.Lock()
	defer r.mu.Unlock()

	// libp2p calls Done more than once.
	if c.isDone {
		return
	}
	c.isDone = true

	addCount(r.connsBySubnet, c.subnet, -1)
	r.connsByPeer[c.peer] = slices.DeleteFunc(r.connsByPeer[c.peer], func(other *splitConn) bool { return other == c })
	if len(r.connsByPeer[c.peer]) == 0 {
		delete(r.connsByPeer, c.peer)
	}
}

// ReserveMemory is called by QUIC to enlarge the connection's window. An outsider keeps the initial 768 KiB.
func (c *splitConn) ReserveMemory(size int, priority uint8) error {
	if scope := c.PeerScope(); scope == nil || !c.resources.isNode(scope.Peer()) {
		return network.ErrResourceLimitExceeded
	}
	return c.ConnManagementScope.ReserveMemory(size, priority)
}

func (c *splitConn) PeerScope() network.PeerScope {
	if scope := c.ConnManagementScope.PeerScope(); scope != nil {
		return splitPeer{scope, c.resources}
	}
	return nil
}

// splitPeer is the scope of a peer, in which yamux begins a span for the buffer of each stream.
type splitPeer struct {
	network.PeerScope

	resources *splitResources
}

func (p splitPeer) BeginSpan() (network.ResourceScopeSpan, error) {
	buffer := splitBuffer{payer: p.resources.accountOf(p.Peer())}
	err := buffer.payer.manager.ViewPeer(buffer.payer.name, func(scope network.PeerScope) (err error) {
		buffer.ResourceScopeSpan, err = scope.BeginSpan()
		return err
	})
	return buffer, err
}

// splitBuffer is the scope of a yamux stream's receive buffer.
type splitBuffer struct {
	network.ResourceScopeSpan

	payer account
}

// ReserveMemory is called with the highest priority for the initial buffer, and with a lower one to enlarge it.
func (b splitBuffer) ReserveMemory(size int, priority uint8) error {
	if priority == network.ReservationPriorityAlways {
		return b.payer.countIfRefused(b.ResourceScopeSpan.ReserveMemory(size, priority))
	}

	// A few uploads would otherwise take the memory of all streams from their address.
	if b.payer.isOutsider() {
		return network.ErrResourceLimitExceeded
	}
	return b.ResourceScopeSpan.ReserveMemory(size, priority)
}

// splitStream is the scope of a stream.
type splitStream struct {
	network.StreamManagementScope

	payer account
}

func (s splitStream) SetProtocol(id protocol.ID) error {
	return s.payer.countIfRefused(s.StreamManagementScope.SetProtocol(id))
}

func (s splitStream) ReserveMemory(size int, priority uint8) error {
	// At its usual priority, a request is refused once 60% of the memory is reserved. The buffers of five addresses
	// can reach that, and would block the requests from all other addresses.
	if s.payer.isOutsider() {
		priority = network.ReservationPriorityAlways
	}
	return s.payer.countIfRefused(s.StreamManagementScope.ReserveMemory(size, priority))
}

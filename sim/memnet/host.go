package memnet

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/connmgr"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/host/eventbus"
	pstore "github.com/libp2p/go-libp2p/p2p/host/peerstore"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/internal/periodic"
)

// Host is a peer in a [Network].
type Host struct {
	host.Host // nil; see the package comment
	net       *Network
	id        peer.ID
	address   ma.Multiaddr
	store     *store
	bus       event.Bus
	emitters  emitters
	swarm     swarm

	poweredOff atomic.Bool // nothing more reaches its peers; see PowerOff

	mu       sync.RWMutex
	closed   bool
	conns    map[peer.ID]*conn
	handlers map[protocol.ID]network.StreamHandler
	notified []network.Notifiee
	limits   network.ResourceManager // of inbound connections; may be nil
}

type emitters struct{ connectedness, identified, protocols event.Emitter }

// Address returns the address of the host with a public key, in an IPv6 network of its own.
func Address(key []byte) string {
	hash := sha256.Sum256(key)
	ip := [16]byte{0: 0xfd, 15: 1}
	copy(ip[1:8], hash[:])
	return fmt.Sprintf("/ip6/%v/udp/4001/quic-v1", netip.AddrFrom16(ip))
}

func newHost(n *Network, id peer.ID, key crypto.PrivKey) (*Host, error) {
	public, err := key.GetPublic().Raw()
	if err != nil {
		return nil, err
	}

	address, err := ma.NewMultiaddr(Address(public))
	if err != nil {
		return nil, err
	}

	s := &store{net: n, key: key, latencies: pstore.NewMetrics()}
	h := &Host{
		net:      n,
		id:       id,
		address:  address,
		store:    s,
		bus:      eventbus.NewBus(),
		conns:    make(map[peer.ID]*conn),
		handlers: make(map[protocol.ID]network.StreamHandler),
	}

	h.swarm = swarm{host: h}
	for _, e := range []struct {
		emitter *event.Emitter
		typ     any
	}{
		{&h.emitters.connectedness, new(event.EvtPeerConnectednessChanged)},
		{&h.emitters.identified, new(event.EvtPeerIdentificationCompleted)},
		{&h.emitters.protocols, new(event.EvtPeerProtocolsUpdated)},
	} {
		if *e.emitter, err = h.bus.Emitter(e.typ); err != nil {
			return nil, err
		}
	}

	return h, nil
}

// SetAddress gives the host another address, which it may share with others, as behind a NAT. Call it before the host
// connects.
func (h *Host) SetAddress(a ma.Multiaddr) { h.address = a }

// Limit makes a resource manager decide about the host's inbound connections. Their handshake then takes a second round
// trip. Close closes it.
func (h *Host) Limit(m network.ResourceManager) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.limits = m
}

// admit asks the resource manager as libp2p does: before the handshake with the address, and after it with the peer.
func (h *Host) admit(ctx context.Context, from *Host, handshake time.Duration) (release func(), err error) {
	h.mu.RLock()
	limits := h.limits
	h.mu.RUnlock()
	if limits == nil {
		return func() {}, nil
	}

	scope, err := limits.OpenConnection(network.DirInbound, true, from.address)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(periodic.Sleep(ctx, handshake), scope.SetPeer(from.id)); err != nil {
		scope.Done()
		return nil, err
	}
	return scope.Done, nil
}

// ID implements host.Host.
func (h *Host) ID() peer.ID { return h.id }

// Peerstore implements host.Host.
func (h *Host) Peerstore() peerstore.Peerstore { return h.store }

// Addrs implements host.Host. A host has one address.
func (h *Host) Addrs() []ma.Multiaddr { return []ma.Multiaddr{h.address} }

// Network implements host.Host.
func (h *Host) Network() network.Network { return &h.swarm }

// ConnManager implements host.Host. It never closes connections.
func (h *Host) ConnManager() connmgr.ConnManager { return connmgr.NullConnMgr{} }

// EventBus implements host.Host. It has events for connectedness, identification and changed protocols.
func (h *Host) EventBus() event.Bus { return h.bus }

// SetStreamHandler implements host.Host. Connected peers learn of the protocol one latency later.
func (h *Host) SetStreamHandler(p protocol.ID, f network.StreamHandler) {
	h.mu.Lock()
	h.handlers[p] = f
	h.mu.Unlock()
	h.emitProtocols(event.EvtPeerProtocolsUpdated{Peer: h.id, Added: []protocol.ID{p}})
}

// RemoveStreamHandler implements host.Host.
func (h *Host) RemoveStreamHandler(p protocol.ID) {
	h.mu.Lock()
	delete(h.handlers, p)
	h.mu.Unlock()
	h.emitProtocols(event.EvtPeerProtocolsUpdated{Peer: h.id, Removed: []protocol.ID{p}})
}

func (h *Host) emitProtocols(e event.EvtPeerProtocolsUpdated) {
	for _, c := range h.connections() {
		h.net.scheduler.callAfter(c.latency, func() {
			if c.far.host.connTo(h.id) != nil {
				_ = c.far.host.emitters.protocols.Emit(e)
			}
		})
	}
}

// Handler returns the handler of a protocol, or nil.
func (h *Host) Handler(p protocol.ID) network.StreamHandler {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return h.handlers[p]
}

// Protocols returns the protocols that the host serves.
func (h *Host) Protocols() []protocol.ID {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return slices.Collect(maps.Keys(h.handlers))
}

func (h *Host) connTo(p peer.ID) *conn {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return h.conns[p]
}

func (h *Host) connections() []*conn {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return slices.AppendSeq(make([]*conn, 0, len(h.conns)), maps.Values(h.conns))
}

// Connect implements host.Host. It takes one round trip.
func (h *Host) Connect(ctx context.Context, to peer.AddrInfo) error {
	_, err := h.dial(ctx, to.ID)
	return err
}

// Identify implements p2p.Identifier. It takes one round trip for each host that the address leads to.
func (h *Host) Identify(ctx context.Context, address ma.Multiaddr, found func(peer.AddrInfo)) {
	for _, far := range h.net.hostsAt(address.String()) {
		if far == h || !h.net.isReachable(h.id, far.id) {
			continue
		}
		if periodic.Sleep(ctx, h.net.cfg.Latency(h.id, far.id)+h.net.cfg.Latency(far.id, h.id)) != nil {
			return
		}
		found(peer.AddrInfo{ID: far.id, Addrs: []ma.Multiaddr{address}})
	}
}

func (h *Host) dial(ctx context.Context, to peer.ID) (*conn, error) {
	if c := h.connTo(to); c != nil {
		return c, nil
	}
	if to == h.id {
		return nil, errors.New("memnet: dial to self attempted")
	}

	if err := h.net.awaitPower(ctx, to); err != nil {
		return nil, fmt.Errorf("memnet: dial %v: %w", to, err)
	}

	there := h.net.cfg.Latency(h.id, to)
	back := h.net.cfg.Latency(to, h.id)
	trip := time.NewTimer(there + back)
	defer trip.Stop()

	select {
	case <-trip.C:
	case <-ctx.Done():
		return nil, fmt.Errorf("memnet: dial %v: %w", to, ctx.Err())
	}

	far := h.net.Host(to) // after the round trip, so that the peer may start at the same instant
	if far == nil {
		return nil, fmt.Errorf("%w: %v", ErrNoPeer, to)
	}
	if !h.net.isReachable(h.id, to) {
		return nil, fmt.Errorf("%w: %v", ErrUnreachable, to)
	}

	release, err := far.admit(ctx, h, there+back)
	if err != nil {
		return nil, fmt.Errorf("memnet: dial %v: %w", to, err)
	}

	c, made, err := connectHosts(h, far, there, back, release)
	if err != nil || !made {
		release()
		return c, err
	}

	h.store.RecordLatency(to, there+back)
	far.store.RecordLatency(h.id, there+back)
	c.emitConnected()
	c.far.emitConnected()
	return c, nil
}

// NewStream implements host.Host. It connects to the peer if necessary.
func (h *Host) NewStream(ctx context.Context, p peer.ID, protos ...protocol.ID) (network.Stream, error) {
	c := h.connTo(p)
	if c == nil {
		if no, _ := network.GetNoDial(ctx); no {
			return nil, network.ErrNoConn
		}
		var err error
		if c, err = h.dial(ctx, p); err != nil {
			return nil, err
		}
	}

	return c.openStream(protos)
}

// Close closes all connections and removes the host from the network.
func (h *Host) Close() error {
	h.mu.Lock()
	limits := h.limits
	h.closed = true
	h.limits = nil
	h.mu.Unlock()
	h.net.remove(h.id)
	for _, c := range h.connections() {
		_ = c.Close()
	}

	if limits != nil {
		return limits.Close()
	}
	return nil
}

// swarm is a host's network.Network.
type swarm struct {
	network.Network // nil; see the package comment
	host            *Host
}

func (s *swarm) ListenAddresses() []ma.Multiaddr { return s.host.Addrs() }

func (s *swarm) LocalPeer() peer.ID { return s.host.id }

func (s *swarm) ClosePeer(p peer.ID) error {
	if c := s.host.connTo(p); c != nil {
		return c.Close()
	}
	return nil
}

func (s *swarm) Connectedness(p peer.ID) network.Connectedness {
	if s.host.connTo(p) != nil {
		return network.Connected
	}
	return network.NotConnected
}

func (s *swarm) Peers() []peer.ID {
	s.host.mu.RLock()
	defer s.host.mu.RUnlock()
	return slices.AppendSeq(make([]peer.ID, 0, len(s.host.conns)), maps.Keys(s.host.conns))
}

func (s *swarm) Conns() (list []network.Conn) {
	for _, c := range s.host.connections() {
		list = append(list, c)
	}
	return list
}

func (s *swarm) ConnsToPeer(p peer.ID) []network.Conn {
	if c := s.host.connTo(p); c != nil {
		return []network.Conn{c}
	}
	return nil
}

func (s *swarm) Notify(f network.Notifiee) {
	s.host.mu.Lock()
	defer s.host.mu.Unlock()
	s.host.notified = append(slices.Clone(s.host.notified), f)
}

func (s *swarm) StopNotify(f network.Notifiee) {
	s.host.mu.Lock()
	defer s.host.mu.Unlock()
	s.host.notified = slices.DeleteFunc(slices.Clone(s.host.notified), func(x network.Notifiee) bool { return x == f })
}

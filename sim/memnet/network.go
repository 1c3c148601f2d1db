package memnet

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
)

// windowBytesDefault is the size to which yamux grows a stream's window.
const windowBytesDefault = 16 << 20

var (
	// ErrNoPeer is returned when dialing a peer that has no host in the network.
	ErrNoPeer = errors.New("memnet: no such host")
	// ErrUnreachable is returned when dialing across a cut link.
	ErrUnreachable = errors.New("memnet: peer is unreachable")
	// ErrNoProtocol is returned if the peer serves none of the requested protocols.
	ErrNoProtocol = errors.New("memnet: protocols not supported by peer")
	// ErrClosed is returned by a closed host.
	ErrClosed = errors.New("memnet: host is closed")
)

// Config configures a [Network].
type Config struct {
	// Latency returns the one-way latency between two hosts. It is called once for each end of a connection. Required.
	Latency func(from, to peer.ID) time.Duration
	// WindowBytes is how much unread data a stream holds before its writer blocks. Default: 16 MiB.
	WindowBytes int
	// Tap is called for every write. It must not keep or change the data. May be nil.
	Tap func(from, to peer.ID, proto protocol.ID, data []byte)
}

// Network connects its hosts. Its methods are safe for concurrent use.
type Network struct {
	cfg       Config
	ids       atomic.Uint64 // last ID of a connection or stream
	scheduler *scheduler

	mu     sync.RWMutex
	hosts  map[peer.ID]*Host
	routes map[string][]peer.ID // by address; see Route
	// poweredOff has the hosts that have lost power, each with its peers' ends of the connections that it had.
	poweredOff map[peer.ID][]*conn

	partition  atomic.Pointer[func(from, to peer.ID) bool]
	impairment atomic.Pointer[func(from, to peer.ID, proto protocol.ID, latency time.Duration) Impairment]
}

// Impairment describes how the network disturbs a write.
type Impairment struct {
	Delay time.Duration // in addition to the latency; later writes to the stream wait as well
	// BytesPerSecond limits the stream. Streams do not share a limit. 0 means none.
	BytesPerSecond int
	Duplicate      bool // it arrives twice
	Swap           bool // it changes places with the write before it, if that has not arrived yet
}

// New creates a network without hosts.
func New(cfg Config) *Network {
	cfg.WindowBytes = cmp.Or(cfg.WindowBytes, windowBytesDefault)
	return &Network{
		cfg:        cfg,
		scheduler:  newScheduler(),
		hosts:      make(map[peer.ID]*Host),
		routes:     make(map[string][]peer.ID),
		poweredOff: make(map[peer.ID][]*conn),
	}
}

// connections returns both ends of every connection.
func (n *Network) connections() (all []*conn) {
	n.mu.RLock()
	hosts := slices.Collect(maps.Values(n.hosts))
	n.mu.RUnlock()
	for _, h := range hosts {
		all = append(all, h.connections()...)
	}
	return all
}

// NewHost adds the host with the given private key.
func (n *Network) NewHost(key crypto.PrivKey) (*Host, error) {
	id, err := peer.IDFromPrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("memnet: new host: %w", err)
	}

	n.powerOn(id)

	n.mu.Lock()
	defer n.mu.Unlock()

	if n.hosts[id] != nil {
		return nil, fmt.Errorf("memnet: new host: %v already exists", id)
	}

	h, err := newHost(n, id, key)
	if err != nil {
		return nil, fmt.Errorf("memnet: new host: %w", err)
	}

	n.hosts[id] = h
	n.routes[h.address.String()] = []peer.ID{id}
	return h, nil
}

// Route makes an address lead to other hosts, as when a new machine takes it over. A DNS name may lead to several.
// It matters only to [Host.Identify], because a dial finds a host by its ID.
func (n *Network) Route(address string, to ...peer.ID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.routes[address] = to
}

func (n *Network) hostsAt(address string) (hosts []*Host) {
	n.mu.RLock()
	defer n.mu.RUnlock()

	for _, id := range n.routes[address] {
		if h := n.hosts[id]; h != nil {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

// Host returns the host of a peer, or nil.
func (n *Network) Host(id peer.ID) *Host {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.hosts[id]
}

func (n *Network) remove(id peer.ID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.hosts, id)
}

// Partition cuts every link for which the function returns true, in this direction only. While a link is cut, dialing
// fails and written bytes wait, like those of a connection that retransmits. It replaces the function of the last call;
// nil restores the links. The function is called often and from many goroutines.
func (n *Network) Partition(cut func(from, to peer.ID) bool) {
	old := n.partition.Swap(&cut)
	if old == nil || *old == nil {
		return
	}

	for _, c := range n.connections() {
		from := c.far.host.id
		to := c.host.id
		if restored := (*old)(from, to) && !n.isCut(from, to); restored {
			for _, s := range c.openStreams() {
				s.in.wakeReaders()
			}
		}
	}
}

// Impair sets the function that determines the impairment of each write. Nil removes it. If a program sends each
// message with a single write, whole messages are duplicated and swapped.
func (n *Network) Impair(f func(from, to peer.ID, proto protocol.ID, latency time.Duration) Impairment) {
	n.impairment.Store(&f)
}

// Retransmit ends the extra delay of all data that is under way on the links for which the function returns true. That
// data arrives one latency from now at the latest.
func (n *Network) Retransmit(onLink func(from, to peer.ID) bool) {
	for _, c := range n.connections() {
		if !onLink(c.far.host.id, c.host.id) {
			continue
		}
		for _, s := range c.openStreams() {
			s.in.retransmit()
		}
	}
}

func (n *Network) impairmentOf(p *pipe) Impairment {
	if f := n.impairment.Load(); f != nil && *f != nil {
		return (*f)(p.conn.host.id, p.conn.far.host.id, p.proto, p.conn.latency)
	}
	return Impairment{}
}

func (n *Network) isCut(from, to peer.ID) bool {
	cut := n.partition.Load()
	return cut != nil && *cut != nil && (*cut)(from, to)
}

func (n *Network) isReachable(a, b peer.ID) bool { return !n.isCut(a, b) && !n.isCut(b, a) }

// QueueBytes returns the number of unread bytes in the fullest stream.
func (n *Network) QueueBytes() (most int) {
	for _, c := range n.connections() {
		for _, s := range c.openStreams() {
			most = max(most, s.in.unreadBytes())
		}
	}
	return most
}

// QueueBytesMax returns how many unread bytes a stream can hold.
func (n *Network) QueueBytesMax() int { return n.cfg.WindowBytes }

package e2e

import (
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
)

const datagramBytesMax = 64 << 10

// Links connects nodes through relays in this process, which can drop all packets between regions.
//
// Nodes use only QUIC and announce the address of their relay. A relay identifies the sender by its port, because QUIC
// sends from the port on which it listens.
type Links struct {
	mu      sync.Mutex
	regions map[int]string // by the listening port of a node
	cuts    map[[2]string]bool
	closed  bool
	clients map[int]ClientLink // by port; nil: no packet of a client passes
	sockets []*net.UDPConn
	lost    int // datagrams

	relays sync.WaitGroup
}

// Link puts the nodes of regions behind relays. They must not be started yet.
func Link(t testing.TB, regions ...*Region) *Links {
	t.Helper()
	l := &Links{regions: make(map[int]string), cuts: make(map[[2]string]bool)}
	t.Cleanup(l.close)
	for _, r := range regions {
		for _, n := range r.Voters {
			if err := l.add(n); err != nil {
				t.Fatal(err)
			}
		}
	}

	return l
}

// loopback opens a UDP socket on a free port.
func loopback() (*net.UDPConn, error) {
	return net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
}

func portOf(c *net.UDPConn) int {
	a, ok := c.LocalAddr().(*net.UDPAddr)
	if !ok {
		return 0
	}
	return a.Port
}

// add reserves a port for a node and starts its relay.
func (l *Links) add(n *Node) error {
	free, err := loopback()
	if err != nil {
		return err
	}

	port := portOf(free)
	relay, err := loopback()
	if err := errors.Join(err, free.Close()); err != nil {
		return err
	}

	n.listen = fmt.Sprintf("/ip4/127.0.0.1/udp/%d/quic-v1", port)
	n.flags = []string{"--announce", fmt.Sprintf("/ip4/127.0.0.1/udp/%d/quic-v1", portOf(relay))}
	l.mu.Lock()
	l.regions[port] = n.r.Name
	l.sockets = append(l.sockets, relay)
	l.mu.Unlock()
	l.relays.Go(func() { l.relay(relay, port) })
	return nil
}

// relay forwards packets to a node. It uses one socket for each sender, on which the answers arrive.
func (l *Links) relay(in *net.UDPConn, port int) {
	node := &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port}
	senders := make(map[int]*net.UDPConn)
	b := make([]byte, datagramBytesMax)
	for {
		n, from, err := in.ReadFromUDP(b)
		if err != nil {
			if l.isClosed() {
				return
			}
			continue // an earlier answer could not be delivered
		}

		if !l.shouldForward(from.Port, port) {
			continue
		}

		out := senders[from.Port]
		if out == nil {
			if out, err = loopback(); err != nil || !l.trackSocket(out) {
				return
			}
			senders[from.Port] = out
			l.relays.Go(func() { l.relayResponses(in, out, from, port) })
		}

		_, _ = out.WriteToUDP(b[:n], node) // the node may be stopped
	}
}

func (l *Links) relayResponses(in, out *net.UDPConn, sender *net.UDPAddr, port int) {
	b := make([]byte, datagramBytesMax)
	for {
		n, _, err := out.ReadFromUDP(b)
		switch {
		case err != nil && l.isClosed():
			return
		case err == nil && l.shouldForward(port, sender.Port):
			_, _ = in.WriteToUDP(b[:n], sender)
		}
	}
}

func (l *Links) isClosed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.closed
}

// trackSocket stores a socket to close it later. It returns false if the links are closed already.
func (l *Links) trackSocket(c *net.UDPConn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		_ = c.Close()
		return false
	}
	l.sockets = append(l.sockets, c)
	return true
}

// shouldForward reports whether a packet between two ports is forwarded.
func (l *Links) shouldForward(from, to int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	source, known := l.regions[from]
	_, toNode := l.regions[to]
	switch {
	case l.clients != nil && !known:
		return l.clients[from] != ClientCut
	case l.clients != nil && !toNode:
		return l.clients[to] == ClientConnected
	}

	if known && !l.cuts[[2]string{source, l.regions[to]}] {
		return true
	}
	l.lost++
	return false
}

// Cut cuts or restores the links between two groups of regions, in both directions.
func (l *Links) Cut(left, right []*Region, cut bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, a := range left {
		for _, b := range right {
			l.cuts[[2]string{a.Name, b.Name}], l.cuts[[2]string{b.Name, a.Name}] = cut, cut
		}
	}
}

// ClientLink is the state of the link between a client and all nodes.
type ClientLink int

// The states of a [ClientLink].
const (
	ClientConnected ClientLink = iota
	ClientCut
	ClientDeaf // its packets arrive, but no response does
)

// AdmitClients lets the packets of other senders than nodes pass.
func (l *Links) AdmitClients() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.clients = map[int]ClientLink{}
}

// SetClient changes the link of the client with the given UDP ports.
func (l *Links) SetClient(ports []int, link ClientLink) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, port := range ports {
		l.clients[port] = link
	}
}

// Lost returns the number of dropped packets.
func (l *Links) Lost() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lost
}

func (l *Links) close() {
	l.mu.Lock()
	l.closed = true
	for _, c := range l.sockets {
		_ = c.Close()
	}
	l.mu.Unlock()
	l.relays.Wait()
}

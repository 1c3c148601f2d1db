package memnet

import (
	"context"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/periodic"
)

const (
	idleTimeout = 30 * time.Second       // of QUIC: a peer closes a connection on which nothing arrives
	dialTimeout = 5 * time.Second        // of a node's libp2p host
	dialResend  = 500 * time.Millisecond // between the packets of a dial that gets no response
)

// PowerOff is like [Host.Close], but tells no peer. What the host has already written still arrives. Dials to it time
// out, and its peers keep their connections until it starts again or idleTimeout has passed.
func (h *Host) PowerOff() error {
	var abandoned []*conn
	h.poweredOff.Store(true)
	for _, c := range h.connections() {
		abandoned = append(abandoned, c.far)
	}

	h.net.mu.Lock()
	h.net.poweredOff[h.id] = abandoned
	h.net.mu.Unlock()

	time.AfterFunc(idleTimeout, func() { closeEnds(abandoned) })
	return h.Close()
}

// powerOn ends the silence of a host that starts again. Like a restarted machine, it resets its old connections.
func (n *Network) powerOn(id peer.ID) {
	n.mu.Lock()
	abandoned := n.poweredOff[id]
	delete(n.poweredOff, id)
	n.mu.Unlock()

	closeEnds(abandoned)
}

func closeEnds(ends []*conn) {
	for _, c := range ends {
		c.closeEnd()
	}
}

// awaitPower waits for up to dialTimeout while a host is powered off. It returns an error only if ctx ends.
func (n *Network) awaitPower(ctx context.Context, id peer.ID) error {
	for waited := time.Duration(0); waited < dialTimeout && n.isPoweredOff(id); waited += dialResend {
		if err := periodic.Sleep(ctx, dialResend); err != nil {
			return err
		}
	}
	return nil
}

func (n *Network) isPoweredOff(id peer.ID) bool {
	n.mu.RLock()
	defer n.mu.RUnlock()

	_, off := n.poweredOff[id]
	return off
}

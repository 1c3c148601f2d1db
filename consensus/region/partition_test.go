package region

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// partitions simulates network partitions between real hosts, separately for each direction. Data that is sent in a cut
// direction arrives after the cut ends, as with TCP. No stream can be opened while either direction is cut.
type partitions struct {
	mu           sync.Mutex
	cut          map[[2]raft.ServerID]bool
	changed      chan struct{} // closed and replaced after every change
	delayedReads int           // number of reads that a cut delayed
}

func newPartitions() *partitions {
	return &partitions{cut: make(map[[2]raft.ServerID]bool), changed: make(chan struct{})}
}

func (c *partitions) set(from, to raft.ServerID, cut bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cut[[2]raft.ServerID{from, to}] = cut
	c.wake()
}

func (c *partitions) heal() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.cut)
	c.wake()
}

// wake wakes everything that waits for a change. The caller must hold mu.
func (c *partitions) wake() {
	close(c.changed)
	c.changed = make(chan struct{})
}

func (c *partitions) isCut(from, to raft.ServerID) (cut bool, changed <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cut[[2]raft.ServerID{from, to}], c.changed
}

// partitionedNetwork applies partitions to a Network.
type partitionedNetwork struct {
	Network
	partitions *partitions
}

func (n *partitionedNetwork) Open(ctx context.Context, to raft.ServerID) (net.Conn, error) {
	for _, way := range [][2]raft.ServerID{{n.Local(), to}, {to, n.Local()}} {
		for {
			cut, changed := n.partitions.isCut(way[0], way[1])
			if !cut {
				break
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
	}

	c, err := n.Network.Open(ctx, to)
	if err != nil {
		return nil, err
	}
	return n.wrapConn(to, c), nil
}

func (n *partitionedNetwork) Serve(handle func(raft.ServerID, net.Conn)) func() {
	return n.Network.Serve(func(from raft.ServerID, c net.Conn) { handle(from, n.wrapConn(from, c)) })
}

func (n *partitionedNetwork) wrapConn(from raft.ServerID, c net.Conn) net.Conn {
	return &partitionedConn{Conn: c, partitions: n.partitions, from: from, to: n.Local(), closed: make(chan struct{})}
}

// partitionedConn delays incoming data while its direction is cut.
type partitionedConn struct {
	net.Conn
	partitions *partitions
	from, to   raft.ServerID
	closed     chan struct{}
	once       sync.Once
	stash      []byte // data that was read just before or during the cut; owned by the goroutine that reads

	mu       sync.Mutex
	deadline time.Time
}

func (g *partitionedConn) Read(b []byte) (int, error) {
	for {
		if err := g.awaitHealed(); err != nil {
			return 0, err
		}
		if len(g.stash) > 0 {
			n := copy(b, g.stash)
			g.stash = g.stash[n:]
			return n, nil
		}

		n, err := g.Conn.Read(b)
		if cut, _ := g.partitions.isCut(g.from, g.to); cut && n > 0 && err == nil {
			g.stash = append(g.stash, b[:n]...)
			continue
		}
		return n, err
	}
}

// awaitHealed waits until the direction is open.
func (g *partitionedConn) awaitHealed() error {
	counted := false
	for {
		cut, changed := g.partitions.isCut(g.from, g.to)
		if !cut {
			return nil
		}
		if !counted {
			counted = true
			g.partitions.mu.Lock()
			g.partitions.delayedReads++
			g.partitions.mu.Unlock()
		}

		g.mu.Lock()
		deadline := g.deadline
		g.mu.Unlock()
		var late <-chan time.Time
		if !deadline.IsZero() {
			late = time.After(time.Until(deadline))
		}

		select {
		case <-changed:
		case <-g.closed:
			return net.ErrClosed
		case <-late:
			return os.ErrDeadlineExceeded
		}
	}
}

func (g *partitionedConn) Close() error {
	g.once.Do(func() { close(g.closed) })
	return g.Conn.Close()
}

func (g *partitionedConn) Abort() {
	g.once.Do(func() { close(g.closed) })
	resetStream(g.Conn)
}

func (g *partitionedConn) SetReadDeadline(t time.Time) error {
	g.mu.Lock()
	g.deadline = t
	g.mu.Unlock()
	g.partitions.mu.Lock()
	g.partitions.wake()
	g.partitions.mu.Unlock()
	return g.Conn.SetReadDeadline(t)
}

func (g *partitionedConn) SetDeadline(t time.Time) error {
	return errors.Join(g.SetReadDeadline(t), g.SetWriteDeadline(t))
}

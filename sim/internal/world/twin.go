package world

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing/synctest"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/sim/memnet"
)

// Twin is one copy of the voters of all lying regions. It runs the unchanged program with their keys, in a network of
// its own. The original is a twin too, whose network is the world's. A backup is a twin that is never started.
type Twin struct {
	Net       *memnet.Network
	Voters    []*Node
	DaysAhead int // how far its clocks have ever been ahead
}

// In returns the twin's voters of one region.
func (t *Twin) In(region string) []*Node {
	return slices.DeleteFunc(slices.Clone(t.Voters), func(n *Node) bool { return n.Region != region })
}

// Leaders returns the twin's leader of each region that has one.
func (t *Twin) Leaders() []*Node {
	return slices.DeleteFunc(slices.Clone(t.Voters), func(n *Node) bool {
		up := n.Running()
		return up == nil || up.RaftStatus().Role != "Leader"
	})
}

// CloneTwin copies a twin's disks as a power failure would leave them. The copy is stopped.
func (w *World) CloneTwin(from *Twin) (*Twin, error) {
	// Once all other goroutines are blocked, nothing changes the disks until this one blocks too.
	synctest.Wait()

	dir, err := os.MkdirTemp(w.Config.Dir, "twin")
	if err != nil {
		return nil, err
	}

	copied := &Twin{Net: memnet.New(memnet.Config{Latency: w.latency}), DaysAhead: from.DaysAhead}
	for _, source := range from.Voters {
		n := &Node{
			Region: source.Region, Index: source.Index, Votes: true, ID: source.ID,
			world: w, Key: source.Key, document: source.document, twin: copied,
			Dir: filepath.Join(dir, source.Name()), disk: newDisk(),
		}
		for identity, state := range source.disk.states { // an identity may be a directory
			n.disk.states[strings.Replace(identity, source.Dir, n.Dir, 1)] = state
		}
		n.disk.named = source.disk.named
		if n.disk.log, err = copyLog(source.disk.log); err != nil {
			return nil, err
		}
		if err := copyPrivate(source.Dir, n.Dir, ""); err != nil {
			return nil, err
		}
		copied.Voters = append(copied.Voters, n)
	}
	return copied, nil
}

// copyPrivate copies the files whose paths have a suffix. Unlike [os.CopyFS], it keeps key files private.
func copyPrivate(from, to, suffix string) error {
	return fs.WalkDir(os.DirFS(from), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, suffix) {
			return err
		}
		if entry.IsDir() {
			return os.MkdirAll(filepath.Join(to, path), 0o700)
		}

		data, err := os.ReadFile(filepath.Join(from, path)) //nolint:gosec // in the simulator's own directory
		if err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(to, path), data, 0o600)
	})
}

// StartTwin starts a clone, with every key that its regions have had.
func (w *World) StartTwin(t *Twin) error {
	for _, n := range t.Voters {
		original := w.Node(n.ID)
		if err := copyPrivate(original.Dir, n.Dir, ".key"); err != nil {
			return fmt.Errorf("copy the keys of %s: %w", n.Name(), err)
		}
		n.byzantine.Store(original.byzantine.Load())
		n.Machine.ClockSkew.Store(w.Leaped.Load())
	}
	return StartStopped(t.Voters)
}

// Stop stops all voters at once, or the remaining ones would search for the stopped ones.
func (t *Twin) Stop() error {
	errs := make([]error, len(t.Voters))
	var stopping sync.WaitGroup
	for i, n := range t.Voters {
		stopping.Go(func() { errs[i] = n.Stop() })
	}
	stopping.Wait()
	return errors.Join(errs...)
}

// Proxy stands between the twins and the honest regions, which see only the original's network identities. It
// chooses the twin that each honest region talks to. It is safe for concurrent use.
type Proxy struct {
	world    *World
	original *Twin

	mu      sync.Mutex
	routes  map[string]*twinRoute // by honest region
	fresh   *Twin                 // is shown to a region once it asks for entry 0; may be nil
	greeter *Twin                 // responds to handshakes, and so tells who the voters are
}

// twinRoute has the twins that one honest region talks to. Nil stands for none.
type twinRoute struct {
	serves  *Twin            // sends its entries, snapshots and vouchers
	signs   *Twin            // exchanges checkpoints and cosignatures
	streams []network.Stream // on which serves sends
}

// NewProxy returns a proxy that shows the original to every region.
func NewProxy(w *World, original *Twin) *Proxy {
	return &Proxy{world: w, original: original, greeter: original, routes: map[string]*twinRoute{}}
}

// isProxied reports whether the proxy chooses a twin for a protocol. The original serves all others.
func isProxied(proto protocol.ID) bool {
	switch proto {
	case p2p.ProtocolEntries, p2p.ProtocolMirror, p2p.ProtocolAttest, p2p.ProtocolJoin:
		return true
	default:
		return false
	}
}

// route returns the route of a region. The caller holds mu.
func (p *Proxy) route(region string) *twinRoute {
	if p.routes[region] == nil {
		p.routes[region] = &twinRoute{serves: p.original, signs: p.original}
	}
	return p.routes[region]
}

// Connect changes the route of a region, and ends the streams of its mirrors so that they ask again.
func (p *Proxy) Connect(region string, serves, signs *Twin) {
	p.mu.Lock()
	ended := p.route(region).streams
	p.routes[region] = &twinRoute{serves: serves, signs: signs}
	p.mu.Unlock()

	for _, s := range ended {
		_ = s.Reset()
	}
}

// SetFresh chooses the twin that a region sees once it asks for entry 0.
func (p *Proxy) SetFresh(t *Twin) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fresh = t
}

// SetGreeter chooses the twin that responds to handshakes, and so tells who the voters are.
func (p *Proxy) SetGreeter(t *Twin) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.greeter = t
}

// honestPeer returns the node of an honest region that has an ID, or nil.
func (p *Proxy) honestPeer(id peer.ID) *Node {
	if n := p.world.Node(id); n != nil && n.byzantine.Load() == nil {
		return n
	}
	return nil
}

// divert passes a stream that an original voter has received to its copy in the chosen twin. It returns false if the
// original must handle the stream.
func (p *Proxy) divert(voter *Node, proto protocol.ID, s network.Stream) bool {
	caller := p.honestPeer(s.Conn().RemotePeer())
	if caller == nil {
		return false
	}

	chosen := p.chooseTwin(caller, voter.Region, proto, s)
	if chosen == p.original {
		return false
	}

	var handle network.StreamHandler
	if chosen != nil {
		if host := chosen.Net.Host(voter.ID); host != nil {
			handle = host.Handler(proto)
		}
	}
	if handle == nil {
		_ = s.Reset()
		return true
	}

	handle(s)
	return true
}

func (p *Proxy) chooseTwin(caller *Node, liar string, proto protocol.ID, s network.Stream) *Twin {
	// A real proxy would read this from the request.
	asksFromStart := proto == p2p.ProtocolEntries && caller.hasEmptyMirror(liar)

	p.mu.Lock()
	defer p.mu.Unlock()

	route := p.route(caller.Region)
	switch proto {
	case p2p.ProtocolJoin:
		return p.greeter
	case p2p.ProtocolAttest:
		return route.signs
	case p2p.ProtocolMirror:
		return route.serves
	}

	if asksFromStart && p.fresh != nil {
		route.serves = p.fresh
		route.signs = p.fresh
	}
	route.streams = append(route.streams, s)
	return route.serves
}

// dial opens a stream from a twin's voter to an honest node. Every twin may read the honest ledgers, but only the
// chosen one may send signatures.
func (p *Proxy) dial(ctx context.Context, voter, to *Node, proto protocol.ID) (network.Stream, error) {
	from := voter.twin
	if from == nil {
		from = p.original
	}

	p.mu.Lock()
	signs := p.route(to.Region).signs
	p.mu.Unlock()
	if proto == p2p.ProtocolAttest && from != signs {
		return nil, errSilent
	}

	host := p.original.Net.Host(voter.ID)
	if host == nil {
		return nil, ErrNotRunning
	}
	return host.NewStream(ctx, to.ID, proto)
}

func (n *Node) hasEmptyMirror(region string) (empty bool) {
	n.ReadMirror(region, func(v *fsm.View) {
		size, err := v.Ledger().Size()
		empty = err == nil && size == 0
	})
	return empty
}

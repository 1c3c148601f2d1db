package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/memnet"
)

// World is a running federation inside a synctest bubble. Only one goroutine may use it at a time.
type World struct {
	Fed     *fsmtest.Federation
	Auditor *Auditor

	cfg     Config
	memo    *memo
	metrics instrument.Registry // of all nodes
	net     *memnet.Network
	names   []string                   // of the regions, in the order of the document
	regions map[string][]*Node         // voters first
	byID    sync.Map                   // peer.ID to *Node; regions can join while the others run
	agents  map[string]*fsmtest.Sender // by region
	proofs  int
	leaped  atomic.Int64 // nanoseconds by which all wall clocks have leaped forward

	days    atomic.Int64 // that have passed by the [dayFaults]
	nextDay time.Time
	aging   []*aging // days pass while there are any

	faultsBegun int
	successions map[string]*succession // by region; complete ones stay
	partitions  map[string]func(from, to *Node) bool
	impairments map[string]impairmentRule

	documentsMu sync.Mutex
	documents   map[int64]*federation.Document // every version

	operatorsMu sync.Mutex
	operators   map[string]*fsmtest.Sender // by region
}

// New creates a world and starts its nodes. When it returns, every region is bootstrapped and every node is ready.
func New(ctx context.Context, cfg Config) (w *World, err error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}

	w = &World{
		cfg:         cfg,
		memo:        newMemo(),
		metrics:     instrument.NewShared(),
		regions:     make(map[string][]*Node),
		agents:      make(map[string]*fsmtest.Sender),
		operators:   make(map[string]*fsmtest.Sender),
		successions: make(map[string]*succession),
		partitions:  make(map[string]func(from, to *Node) bool),
		impairments: make(map[string]impairmentRule),
	}

	w.Fed = cfg.federation(cfg.Change)
	if w.Fed.Document, err = federation.Parse(w.Fed.Document.Canonical()); err != nil {
		return nil, err
	}

	w.documents = map[int64]*federation.Document{w.Fed.Document.Version: w.Fed.Document}
	w.Auditor = newAuditor(w)
	w.net = memnet.New(memnet.Config{Latency: w.latency, Tap: cfg.Tap})
	defer func() {
		if err != nil {
			err = errors.Join(err, w.Close())
			w = nil
		}
	}()

	for number, r := range w.Fed.Document.Regions {
		w.names = append(w.names, r.Name)
		for i, k := range w.Fed.Nodes[r.Name] {
			if err := w.add(r.Name, i, true, k); err != nil {
				return w, err
			}
		}

		for i := range cfg.members(number) {
			k := fsmtest.Key(cfg.keyLabel(fmt.Sprintf("%s-member-%d", r.Name, i)))
			if err := w.add(r.Name, cfg.Voters+i, false, k); err != nil {
				return w, err
			}
		}
	}

	w.leap(-cfg.behind)
	if err := w.startAll(ctx); err != nil {
		return w, err
	}

	err = w.Await(ctx, "every region to be bootstrapped and its nodes to be ready", w.allReady())
	return w, err
}

// startAll starts the voters, and then the members that they have admitted.
func (w *World) startAll(ctx context.Context) error {
	voters := slices.DeleteFunc(w.All(), func(n *Node) bool { return !n.Votes })
	members := slices.DeleteFunc(w.All(), func(n *Node) bool { return n.Votes })

	if err := w.startInTime(ctx, voters); err != nil {
		return err
	}
	if err := w.grantMembers(ctx); err != nil {
		return err
	}
	return w.startInTime(ctx, members)
}

// startInTime starts each node at its time from now on.
func (w *World) startInTime(ctx context.Context, nodes []*Node) error {
	began := time.Now()
	slices.SortStableFunc(nodes, func(a, b *Node) int {
		return cmp.Compare(w.cfg.startsAfter(a), w.cfg.startsAfter(b))
	})

	for _, n := range nodes {
		if wait := w.cfg.startsAfter(n) - time.Since(began); wait > 0 {
			if err := periodic.Sleep(ctx, wait); err != nil {
				return err
			}
		}
		if err := errors.Join(ctx.Err(), n.Start(ctx)); err != nil {
			return err
		}
		w.cfg.started()
	}
	return nil
}

// documentOf returns the version of the federation document that a certificate names, or the newest if there is no such
// version.
func (w *World) documentOf(note []byte) *federation.Document {
	w.documentsMu.Lock()
	defer w.documentsMu.Unlock()
	if c, err := fsm.UnverifiedCheckpoint(note); err == nil && w.documents[c.Document] != nil {
		return w.documents[c.Document]
	}
	return w.Fed.Document
}

func setAddresses(d *federation.Document) {
	for r := range d.Regions {
		for i := range d.Regions[r].Voters {
			v := &d.Regions[r].Voters[i]
			v.Addresses = []string{memnet.Address(v.NodeKey[:])}
		}
	}
}

// node returns the node with a peer ID, or nil.
func (w *World) node(id peer.ID) *Node {
	n, _ := w.byID.Load(id)
	found, _ := n.(*Node)
	return found
}

func (w *World) add(region string, index int, votes bool, key *pci.PrivateKey) error {
	n := &Node{
		Region: region, Index: index, Votes: votes, world: w, key: key, disk: newDisk(), document: w.Fed.Document,
		dir: filepath.Join(w.cfg.Dir, fmt.Sprintf("%s-%d", region, index+1)),
	}
	if err := os.MkdirAll(n.dir, 0o700); err != nil {
		return err
	}

	skewClock(&n.machine, time.Duration(w.leaped.Load())) // the other clocks may have leaped
	n.ID = p2p.PeerID(key.Public())
	w.byID.Store(n.ID, n)
	w.regions[region] = append(w.regions[region], n)
	return n.bootstrap()
}

// Close stops every node and waits for it.
func (w *World) Close() error {
	auditorErr := w.Auditor.close()
	all := w.All()
	errs := make([]error, len(all))
	var wg sync.WaitGroup
	for i, n := range all {
		wg.Go(func() { errs[i] = n.Stop() }) // all at once, or the remaining nodes would search for the stopped ones
	}
	wg.Wait()
	return errors.Join(auditorErr, errors.Join(errs...), w.memo.close())
}

// Nodes returns the nodes of a region, voters first.
func (w *World) Nodes(region string) []*Node { return w.regions[region] }

// Voters returns the voters of a region.
func (w *World) Voters(region string) []*Node { return w.regions[region][:w.cfg.Voters] }

// All returns the nodes of all regions.
func (w *World) All() (all []*Node) {
	for _, r := range w.names {
		all = append(all, w.regions[r]...)
	}
	return all
}

// Leader returns the running voter that leads a region, or nil.
func (w *World) Leader(region string) *Node {
	for _, n := range w.Voters(region) {
		if x := n.Running(); x != nil && x.RaftStatus().Role == "Leader" {
			return n
		}
	}
	return nil
}

// allReady returns a function that reports whether every node has been ready. A node that was ready is not asked again:
// there may be thousands, and a voter's status covers every region.
func (w *World) allReady() func() (bool, error) {
	waiting := w.All()
	return func() (bool, error) {
		for len(waiting) > 0 {
			n := waiting[len(waiting)-1].Running()
			if n.NotReady() != "" {
				return false, n.Failure()
			}
			waiting = waiting[:len(waiting)-1]
		}
		return true, nil
	}
}

const pollInterval = 20 * time.Millisecond

// Await polls in virtual time until holds returns true. It fails when ctx ends or the auditor finds a violation.
func (w *World) Await(ctx context.Context, what string, holds func() (bool, error)) error {
	start := time.Now()
	for {
		ok, err := holds()
		if err := errors.Join(err, w.Auditor.Broken()); err != nil {
			return fmt.Errorf("while waiting for %s: %w", what, err)
		}
		if ok {
			return nil
		}
		if err := periodic.Sleep(ctx, pollInterval); err != nil {
			return fmt.Errorf("waited %v for %s: %w", time.Since(start), what, err)
		}
	}
}

// Within is Await with a time limit.
func (w *World) Within(ctx context.Context, limit time.Duration, what string, holds func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return w.Await(ctx, what, holds)
}

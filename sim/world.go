package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/memnet"
)

// World is a federation inside a synctest bubble. Only one goroutine may use it at a time, except where a method says
// otherwise.
type World struct {
	Fed     *fsmtest.Federation // the keys, and the active document
	cfg     Config              // with its defaults
	net     *memnet.Network
	metrics instrument.Registry // of all nodes
	leaped  atomic.Int64        // nanoseconds by which all wall clocks have leaped forward
	days    atomic.Int64        // how many of those leaps have ended a day

	observer Observer
	memo     *memo

	names          []string           // of the active regions, in the order of the document
	regions        map[string][]*Node // voters first
	byID           sync.Map           // peer.ID to *Node; regions can join while the others run
	joinsByAddress map[string]bool    // by region

	partitions  map[string]func(from, to *Node) bool
	impairments map[string]impairmentRule

	documentsMu sync.Mutex
	documents   map[int64]*federation.Document // every version
}

// Observer watches the nodes of a [World].
type Observer interface {
	// watch returns the hooks for a node that starts.
	watch(n *Node) node.Hooks
	// Broken returns an error once something has gone wrong, which ends every [World.Await].
	Broken() error
}

// New creates a world whose nodes are not running yet. The caller must close it.
func New(cfg Config) (*World, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}

	fed := cfg.federation(cfg.Change)
	document, err := federation.Parse(fed.Document.Canonical())
	if err != nil {
		return nil, err
	}
	fed.Document = document

	w := &World{
		Fed:            fed,
		cfg:            cfg,
		metrics:        instrument.NewShared(),
		memo:           newMemo(),
		regions:        make(map[string][]*Node),
		joinsByAddress: make(map[string]bool),
		partitions:     make(map[string]func(from, to *Node) bool),
		impairments:    make(map[string]impairmentRule),
		documents:      map[int64]*federation.Document{document.Version: document},
	}
	w.net = memnet.New(memnet.Config{Latency: w.latency, Tap: cfg.Tap})

	for number, r := range document.Regions {
		w.names = append(w.names, r.Name)
		if err := w.AddVoters(r.Name, fed.Nodes[r.Name]); err != nil {
			return nil, err
		}
		if err := w.AddReadReplicas(r.Name, cfg.members(number)); err != nil {
			return nil, err
		}
	}

	w.leap(-cfg.behind)
	return w, nil
}

// Start starts the voters, calls admit, which must grant access to the read replicas, and starts those. When it
// returns, every region is bootstrapped and every node is ready.
func (w *World) Start(ctx context.Context, observer Observer, admit func(context.Context) error) error {
	w.observer = observer
	voters := slices.DeleteFunc(w.All(), func(n *Node) bool { return !n.Votes })
	replicas := slices.DeleteFunc(w.All(), func(n *Node) bool { return n.Votes })

	if err := w.startInTime(ctx, voters); err != nil {
		return err
	}
	if err := admit(ctx); err != nil {
		return err
	}
	if err := w.startInTime(ctx, replicas); err != nil {
		return err
	}
	return w.Await(ctx, "every region to be bootstrapped and its nodes to be ready", w.allReady())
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

// Close stops every node and waits for it.
func (w *World) Close() error {
	all := w.All()
	errs := make([]error, len(all))
	var wg sync.WaitGroup
	for i, n := range all {
		wg.Go(func() { errs[i] = n.Stop() }) // all at once, or the remaining nodes would search for the stopped ones
	}
	wg.Wait()
	return errors.Join(errors.Join(errs...), w.memo.close())
}

// leap advances every wall clock permanently, so that everything that depends on log time becomes due at once.
func (w *World) leap(d time.Duration) {
	w.leaped.Add(int64(d))
	for _, n := range w.All() {
		n.machine.clock.Add(int64(d))
	}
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

// Await polls in virtual time until holds returns true. It fails when ctx ends or the [Observer] reports an error.
func (w *World) Await(ctx context.Context, what string, holds func() (bool, error)) error {
	start := time.Now()
	for {
		ok, err := holds()
		if err := errors.Join(err, w.observer.Broken()); err != nil {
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

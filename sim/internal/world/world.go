package world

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
	Config  Config              // with its defaults
	Net     *memnet.Network
	Metrics instrument.Registry // of all nodes
	Leaped  atomic.Int64        // nanoseconds by which all wall clocks have leaped forward
	Days    atomic.Int64        // how many of those leaps have ended a day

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
	// Hooks returns the hooks for a node that starts.
	Hooks(n *Node) node.Hooks
	// Broken returns an error once something has gone wrong, which ends every [World.Within].
	Broken() error
}

// New creates a world whose nodes are not running yet. The caller must close it.
func New(cfg Config) (*World, error) {
	cfg = cfg.WithDefaults()
	if err := cfg.Validate(); err != nil {
		return nil, err
	}

	fed := cfg.Federation(cfg.Change)
	document, err := federation.Parse(fed.Document.Canonical())
	if err != nil {
		return nil, err
	}
	fed.Document = document

	w := &World{
		Fed:            fed,
		Config:         cfg,
		Metrics:        instrument.NewShared(),
		memo:           newMemo(),
		regions:        make(map[string][]*Node),
		joinsByAddress: make(map[string]bool),
		partitions:     make(map[string]func(from, to *Node) bool),
		impairments:    make(map[string]impairmentRule),
		documents:      map[int64]*federation.Document{document.Version: document},
	}
	w.Net = memnet.New(memnet.Config{Latency: w.latency, Tap: cfg.Tap})

	for number, r := range document.Regions {
		w.names = append(w.names, r.Name)
		if err := w.AddVoters(r.Name, fed.Nodes[r.Name]); err != nil {
			return nil, err
		}
		if err := w.AddReadReplicas(r.Name, cfg.ReadReplicasIn(number)); err != nil {
			return nil, err
		}
	}

	return w, nil
}

// BootstrapTime limits each wait while a world starts, in virtual time.
const BootstrapTime = 2 * time.Minute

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

	err := w.Within(ctx, BootstrapTime, "every region to be bootstrapped and its nodes to be ready", w.AllReady())
	if !errors.Is(err, context.DeadlineExceeded) {
		return err
	}

	late := slices.DeleteFunc(w.All(), func(n *Node) bool { return n.Running().NotReady() == "" })
	if len(late) == 0 {
		return err
	}
	return fmt.Errorf("%w; %d nodes are not ready, including %s: %s",
		err, len(late), late[0].Name(), late[0].Running().NotReady())
}

// startInTime starts each node at its time from now on.
func (w *World) startInTime(ctx context.Context, nodes []*Node) error {
	began := time.Now()
	slices.SortStableFunc(nodes, func(a, b *Node) int {
		return cmp.Compare(w.Config.startsAfter(a), w.Config.startsAfter(b))
	})

	for _, n := range nodes {
		if wait := w.Config.startsAfter(n) - time.Since(began); wait > 0 {
			if err := periodic.Sleep(ctx, wait); err != nil {
				return err
			}
		}
		if err := errors.Join(ctx.Err(), n.Start(ctx)); err != nil {
			return err
		}
		w.Config.Started()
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

// Leap advances every wall clock permanently, so that everything that depends on log time becomes due at once.
func (w *World) Leap(d time.Duration) {
	w.Leaped.Add(int64(d))
	for _, n := range w.All() {
		n.Machine.ClockSkew.Add(int64(d))
	}
}

// AllReady returns a function that reports whether every node has been ready. A node that was ready is not asked again:
// there may be thousands, and a voter's status covers every region.
func (w *World) AllReady() func() (bool, error) {
	waiting := w.All()
	return func() (bool, error) {
		for len(waiting) > 0 {
			n := waiting[len(waiting)-1]
			if reason := n.Running().NotReady(); reason != "" {
				w.Config.Waiting("node " + n.Name() + " to be ready: " + reason)
				return false, n.Running().Failure()
			}
			waiting = waiting[:len(waiting)-1]
		}
		return true, nil
	}
}

const pollInterval = 20 * time.Millisecond

// Within polls in virtual time until holds returns true. It fails after the limit, when ctx ends, or when the
// [Observer] reports an error.
func (w *World) Within(ctx context.Context, limit time.Duration, what string, holds func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	w.Config.Waiting(what)
	defer w.Config.Waiting("")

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

package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// errNoTarget is returned by a fault that finds no node to affect.
var errNoTarget = errors.New("sim: every matching node is down or affected by another fault")

// Fault is something that goes wrong for a while. Its methods are called on the world's goroutine.
type Fault struct {
	cfg     FaultConfig
	begin   func(f *Fault, w *World) error // see [kind]
	end     func() error                   // may be nil
	mu      sync.Mutex                     // guards random once the fault has begun
	random  *rand.Rand
	regions []string // chosen when the fault begins
	victims []*Node  // chosen when a fault with a target begins
	effects atomic.Int64
}

// Name returns the kind of the fault.
func (f *Fault) Name() string { return f.cfg.Kind }

// TookEffect returns how often the fault made a difference.
func (f *Fault) TookEffect() int { return int(f.effects.Load()) }

// Begin starts the fault.
func (f *Fault) Begin(w *World) error {
	if f.cfg.Target != "" {
		if err := f.chooseNodes(w); err != nil {
			return err
		}
	}
	return f.begin(f, w)
}

// End repairs everything: links work, crashed nodes start again, and liars stop lying.
func (f *Fault) End(w *World) (err error) {
	if f.end != nil {
		err = f.end()
	}
	w.partition(f.key(), nil)
	w.impair(f.key(), nil)
	return errors.Join(err, f.repair())
}

// repair restarts every affected node, including those that shut themselves down, as a supervisor would.
func (f *Fault) repair() (errs error) {
	for _, n := range f.victims {
		n.fault.Store(nil)
		if x := n.Running(); x != nil && x.Failure() != nil {
			errs = errors.Join(errs, n.Crash())
		}
	}
	return errors.Join(errs, start(f.victims))
}

// key identifies the fault's rules in [World.partition] and [World.impair].
func (f *Fault) key() string { return fmt.Sprintf("%s %p", f.cfg.Kind, f) }

// regionCount returns how many regions the fault affects if none are named.
func (f *Fault) regionCount(all int) int {
	if f.cfg.Share > 0 {
		return max(1, int(f.cfg.Share*float64(all)))
	}
	return max(1, f.cfg.Regions)
}

// chooseRegions chooses the affected regions among those that do not lie.
func (f *Fault) chooseRegions(w *World) []string {
	if len(f.cfg.Named) > 0 {
		f.regions = f.cfg.Named
		return f.regions
	}
	honest := slices.DeleteFunc(slices.Clone(w.names), w.lies)
	f.regions = nil
	for _, i := range f.random.Perm(len(honest))[:min(f.regionCount(len(w.names)), len(honest))] {
		f.regions = append(f.regions, honest[i])
	}
	return f.regions
}

// chooseNodes chooses running nodes that no other fault affects.
func (f *Fault) chooseNodes(w *World) error {
	f.victims = nil
	for _, r := range f.chooseRegions(w) {
		var candidates []*Node
		switch f.cfg.Target {
		case Leaders:
			if n := w.Leader(r); n != nil {
				candidates = []*Node{n}
			}
		case Voters:
			candidates = w.Voters(r)
		case Members:
			candidates = w.regions[r][w.cfg.Voters:]
		default:
			candidates = w.regions[r]
		}
		count := max(1, f.cfg.Nodes)
		switch {
		case f.cfg.Target == Members && f.cfg.Part > 0:
			count = max(1, int(f.cfg.Part*float64(len(candidates))))
		case f.cfg.Target == All && f.cfg.Nodes == 0:
			count = len(candidates)
		}
		order := f.random.Perm(len(candidates))
		if f.cfg.Turn > 0 && len(candidates) > 0 {
			order = []int{(f.cfg.Turn - 1) % len(candidates)}
		}
		for _, i := range order {
			if n := candidates[i]; count > 0 && n.Running() != nil && n.fault.CompareAndSwap(nil, f) {
				f.victims = append(f.victims, n)
				count--
			}
		}
	}
	if len(f.victims) == 0 {
		return fmt.Errorf("%w: %s of %s (%s)", errNoTarget, f.cfg.Target, strings.Join(f.regions, ", "), f.cfg.Kind)
	}
	return nil
}

func (f *Fault) affects(n *Node) bool { return n.fault.Load() == f }

// inRegion returns a function that reports whether a node is in an affected region.
func (f *Fault) inRegion() func(n *Node) bool {
	set := map[string]bool{}
	for _, r := range f.regions {
		set[r] = true
	}
	return func(n *Node) bool { return set[n.Region] }
}

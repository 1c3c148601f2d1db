package sim

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/sim/report"
)

// Names of the invariants, as used in reports and scenario files.
const (
	InvariantSurvival      = "committed proofs survive"
	InvariantStates        = "equal states at equal index"
	InvariantContradiction = "no contradicting certificates"
	InvariantReexecution   = "nothing attested that re-execution refuses"
	InvariantBundles       = "bundles verify with the document alone"
	InvariantSessions      = "a session's history is one line per head"
	InvariantBounds        = "memory and queues bounded"
	InvariantProgress      = "progress once healed"
	InvariantValid         = "valid proofs pass every gate"
	InvariantBad           = "each bad proof is denied by its own gate"

	// If days pass.
	InvariantPruning = "pruned is neither forked nor damaged"

	// If a region has a market.
	InvariantGini    = "Gini within its limit after each epoch"
	InvariantCredits = "credits conserved"
)

// Invariants returns the names of all invariants.
func Invariants() []string {
	return []string{
		InvariantSurvival, InvariantStates, InvariantContradiction, InvariantReexecution, InvariantBundles,
		InvariantSessions,
		InvariantBounds, InvariantProgress, InvariantValid, InvariantBad, InvariantGini, InvariantCredits,
		InvariantPruning,
	}
}

// Invariant is a property that the [Auditor] checks.
type Invariant interface {
	Name() string
	// Checks returns how often the invariant was checked. Zero checks prove nothing.
	Checks() int
	// audit checks the ledgers of all nodes. It reports violations to the auditor, and returns an error if it could not
	// check.
	audit() error
}

// invariantBase is the common part of all invariants.
type invariantBase struct {
	name    string
	auditor *Auditor
	checks  atomic.Int64
}

func (p *invariantBase) Name() string { return p.name }
func (p *invariantBase) Checks() int  { return int(p.checks.Load()) }
func (p *invariantBase) audit() error { return nil }

func (p *invariantBase) violated(format string, args ...any) {
	p.auditor.violated(p.name, fmt.Errorf(format, args...))
}

// Violation describes a broken invariant.
type Violation struct {
	Invariant string
	At        time.Duration // virtual time since the world began
	Seed      uint64
	Err       error
	Last      []report.Event // before the violation; times count from when the world began
}

// Error returns everything that is needed to reproduce the violation.
func (v *Violation) Error() string {
	text := fmt.Sprintf("violated: %s: %v\n  seed %d, virtual time %v; last events:", v.Invariant, v.Err, v.Seed, v.At)
	for _, e := range v.Last {
		text += fmt.Sprintf("\n  %11.3fs %s", e.At, e.What)
	}
	return text
}

// Unwrap returns the cause.
func (v *Violation) Unwrap() error { return v.Err }

const (
	recentMax     = 64  // events that the auditor remembers
	violationsMax = 100 // a broken invariant may be violated again and again
)

// eachLedger calls fn with every ledger of a region that an honest node holds, its own or a copy. A node distrusts its
// copy if fn returns an error, so fn must return only errors from reading the ledger.
func (a *Auditor) eachLedger(region string, fn func(n *Node, v *fsm.View) error) error {
	for _, n := range a.world.All() {
		up := n.Running()
		read := func(v *fsm.View) error { return fn(n, v) }
		var err error
		switch {
		case up == nil, up.Failure() != nil, n.byzantine.Load() != nil:
		case n.Region == region:
			err = n.read(read)
		case n.Votes:
			err = up.ReadMirror(region, read)
		}

		// An error does not count if the node has stopped meanwhile.
		if err != nil && n.Running() == up && up.Failure() == nil {
			return fmt.Errorf("sim: audit %s at %s: %w", region, n.Name(), err)
		}
	}
	return nil
}

// auditedStates remembers the states that an audit has read. Thousands of nodes may share one state in memory, and
// reading it again proves nothing.
type auditedStates map[any]bool

// add records the state of a view, and reports whether it is new.
func (seen auditedStates) add(v *fsm.View) bool {
	identity := store.Identity(v.Ledger().Reader)
	isNew := identity == nil || !seen[identity]
	seen[identity] = true
	return isNew
}

func (a *Auditor) eachRegion(fn func(region string) error) error {
	for _, region := range a.world.names {
		if err := fn(region); err != nil {
			return err
		}
	}
	return nil
}

// progress checks that, once all faults have ended, everything committed is attested within a time limit and every node
// catches up.
type progress struct{ invariantBase }

// within waits until holds returns true.
func (p *progress) within(ctx context.Context, limit time.Duration, what string, holds func() (bool, error)) error {
	p.checks.Add(1)
	began := time.Now()
	err := p.auditor.world.Within(ctx, limit, what, holds)
	if err != nil && ctx.Err() == nil && p.auditor.Broken() == nil {
		p.violated("%v after the last fault: %w", time.Since(began), err)
		return p.auditor.Broken()
	}
	return err
}

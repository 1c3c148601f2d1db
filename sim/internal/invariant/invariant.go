package invariant

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/sim/report"
)

// Names of the invariants, as used in reports and scenario files.
const (
	Survival      = "committed proofs survive"
	States        = "replicas agree at the same index"
	Contradiction = "no conflicting certificates"
	Reexecution   = "certified entries replay successfully"
	Bundles       = "bundles verify offline"
	Sessions      = "session histories are linearizable"
	Bounds        = "memory and queues are bounded"
	Progress      = "progress resumes after faults end"
	Valid         = "valid proofs pass every gate"
	Bad           = "the right gate denies each invalid proof"

	// If days pass.
	Pruning = "pruning causes no forks or corruption"

	// If a region has a market.
	Gini     = "epochs record the Gini coefficient of the holdings"
	Recalls  = "no valid recall is denied"
	Property = "no paid unit is lost without payment"
	Credits  = "credits are conserved"
)

// Names returns the names of all invariants.
func Names() []string {
	return []string{
		Survival, States, Contradiction, Reexecution, Bundles,
		Sessions,
		Bounds, Progress, Valid, Bad, Gini, Recalls, Property, Credits,
		Pruning,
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

// Tally counts the checks of an invariant, and reports its violations. It is the common part of all
// invariants.
type Tally struct {
	name    string
	auditor *Auditor
	checks  atomic.Int64
}

// Name implements [Invariant].
func (p *Tally) Name() string { return p.name }

// Checks implements [Invariant].
func (p *Tally) Checks() int { return int(p.checks.Load()) }

func (p *Tally) audit() error { return nil }

// Checked counts a check.
func (p *Tally) Checked() { p.checks.Add(1) }

// Violatedf reports a violation.
func (p *Tally) Violatedf(format string, args ...any) {
	p.auditor.Violatedf(p.name, format, args...)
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

func (a *Auditor) eachRegion(fn func(region string) error) error {
	for _, region := range a.world.Regions() {
		if err := fn(region); err != nil {
			return err
		}
	}
	return nil
}

// byRegion holds values by region and by a number, such as the size of a checkpoint.
type byRegion[T any] map[string]map[int64]T

func (m byRegion[T]) put(region string, number int64, value T) {
	if m[region] == nil {
		m[region] = map[int64]T{}
	}
	m[region][number] = value
}

// progress checks that, once all faults have ended, everything committed is attested within a time limit and every node
// catches up.
type progress struct{ Tally }

// ErrNoQuorum means that too few regions are honest for a certificate. [Progress] is then not guaranteed.
var ErrNoQuorum = errors.New("too few regions are honest")

// AwaitProgress waits until holds returns true. If that takes longer than limit, it reports and returns a violation of
// [Progress]. If holds returns [ErrNoQuorum], so does AwaitProgress, and the invariant counts as not checked.
func (a *Auditor) AwaitProgress(
	ctx context.Context, limit time.Duration, what string, holds func() (bool, error),
) error {
	began := time.Now()
	err := a.world.Within(ctx, limit, what, holds)
	if errors.Is(err, ErrNoQuorum) {
		return err
	}

	a.progress.checks.Add(1)
	if err != nil && ctx.Err() == nil && a.Broken() == nil {
		a.progress.Violatedf("%v after the last fault: %w", time.Since(began), err)
		return a.Broken()
	}
	return err
}

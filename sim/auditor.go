package sim

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/sim/report"
)

// Auditor checks every invariant of the system, one [Invariant] each. It checks certificates and seals when a node
// reports them, receipts when an agent gets them, and everything else in [Auditor.Audit]. It ignores the ledgers of
// Byzantine regions.
type Auditor struct {
	// StateVersions are those that the auditor knows; nil: those of this program. Set it before the first audit.
	StateVersions []fsm.StateVersion

	world *World
	began time.Time
	roots rootTree // is filled only if nodes prune

	survival      *survival
	states        *states
	contradiction *contradiction
	reexecution   *reexecution
	bundles       *bundles
	sessions      *sessions
	bounds        *bounds
	progress      *progress
	valid, bad    *invariantBase
	equality      *equality
	conservation  *conservation
	pruning       *pruning
	added         []Invariant // see [Auditor.Add]

	mu         sync.Mutex
	violations []*Violation
	recent     []report.Event                      // the last ones, at most recentMax
	alarms     map[attest.AlarmKind]map[string]int // by the region that they are about
	raised     map[accusation]Alarm
	sizes      map[string]int64 // of the regions' ledgers at their newest seal
	observe    atomic.Pointer[observer]
}

// observer receives what nodes report: a result or a certificate.
type observer func(n *Node, res *fsm.Result, l *attest.NewCertificate)

// newAuditor returns the auditor of a world that has not started yet. Pass it to [World.Start].
func newAuditor(w *World) *Auditor {
	auditor := &Auditor{
		world:  w,
		began:  time.Now(),
		roots:  rootTree{links: map[ledger.Hash]rootLink{}},
		alarms: map[attest.AlarmKind]map[string]int{},
		raised: map[accusation]Alarm{},
		sizes:  map[string]int64{},
	}

	named := func(name string) invariantBase { return invariantBase{name: name, auditor: auditor} }
	auditor.survival = &survival{
		invariantBase: named(InvariantSurvival),
		proofs:        map[string][]acknowledged{},
		entries:       map[[32]byte][]byte{},
	}

	auditor.states = &states{invariantBase: named(InvariantStates), sealed: byRegion[[]byte]{}}
	auditor.contradiction = &contradiction{
		invariantBase: named(InvariantContradiction),
		certified:     byRegion[certified]{},
		doubled:       map[string]int{},
		verified:      map[string]*checkpoint.Checkpoint{},
	}

	auditor.reexecution = &reexecution{invariantBase: named(InvariantReexecution), replicas: map[string]*fsm.Machine{}}
	auditor.bundles = &bundles{named(InvariantBundles)}
	auditor.sessions = &sessions{invariantBase: named(InvariantSessions), of: map[string]*sessionHistory{}}
	auditor.bounds = &bounds{invariantBase: named(InvariantBounds), liveHeap: liveHeap}
	auditor.bounds.measure = auditor.bounds.measureWorld
	auditor.progress = &progress{named(InvariantProgress)}
	auditor.valid = &invariantBase{name: InvariantValid, auditor: auditor}
	auditor.bad = &invariantBase{name: InvariantBad, auditor: auditor}
	auditor.equality = &equality{invariantBase: named(InvariantGini), epochs: settledEpochs}
	auditor.conservation = &conservation{invariantBase: named(InvariantCredits), holdings: readHoldings}
	auditor.pruning = &pruning{named(InvariantPruning)}
	return auditor
}

// Invariants returns the invariants that apply to this world, in the order of [Invariants].
func (a *Auditor) Invariants() []Invariant {
	all := []Invariant{
		a.survival, a.states, a.contradiction, a.reexecution, a.bundles, a.sessions, a.bounds, a.progress, a.valid,
		a.bad,
	}
	if hasMarket(a.world.Fed.Document) {
		all = append(all, a.equality, a.conservation)
	}
	if a.world.cfg.prunes {
		all = append(all, a.pruning)
	}
	return append(all, a.added...)
}

// Add adds an invariant that the caller checks.
func (a *Auditor) Add(name string) *invariantBase {
	added := &invariantBase{name: name, auditor: a}
	a.added = append(a.added, added)
	return added
}

// watch returns the hooks through which a node reports its seals, certificates and alarms.
func (a *Auditor) watch(watched *Node) node.Hooks {
	// A copy of a voter is not part of the federation, but it may be the only one to have a certificate.
	if watched.IsCopy() {
		return node.Hooks{Certificate: func(l attest.NewCertificate) { a.contradiction.learned(watched, l) }}
	}

	return node.Hooks{
		Applied: func(res *fsm.Result) {
			if res.Seal != nil {
				a.states.seal(watched, watched.Region, res.Seal)
				a.mu.Lock()
				a.sizes[watched.Region] = max(a.sizes[watched.Region], res.Seal.Size)
				a.mu.Unlock()
			}
			a.report(watched, res, nil)
		},
		Certificate: func(l attest.NewCertificate) {
			a.contradiction.learned(watched, l)
			a.report(watched, nil, &l)
		},
		Alarm: func(alarm attest.Alarm) { a.raise(watched, alarm) },
	}
}

// ledgerSize returns the number of entries that a region has sealed.
func (a *Auditor) ledgerSize(region string) int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.sizes[region]
}

// setObserver sets the function that receives everything that nodes report. It may be nil.
func (a *Auditor) setObserver(o observer) { a.observe.Store(&o) }

func (a *Auditor) report(n *Node, res *fsm.Result, l *attest.NewCertificate) {
	if observe := a.observe.Load(); observe != nil && *observe != nil {
		(*observe)(n, res, l)
	}
}

// age returns the virtual time since the world began.
func (a *Auditor) age() time.Duration { return time.Since(a.began) }

// Began returns the virtual time at which the world began.
func (a *Auditor) Began() time.Time { return a.began }

// Note records an event. A violation contains the last events before it.
func (a *Auditor) Note(format string, args ...any) {
	e := report.Event{At: a.age().Seconds(), What: fmt.Sprintf(format, args...)}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.recent = append(a.recent[max(0, len(a.recent)+1-recentMax):], e)
}

// Violatedf reports a violation of the invariant with a name.
func (a *Auditor) Violatedf(invariant, format string, args ...any) {
	err := fmt.Errorf(format, args...)

	a.mu.Lock()
	defer a.mu.Unlock()

	if len(a.violations) < violationsMax {
		a.violations = append(a.violations, &Violation{
			Invariant: invariant,
			At:        a.age(),
			Seed:      a.world.cfg.Seed,
			Err:       err,
			Last:      slices.Clone(a.recent),
		})
	}
}

// Violations returns the first [violationsMax] violations.
func (a *Auditor) Violations() []*Violation {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.violations[:len(a.violations):len(a.violations)]
}

// Broken returns the first [Violation], or nil.
func (a *Auditor) Broken() error {
	if v := a.Violations(); len(v) > 0 {
		return v[0]
	}
	return nil
}

// Audit checks all invariants in the ledgers of the running nodes.
func (a *Auditor) Audit() error {
	for _, i := range a.Invariants() {
		if err := i.audit(); err != nil {
			return errors.Join(err, a.Broken())
		}
	}
	return a.Broken()
}

// close releases the auditor's replicas.
func (a *Auditor) close() error { return a.reexecution.close() }

// forget removes the auditor's records of a region whose ledger has ended, and closes the replica that executed it.
func (a *Auditor) forget(region string) {
	a.contradiction.mu.Lock()
	delete(a.contradiction.certified, region)
	delete(a.contradiction.doubled, region)
	a.contradiction.mu.Unlock()
	a.mu.Lock()
	defer a.mu.Unlock()

	if m := a.reexecution.replicas[region]; m != nil {
		_ = m.Close()
	}

	delete(a.reexecution.replicas, region)
	delete(a.states.sealed, region)
	delete(a.survival.proofs, region)
	delete(a.sizes, region)
}

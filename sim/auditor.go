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
	ofTree        []Invariant // at the root of a tree

	mu         sync.Mutex
	violations []*Violation
	recent     []report.Event                      // the last ones, at most recentMax
	alarms     map[attest.AlarmKind]map[string]int // by the region that they are about
	raised     map[accusation]firstAlarm
	sizes      map[string]int64 // of the regions' ledgers at their newest seal
	observe    atomic.Pointer[observer]
}

// accusation is an alarm of one region about another.
type accusation struct {
	kind      attest.AlarmKind
	by, about string
}

// firstAlarm records when an accusation was first made.
type firstAlarm struct {
	at     time.Time
	detail string
}

// observer receives what nodes report: a result or a certificate.
type observer func(n *Node, res *fsm.Result, l *attest.NewCertificate)

func newAuditor(w *World) *Auditor {
	auditor := &Auditor{
		world:  w,
		began:  time.Now(),
		roots:  rootTree{links: map[ledger.Hash]rootLink{}},
		alarms: map[attest.AlarmKind]map[string]int{},
		raised: map[accusation]firstAlarm{},
		sizes:  map[string]int64{},
	}

	named := func(name string) invariantBase { return invariantBase{name: name, auditor: auditor} }
	auditor.survival = &survival{
		invariantBase: named(InvariantSurvival),
		proofs:        map[string][]acknowledged{},
		entries:       map[[32]byte][]byte{},
	}

	auditor.states = &states{invariantBase: named(InvariantStates), sealed: map[string]map[int64][]byte{}}
	auditor.contradiction = &contradiction{
		invariantBase: named(InvariantContradiction),
		certified:     map[string]map[int64]certified{},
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
	if a.world.markets() {
		all = append(all, a.equality, a.conservation)
	}
	if a.world.cfg.prunes {
		all = append(all, a.pruning)
	}
	return append(all, a.ofTree...)
}

// watch returns the hooks through which a node reports its seals, certificates and alarms.
func (a *Auditor) watch(watched *Node) node.Hooks {
	// A copy of a voter is not part of the federation, but it may be the only one to have a certificate.
	if watched.twin != nil {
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
		Alarm: func(alarm attest.Alarm) {
			a.mu.Lock()
			if a.alarms[alarm.Kind] == nil {
				a.alarms[alarm.Kind] = map[string]int{}
			}

			a.alarms[alarm.Kind][alarm.Region]++
			first := a.alarms[alarm.Kind][alarm.Region] == 1
			if key := (accusation{alarm.Kind, watched.Region, alarm.Region}); a.raised[key].at.IsZero() {
				a.raised[key] = firstAlarm{time.Now(), alarm.Detail}
			}
			a.mu.Unlock()
			if first {
				a.Note("%s raised an alarm about %s: %s", watched.Name(), alarm.Region, alarm.Kind)
			}
		},
	}
}

// ledgerSize returns the number of entries that a region has sealed.
func (a *Auditor) ledgerSize(region string) int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.sizes[region]
}

// setObserver sets the function that receives everything that nodes report.
func (a *Auditor) setObserver(o observer) { a.observe.Store(&o) }

func (a *Auditor) report(n *Node, res *fsm.Result, l *attest.NewCertificate) {
	if observe := a.observe.Load(); observe != nil {
		(*observe)(n, res, l)
	}
}

func (a *Auditor) age() time.Duration { return time.Since(a.began) }

// Note records an event. A violation contains the last events before it.
func (a *Auditor) Note(format string, args ...any) {
	e := report.Event{At: a.age().Seconds(), What: fmt.Sprintf(format, args...)}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.recent = append(a.recent[max(0, len(a.recent)+1-recentMax):], e)
}

func (a *Auditor) violated(invariant string, err error) {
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

// acknowledged records a proof that a region has acknowledged. It must never be lost.
func (a *Auditor) acknowledged(x acknowledged) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.survival.proofs[x.region] = append(a.survival.proofs[x.region], x)
}

// Certified returns how many entries of a region the newest certificate covers.
func (a *Auditor) Certified(region string) (newest int64) {
	a.contradiction.mu.Lock()
	defer a.contradiction.mu.Unlock()
	for size := range a.contradiction.certified[region] {
		newest = max(newest, size)
	}
	return newest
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

func (a *Auditor) close() error { return a.reexecution.close() }

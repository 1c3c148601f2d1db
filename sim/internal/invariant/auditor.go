package invariant

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/report"
)

// Auditor checks every invariant of the system, one [Invariant] each. It checks certificates and checkpoints when a
// node reports them, receipts when an agent gets them, and everything else in [Auditor.Audit]. It ignores the ledgers
// of Byzantine regions.
type Auditor struct {
	// StateVersions are those that the auditor knows; nil: those of this program. Set it before the first audit.
	StateVersions []fsm.StateVersion

	world *world.World
	began time.Time
	roots RootTree // is filled only if nodes prune

	survival      *survival
	states        *states
	contradiction *contradiction
	reexecution   *reexecution
	bundles       *bundles
	sessions      *sessions
	bounds        *bounds
	progress      *progress
	valid, bad    *Tally
	equality      *equality
	recalls       *recalls
	property      *property
	conservation  *conservation
	pruning       *pruning
	added         []Invariant // see [Auditor.Add]

	mu         sync.Mutex
	violations []*Violation
	recent     []report.Event                      // the last ones, at most recentMax
	alarms     map[attest.AlarmKind]map[string]int // by the region that they are about
	raised     map[accusation]Alarm
	sizes      map[string]int64 // of the regions' ledgers at their latest checkpoint
	listener   atomic.Pointer[Listener]
}

// Listener receives what nodes report: a result or a certificate.
type Listener func(n *world.Node, res *fsm.Result, l *attest.NewCertificate)

// NewAuditor returns the auditor of a world that has not started yet. Pass it to [world.World.Start].
func NewAuditor(w *world.World) *Auditor {
	auditor := &Auditor{
		world:  w,
		began:  time.Now(),
		roots:  RootTree{links: map[merkle.Hash]rootLink{}},
		alarms: map[attest.AlarmKind]map[string]int{},
		raised: map[accusation]Alarm{},
		sizes:  map[string]int64{},
	}

	named := func(name string) Tally { return Tally{name: name, auditor: auditor} }
	auditor.survival = &survival{
		Tally:   named(Survival),
		proofs:  map[string][]acknowledgedProof{},
		entries: map[[32]byte][]byte{},
	}

	auditor.states = &states{Tally: named(States), sealed: byRegion[[]byte]{}}
	auditor.contradiction = &contradiction{
		Tally:     named(Contradiction),
		certified: byRegion[Certificate]{},
		doubled:   map[string]int{},
		verified:  map[string]*checkpoint.Checkpoint{},
	}

	auditor.reexecution = &reexecution{Tally: named(Reexecution), replicas: map[string]*fsm.Machine{}}
	auditor.bundles = &bundles{named(Bundles)}
	auditor.sessions = &sessions{Tally: named(Sessions), of: map[string]*sessionHistory{}}
	auditor.bounds = &bounds{Tally: named(Bounds), liveHeap: liveHeap}
	auditor.bounds.measure = auditor.bounds.measureWorld
	auditor.progress = &progress{named(Progress)}
	auditor.valid = &Tally{name: Valid, auditor: auditor}
	auditor.bad = &Tally{name: Bad, auditor: auditor}
	auditor.equality = &equality{Tally: named(Gini)}
	auditor.recalls = &recalls{named(Recalls)}
	auditor.property = &property{named(Property)}
	auditor.conservation = &conservation{Tally: named(Credits), read: readMarketRecords}
	auditor.pruning = &pruning{named(Pruning)}
	return auditor
}

// Invariants returns the invariants that apply to this world, in the order of [Names].
func (a *Auditor) Invariants() []Invariant {
	all := []Invariant{
		a.survival, a.states, a.contradiction, a.reexecution, a.bundles, a.sessions, a.bounds, a.progress, a.valid,
		a.bad,
	}
	if hasMarket(a.world.Fed.Document) {
		all = append(all, a.equality, a.recalls, a.property, a.conservation)
	}
	if a.world.Config.Prunes {
		all = append(all, a.pruning)
	}
	return append(all, a.added...)
}

// Add adds an invariant that the caller checks.
func (a *Auditor) Add(name string) *Tally {
	added := &Tally{name: name, auditor: a}
	a.added = append(a.added, added)
	return added
}

// Hooks returns the hooks through which a node reports its checkpoints, certificates and alarms.
func (a *Auditor) Hooks(watched *world.Node) node.Hooks {
	// A copy of a voter is not part of the federation, but it may be the only one to have a certificate.
	if watched.IsCopy() {
		return node.Hooks{Certificate: func(l attest.NewCertificate) { a.contradiction.checkCertificate(watched, l) }}
	}

	return node.Hooks{
		Applied: func(res *fsm.Result) {
			if res.Checkpoint != nil {
				a.states.compareCheckpoint(watched, watched.Region, res.Checkpoint)
				a.mu.Lock()
				a.sizes[watched.Region] = max(a.sizes[watched.Region], res.Checkpoint.Size)
				a.mu.Unlock()
			}
			a.notifyListener(watched, res, nil)
		},
		Certificate: func(l attest.NewCertificate) {
			a.contradiction.checkCertificate(watched, l)
			a.notifyListener(watched, nil, &l)
		},
		Alarm: func(alarm attest.Alarm) { a.recordAlarm(watched, alarm) },
	}
}

// LedgerSize returns the number of entries that a region has sealed.
func (a *Auditor) LedgerSize(region string) int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.sizes[region]
}

// Listen sets the function that receives everything that nodes report. It may be nil.
func (a *Auditor) Listen(o Listener) { a.listener.Store(&o) }

func (a *Auditor) notifyListener(n *world.Node, res *fsm.Result, l *attest.NewCertificate) {
	if observe := a.listener.Load(); observe != nil && *observe != nil {
		(*observe)(n, res, l)
	}
}

// Age returns the virtual time since the world began.
func (a *Auditor) Age() time.Duration { return time.Since(a.began) }

// Began returns the virtual time at which the world began.
func (a *Auditor) Began() time.Time { return a.began }

// Note records an event. A violation contains the last events before it.
func (a *Auditor) Note(format string, args ...any) {
	e := report.Event{At: a.Age().Seconds(), What: fmt.Sprintf(format, args...)}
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
			At:        a.Age(),
			Seed:      a.world.Config.Seed,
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
	defer a.world.Config.Waiting("")

	for _, i := range a.Invariants() {
		a.world.Config.Waiting("the check “" + i.Name() + "”")
		if err := i.audit(); err != nil {
			return errors.Join(err, a.Broken())
		}
	}
	return a.Broken()
}

// Close releases the auditor's replicas.
func (a *Auditor) Close() error { return a.reexecution.close() }

// Forget removes the auditor's records of a region whose ledger has ended, and closes the replica that executed it.
func (a *Auditor) Forget(region string) {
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

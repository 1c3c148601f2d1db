package follow

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

// workCosts is the virtual time that each step of a costly region's mirror takes.
type workCosts struct{ entry, signatures, seal, open, check time.Duration }

// costlyFederation has the mirrors of a voter with one core: that of the honest region a, and those of costly regions.
type costlyFederation struct {
	*Mirrors
	honest *origin
	costs  workCosts

	working, workingMax, steps atomic.Int64 // costly steps: now, at most at the same time, and in total
}

func useOneCore(t *testing.T) {
	previous := runtime.GOMAXPROCS(1)
	t.Cleanup(func() { runtime.GOMAXPROCS(previous) })
}

// startCostlyFederation gives each costly region a backlog of 100 entries and a checkpoint.
func startCostlyFederation(
	t *testing.T, n *mesh, liars int, costs workCosts, change ...func(*MirrorsConfig),
) *costlyFederation {
	fed := fsmtest.New(1+liars, 1, fsmtest.OpenRegistration)
	f := &costlyFederation{honest: newOriginNow(t, fed), costs: costs}
	n.add("a", handlerFor(f.honest.server()))
	for _, liar := range fed.Document.RegionNames()[1:] {
		n.add(peer.ID(liar), handlerFor(newOriginAt(t, fed, liar, time.Now().UnixMilli()).grow(100).seal().server()))
	}

	cfg := mirrorsConfig(namedHost{id: "follower"})
	cfg.Regions = fed.Document.RegionNames()
	cfg.Peers = func(region string) []peer.ID { return []peer.ID{peer.ID(region)} }
	cfg.openStream = n.open
	cfg.Open = f.open
	cfg.ParseEntries = f.parse
	for _, c := range change {
		c(&cfg)
	}

	f.Mirrors = NewMirrors(cfg)
	return f
}

func (f *costlyFederation) spend(cost time.Duration) {
	if cost == 0 {
		return
	}

	f.steps.Add(1)
	f.workingMax.Store(max(f.workingMax.Load(), f.working.Add(1)))
	<-time.After(cost)
	f.working.Add(-1)
}

// Enter and Leave implement [fsm.Observer], to charge for each entry inside the state machine.
func (f *costlyFederation) Leave(fsm.Layer) {}

func (f *costlyFederation) Enter(layer fsm.Layer) {
	if layer == fsm.LayerLedger {
		f.spend(f.costs.entry)
	}
}

func (f *costlyFederation) parse(entries [][]byte, verify bool) ([]*entry.Entry, int, error) {
	if !strings.Contains(string(entries[0]), `"region":"a"`) {
		f.spend(f.costs.signatures)
	}
	return ParseEntries(entries, verify)
}

func (f *costlyFederation) open(region string) (MirrorReplica, error) {
	cfg := fsm.Config{Region: region, Document: documentLookup(f.honest.fed.Document)}
	if region == "a" {
		return OpenMirror(store.NewMemory(), cfg)
	}

	f.spend(f.costs.open)
	cfg.Observer = f
	replica, err := OpenMirror(store.NewMemory(), cfg)
	if f.costs.seal+f.costs.check > 0 {
		replica = costlyReplica{replica, f}
	}
	return replica, err
}

type costlyReplica struct {
	MirrorReplica
	f *costlyFederation
}

func (r costlyReplica) ApplyCheckpoint(s *entry.UnsignedCheckpoint) error {
	r.f.spend(r.f.costs.seal)
	if r.f.costs.check > 0 {
		return errors.New("the mirror must be checked")
	}
	return r.MirrorReplica.ApplyCheckpoint(s)
}

func (r costlyReplica) Check(context.Context) error {
	r.f.spend(r.f.costs.check)
	return nil
}

// timeToMirror adds a checkpoint to the honest ledger, and returns how long its mirror takes to reproduce it.
func (f *costlyFederation) timeToMirror(limit time.Duration) time.Duration {
	began := time.Now()
	size := f.honest.grow(3).seal().machine.Size()
	for time.Since(began) <= limit {
		advanceClock(5 * time.Millisecond)
		if unsigned := f.Of("a").Status().Checkpoint; unsigned != nil && unsigned.Size == size {
			break
		}
	}
	return time.Since(began)
}

func TestMirrors_CostlyRegionsDoNotDelayOthers(t *testing.T) {
	useOneCore(t)

	for name, costs := range map[string]workCosts{
		"many costly entries": {entry: 30 * time.Millisecond},
		"very costly entries": {entry: time.Minute},
		"signatures":          {signatures: time.Minute},
		"seals":               {seal: time.Minute},
		"opening the store":   {open: time.Minute},
		"checking the store":  {check: time.Minute},
	} {
		for _, liars := range []int{1, 5} {
			t.Run(fmt.Sprintf("%s of %d", name, liars), func(t *testing.T) {
				runInMesh(t, func(t *testing.T, n *mesh) { wantHonestCheckpointsInTime(t, n, liars, costs) })
			})
		}
	}
}

func wantHonestCheckpointsInTime(t *testing.T, n *mesh, liars int, costs workCosts) {
	const limit = 400 * time.Millisecond
	f := startCostlyFederation(t, n, liars, costs)
	defer closeMirrors(t, f.Mirrors)

	var longest time.Duration
	for range 10 {
		longest = max(longest, f.timeToMirror(limit))
		advanceClock(300 * time.Millisecond)
	}

	// The honest mirror must also be able to reopen.
	f.Of("a").ReportReadError(errDisk)
	advanceClock(2 * reopenMin)
	longest = max(longest, f.timeToMirror(limit))

	t.Logf("the slowest honest seal took %v", longest)
	if longest > limit || f.steps.Load() < int64(liars) {
		t.Errorf("an honest seal took %v after %d costly steps, want at most %v", longest, f.steps.Load(), limit)
	}
}

// Each mirror that runs delays every message and disk write of a voter with one core.
func TestMirrors_CostlyRegionsTakeTurns(t *testing.T) {
	const liars = 5
	useOneCore(t)

	runInMesh(t, func(t *testing.T, n *mesh) {
		f := startCostlyFederation(t, n, liars, workCosts{entry: 20 * time.Millisecond})
		defer closeMirrors(t, f.Mirrors)

		advanceClock(11 * time.Second)
		if got := f.workingMax.Load(); got != 1 {
			t.Errorf("%d costly entries were replayed at the same time, want 1", got)
		}
		for _, st := range f.Status()[1:] {
			if st.Size != 101 {
				t.Errorf("the mirror of %s has %d entries, want 101", st.Region, st.Size)
			}
		}
	})
}

// A region can cause a check of its whole mirror by sending an entry that replay rejects.
func TestMirrorReplica_YieldsDuringCheck(t *testing.T) {
	const sessions = 50
	o := newOrigin(t, openFed(), "a").grow(sessions)
	replica, err := newMirrorStores(o.fed).open("a")
	check.NoError(t, err)
	defer func() { check.NoError(t, replica.Close()) }()
	check.NoError(t, replica.(*storedMirror).ApplyEntries(o.entries()))

	yields := 0
	replica.(*storedMirror).yield = func() error {
		yields++
		return nil
	}
	check.NoError(t, replica.Check(t.Context()))
	if yields < 2*sessions {
		t.Errorf("the check yielded %d times, want once for each of %d entries and sessions", yields, sessions)
	}
}

// commitObserver calls onCommit before each commit.
type commitObserver struct {
	store.Store
	onCommit func()
}

func (s commitObserver) Commit(writes []store.Write) error {
	s.onCommit()
	return s.Store.Commit(writes)
}

func TestStateSync_ImportsOnlyInTurns(t *testing.T) {
	runWithVoter(t, func(t *testing.T, o *agingOrigin, v *syncingVoter) {
		v.voteAndStop()
		o.advanceHorizon().prune()

		var mirror atomic.Pointer[Mirror]
		var commits atomic.Int64
		wantTurn := func() {
			cpu := mirror.Load().cpu
			cpu.scheduler.mu.Lock()
			defer cpu.scheduler.mu.Unlock()

			commits.Add(1)
			if cpu.running != 1 {
				t.Errorf("the import commits during %d turns, want 1", cpu.running)
			}
		}

		v.open = func(dir string) (store.Store, error) {
			<-time.After(time.Millisecond) // until mirror is set
			st, err := v.openStore(dir)
			if strings.HasSuffix(dir, dirImporting) {
				st = commitObserver{st, wantTurn}
			}
			return st, err
		}
		mirror.Store(v.start(0))

		advanceClock(time.Minute)
		v.wantMirror(256, 1)
		if commits.Load() == 0 {
			t.Error("nothing was imported")
		}
	})
}

// No mirror follows its region while all are being closed, as for a new federation document.
func TestMirrors_CloseInterruptsCostlyFrame(t *testing.T) {
	const cost = 100 * time.Millisecond
	runInMesh(t, func(t *testing.T, n *mesh) {
		f := startCostlyFederation(t, n, 1, workCosts{entry: cost})
		advanceClock(time.Second)

		began := time.Now()
		closeMirrors(t, f.Mirrors)
		if took := time.Since(began); took > cost || f.steps.Load() == 0 {
			t.Errorf("Close took %v after %d costly entries, want at most the time of one", took, f.steps.Load())
		}
	})
}

func TestStandby_IsUpdatedDuringCostlyUpdate(t *testing.T) {
	const limit = 4 * standbyTick
	runInMesh(t, func(t *testing.T, n *mesh) {
		f := startCostlyFederation(t, n, 1, workCosts{entry: time.Second}, func(c *MirrorsConfig) {
			c.Standby = true
			c.LocalVoters = func() []peer.ID { return nil }
			c.Certified = func(string) int64 { return 1000 }
		})
		defer closeMirrors(t, f.Mirrors)

		advanceClock(5 * time.Second)
		if took := f.timeToMirror(limit); took > limit || f.working.Load() != 1 {
			t.Errorf("an honest seal took %v during %d costly updates, want at most %v", took, f.working.Load(), limit)
		}
	})
}

// One goroutine reads all mirrors for attestation. A view stays open while a snapshot of the mirror is written.
func TestMirror_ReadDoesNotWaitForClose(t *testing.T) {
	m := &Mirror{}
	m.replicaMu.Lock() // a waiting writer blocks new readers in the same way
	defer m.replicaMu.Unlock()

	if err := m.Read(func(*fsm.View) error { return nil }); !errors.Is(err, ErrNoMirror) {
		t.Errorf("Read returned %v, want ErrNoMirror", err)
	}
}

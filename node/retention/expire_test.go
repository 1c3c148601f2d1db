package retention

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// asideRig is a voter's pruner. Its stores are state machines in memory, which a file in their directory names.
type asideRig struct {
	t       *testing.T
	dir     string
	keep    Keep
	now     time.Time
	stores  map[string]fsm.ViewOpener
	voted   int64
	ledgers []Ledger
	pruner  *Pruner
}

func newAsideRig(t *testing.T, keep Keep) *asideRig {
	t.Helper()
	rig := &asideRig{t: t, dir: t.TempDir(), keep: keep, now: time.Now(), stores: map[string]fsm.ViewOpener{}}
	rig.restart()
	return rig
}

func (r *asideRig) restart() {
	log := slog.New(slog.DiscardHandler)
	aside, err := OpenAside(filepath.Join(r.dir, "aside"), os.RemoveAll, log)
	check.NoError(r.t, err)

	r.pruner = &Pruner{
		Keep:        r.keep,
		Journal:     filepath.Join(r.dir, "journal"),
		Aside:       aside,
		Wall:        func() time.Time { return r.now },
		HistoryDays: func() int { return 2 },
		ReadStore:   r.readStore,
		Attested:    func(string, *fsm.View) (int64, error) { return r.voted, nil },
		Log:         log,
	}
}

func (r *asideRig) readStore(_, dir string, read func(*fsm.View) error) error {
	name, err := os.ReadFile(filepath.Join(dir, "name"))
	if state := r.stores[string(name)]; err == nil && state != nil {
		return fsm.WithView(state, read)
	}
	return errors.New("the store is damaged")
}

// setAside sets a store aside. It is unreadable if state is nil.
func (r *asideRig) setAside(region string, state fsm.ViewOpener) {
	name := fmt.Sprint(len(r.stores))
	r.stores[name] = state

	dir := filepath.Join(r.dir, "store")
	check.NoError(r.t, os.Mkdir(dir, 0o700))
	check.NoError(r.t, os.WriteFile(filepath.Join(dir, "name"), []byte(name), 0o600))
	check.NoError(r.t, r.pruner.Aside.Add(region, dir, r.now))
}

func (r *asideRig) setLiveLedger(state fsm.ViewOpener) *Ledger {
	snapshots := snapshot.NewDir(r.t.TempDir())
	r.ledgers = []Ledger{{Region: "a", State: &pruneRecorder{ViewOpener: state}, Snapshots: snapshots}}
	return &r.ledgers[0]
}

// runAndExpectStores runs a round today and on each of the next days, with a restart before each. It then counts the
// stores.
func (r *asideRig) runAndExpectStores(what string, days, want int) {
	r.t.Helper()
	r.pruner.Run(r.t.Context(), true, r.ledgers)
	for range days {
		r.now = r.now.Add(day)
		r.restart()
		r.pruner.Run(r.t.Context(), true, r.ledgers)
	}

	onDisk, err := filepath.Glob(filepath.Join(r.dir, "aside", "*"))
	check.NoError(r.t, err)
	listed := 0
	for _, of := range r.pruner.Aside.List() {
		listed += of.Stores
	}
	if len(onDisk) != want || listed != want {
		r.t.Fatalf("%s: %d stores are set aside, and %d are listed; want %d", what, len(onDisk), listed, want)
	}
}

// newLedgerWithSessions returns a ledger of region a. The first sessions are certified.
func newLedgerWithSessions(t *testing.T, certified int, sessions ...string) *fsm.Machine {
	t.Helper()
	region := testregion.New(t, fsmtest.New(1, 1, fsmtest.OpenRegistration), "a")
	for i, session := range sessions {
		region.Session("agent-"+session, session)
		if i < certified {
			unsigned := region.Seal()
			region.Apply(fsm.EncodeCertify(unsigned.Number, region.Certify(unsigned)))
		}
	}
	return region.Machine
}

func TestExpireAside_CountsDaysOnLocalClock(t *testing.T) {
	rig := newAsideRig(t, 3)
	rig.setAside("a", newLedgerWithSessions(t, 1, "s1"))
	rig.setAside("a", nil)
	rig.runAndExpectStores("at once", 0, 2)

	rig.now = rig.now.Add(365 * day)
	rig.runAndExpectStores("a year ahead, and two days later", 2, 2)
	rig.runAndExpectStores("after the period", 1, 0)
}

func TestExpireAside_DeletesEarlyOnlyIfLiveLedgerHasEntries(t *testing.T) {
	old := newLedgerWithSessions(t, 1, "s1", "s2")
	for name, c := range map[string]struct {
		live  *fsm.Machine
		voted int64
		want  int
	}{
		"the same entries":             {newLedgerWithSessions(t, 2, "s1", "s2"), old.Size(), 0},
		"another uncertified entry":    {newLedgerWithSessions(t, 2, "s1", "other"), 0, 0},
		"another entry that got votes": {newLedgerWithSessions(t, 2, "s1", "other"), old.Size(), 1},
		"another certified entry":      {newLedgerWithSessions(t, 2, "other", "s2"), 0, 1},
		"no certificate yet":           {newLedgerWithSessions(t, 0, "s1", "s2"), 0, 1},
	} {
		rig := newAsideRig(t, All)
		rig.voted = c.voted
		rig.setAside("a", old)
		rig.runAndExpectStores("without a live ledger", 0, 1)

		rig.setLiveLedger(c.live)
		rig.runAndExpectStores("the live ledger has "+name, 5, c.want)
	}
}

func TestExpireAside_KeepsEntriesThatRecoveryLost(t *testing.T) {
	for last, want := range map[string]bool{"s2": true, "other": false} {
		rig := newAsideRig(t, All)
		live := rig.setLiveLedger(newLedgerWithSessions(t, 2, "s1", last))
		rig.runAndExpectStores("at first", 0, 0)

		old := check.Must(fsm.Query(newLedgerWithSessions(t, 1, "s1", "s2"), func(v *fsm.View) (contents, error) {
			return rig.pruner.readContents("a", v)
		}))
		old.generation = "before the recovery"
		if _, continues := rig.pruner.findSuccessor(live, old); continues != want {
			t.Errorf("with %s as the last session, the live ledger replaces the old one: %v, want %v", last, continues, want)
		}
	}
}

// After a readmission, every region imports a snapshot, and only the old mirrors can vouch for it.
func TestExpireAside_KeepsOldMirrorUntilImportIsVerified(t *testing.T) {
	old := newLedgerWithSessions(t, 1, "s1")
	imported := testregion.NewImportedMirror(t, "a", old)
	doc, err := fsm.Query(old, (*fsm.View).Document)
	check.NoError(t, err)

	rig := newAsideRig(t, All)
	rig.setAside("a", old)
	rig.setLiveLedger(imported).Keys = doc
	rig.runAndExpectStores("before the verification", 2, 1)

	check.NoError(t, imported.RecordVerification(fsm.Verification{Version: doc.Version, Size: old.Size()}))
	rig.runAndExpectStores("after the verification", 0, 0)
}

// newWholeAndPrunedReplicas returns two replicas of one ledger. The second has pruned.
func newWholeAndPrunedReplicas(t *testing.T) (whole, pruned *fsm.Machine) {
	t.Helper()
	replica := func() *fsm.Machine {
		region := testregion.NewShortHistory(t, "a")
		for _, sessions := range []int{ledger.TileWidth, 1, 1, 1} {
			region.CertifyNextDay(sessions)
		}
		return region.Machine
	}

	whole = replica()
	pruned = replica()
	check.NoError(t, pruned.Prune(t.Context(), ledger.TileWidth))
	return whole, pruned
}

func TestExpireAside_KeepsPrunedEntriesUntilExpiredAndArchived(t *testing.T) {
	whole, pruned := newWholeAndPrunedReplicas(t)
	lacking := errors.New("the archive is behind")
	var trimmed []int64

	rig := newAsideRig(t, 2)
	live := rig.setLiveLedger(pruned)
	live.Archived = func(_ context.Context, from, _ int64) (int64, error) { return from, lacking }
	live.TrimIndex = func(context.Context, int64) error { return nil }
	live.TrimAttachments = func(_ context.Context, first int64) error {
		trimmed = append(trimmed, first)
		return nil
	}

	rig.setAside("a", whole)
	rig.runAndExpectStores("within the period", 2, 1)
	rig.runAndExpectStores("while the archive lacks the entries", 1, 1)
	if want := []int64{0, 0, 0, 0, ledger.TileWidth}; !slices.Equal(trimmed, want) {
		t.Errorf("the rounds have deleted the attachments before %v, want %v", trimmed, want)
	}

	lacking = nil
	rig.setAside("a", nil)
	rig.runAndExpectStores("nobody can compare a damaged store with the archive", 5, 1)
}

func emptyMachine(t *testing.T) *fsm.Machine {
	t.Helper()
	m, err := fsm.Open(store.NewMemory(fsm.Series()...), fsm.Config{Region: "a"})
	check.NoError(t, err)
	return m
}

func TestExpireAside_WaitsForArchiveOnlyForUniqueEntries(t *testing.T) {
	renamed := fsmtest.New(1, 1, func(d *federation.Document) { d.Name = "other" })
	live := newLedgerWithSessions(t, 1, "s1")

	for name, c := range map[string]struct {
		old  *fsm.Machine
		want int
	}{
		"an empty store":                        {emptyMachine(t), 0},
		"a copy of the live ledger":             {live, 0},
		"an unattested store":                   {newLedgerWithSessions(t, 0, "other"), 0},
		"an unattested store of another origin": {testregion.New(t, renamed, "a").Machine, 1},
	} {
		rig := newAsideRig(t, All)
		rig.setLiveLedger(live).Archived = func(_ context.Context, from, _ int64) (int64, error) {
			return from, errors.New("the archive is behind")
		}
		rig.setAside("a", c.old)
		rig.runAndExpectStores(name, 0, c.want)
	}
}

func TestExpireAside_StopsWhenCanceled(t *testing.T) {
	rig := newAsideRig(t, All)
	rig.runAndExpectStores("at first", 0, 0)
	rig.setAside("a", emptyMachine(t))
	rig.setAside("b", emptyMachine(t))

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	rig.pruner.ReadStore = func(region, dir string, read func(*fsm.View) error) error {
		cancel()
		return rig.readStore(region, dir, read)
	}

	check.NoError(t, rig.pruner.expireAside(ctx, nil))
	if left := rig.pruner.Aside.List(); len(left) != 1 {
		t.Errorf("canceled at the first of two empty stores: %+v are left, want one", left)
	}
}

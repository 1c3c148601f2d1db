package retention

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestAside_VisitsThreeLatestStoresOfRegion(t *testing.T) {
	rig := newAsideRig(t, All)
	for _, region := range []string{"a", "a", "b", "a", "a-b", "a", "b"} {
		rig.setAside(region, nil)
		rig.now = rig.now.Add(time.Second)
	}

	for region, want := range map[string][]string{"a": {"5", "3", "1"}, "b": {"6", "2"}, "c": nil} {
		var visited []string
		var failures []error
		err := rig.pruner.Aside.VisitLatest(t.Context(), region, func(dir string) error {
			name, err := os.ReadFile(filepath.Join(dir, "name"))
			check.NoError(t, err)
			visited = append(visited, string(name))

			failure := fmt.Errorf("store %s is damaged", name)
			failures = append(failures, failure)
			return failure
		})

		if !slices.Equal(visited, want) {
			t.Errorf("region %s: visited the stores %v, want %v", region, visited, want)
		}
		for _, failure := range failures {
			if !errors.Is(err, failure) {
				t.Errorf("region %s: got %v, want it to include %q", region, err, failure)
			}
		}
	}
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

func TestJournal_RejectsIncompleteFileAndEmptyLedger(t *testing.T) {
	path := filepath.Join(t.TempDir(), "journal")
	incomplete := &journal{Ledgers: map[string][]arrival{}, Today: 99, unsaved: true}
	check.NoError(t, incomplete.save(path))

	read, err := readJournal(path)
	if err == nil || read.Today != 0 {
		t.Errorf("read a journal without its stores: got day %d and %v, want day 0 and an error", read.Today, err)
	}

	_, err = fsm.Query(emptyMachine(t), func(v *fsm.View) (holding, error) { return read.observe("a", v) })
	if !errors.Is(err, fsm.ErrNoState) {
		t.Errorf("observe an empty ledger: got %v, want ErrNoState", err)
	}
}

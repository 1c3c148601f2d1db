package callindex

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

var errInjected = errors.New("injected fault")

// failingLedger is the state of a region, on a disk that breaks at some read.
type failingLedger struct {
	store.Store
	machine *fsm.Machine
	failAt  int // number of the first read that fails, from 1; 0: none
	reads   int
}

func (l *failingLedger) read() error {
	if l.reads++; l.failAt > 0 && l.reads >= l.failAt {
		return errInjected
	}
	return nil
}

func (l *failingLedger) View() (*fsm.View, error) { return l.machine.Viewer()(l) }

func (l *failingLedger) Snapshot() (store.Snapshot, error) {
	if err := l.read(); err != nil {
		return nil, err
	}
	snapshot, err := l.Store.Snapshot()
	return failingSnapshot{snapshot, l}, err
}

type failingSnapshot struct {
	store.Snapshot
	ledger *failingLedger
}

func (s failingSnapshot) Get(key []byte) ([]byte, error) {
	if err := s.ledger.read(); err != nil {
		return nil, err
	}
	return s.Snapshot.Get(key)
}

func (s failingSnapshot) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	if err := s.ledger.read(); err != nil {
		return err
	}
	return s.Snapshot.Scan(lower, upper, visit)
}

func TestIndex_CatchesUpAfterEachFailedRead(t *testing.T) {
	check.E2E(t)
	l := newAgingLedger(t)
	l.openSession("s")
	l.appendCall("s")

	var want *wire.CallPage
	for failAt, reads := 0, 0; failAt <= reads; failAt++ {
		x := check.Must(OpenInMemory(t.Context()))
		source := &failingLedger{Store: l.region.Store, machine: l.Machine, failAt: failAt}
		err := x.ReadLedger(t.Context(), source)
		if failAt > 0 && !errors.Is(err, errInjected) {
			t.Errorf("read %d failed, but the error is %v", failAt, err)
		}

		check.NoError(t, x.ReadLedger(t.Context(), l))
		got := check.Must(x.List(t.Context(), wire.CallQuery{}))
		if failAt == 0 {
			want, reads = got, source.reads
		}
		if reads == 0 || len(got.Calls) == 0 || !reflect.DeepEqual(got, want) {
			t.Errorf("after read %d of %d failed: got %+v, want %+v", failAt, reads, got, want)
		}
		check.NoError(t, x.Close())
	}
}

// Each operation must fail for some table, and otherwise return the same as with all tables.
func TestIndex_ReportsLostTable(t *testing.T) {
	check.E2E(t)
	ctx, l := t.Context(), newAgingLedger(t)
	l.openSession("s")
	l.appendCall("s")
	last := check.Must(l.region.View().Entry(l.Size() - 1))

	for name, run := range map[string]func(*Index) (any, error){
		"Entries":     func(x *Index) (any, error) { return x.Entries(ctx, wire.EntryQuery{Session: "s", Limit: 9}) },
		"Opening":     func(x *Index) (any, error) { return x.Opening(ctx, "s") },
		"Models":      func(x *Index) (any, error) { return x.Models(ctx) },
		"Trace":       func(x *Index) (any, error) { return x.Trace(ctx, "s", last) },
		"PruneBefore": func(x *Index) (any, error) { return nil, x.PruneBefore(ctx, 1) },
		"KeepDays":    func(x *Index) (any, error) { return nil, x.KeepDays(ctx, 1) },
	} {
		x := check.Must(OpenInMemory(ctx))
		check.NoError(t, x.ReadLedger(ctx, l))
		want, failures := check.Must(run(x)), 0
		check.NoError(t, x.Close())

		for _, table := range []string{"places", "calls", "entries", "progress", "sessions", "counts", "responses"} {
			x := check.Must(OpenInMemory(ctx))
			check.NoError(t, x.ReadLedger(ctx, l))
			check.Must(x.write.ExecContext(ctx, "DROP TABLE "+table))

			got, err := run(x)
			if err != nil && strings.Contains(err.Error(), "no such table") {
				failures++
			} else if err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%s without %s: got %v and %v, want %v or the error of SQLite", name, table, got, err, want)
			}
			check.NoError(t, x.Close())
		}
		if failures == 0 {
			t.Errorf("%s has never failed", name)
		}
	}
}

func TestIndex_RecoversOnceFileCanBeCreatedAgain(t *testing.T) {
	ctx, x := t.Context(), newActiveIndex(t)
	check.NoError(t, x.TrackUnsent(ctx))
	dir := filepath.Dir(x.path)
	check.NoError(t, os.RemoveAll(dir), os.WriteFile(dir, nil, 0o600))

	_, awaitErr := x.Await(ctx, 0)
	_, neededErr := x.NeededFrom(ctx)
	_, listErr := x.List(ctx, wire.CallQuery{})
	_, getErr := x.Get(ctx, "abcdef012345")
	for _, err := range []error{awaitErr, neededErr, listErr, getErr, x.TrackUnsent(ctx)} {
		check.ErrorIs(t, err, syscall.ENOTDIR)
	}

	check.NoError(t, x.Shrink(ctx), os.Remove(dir), os.Mkdir(dir, 0o700))
	check.Must(x.List(ctx, wire.CallQuery{}))
}

func TestIsDiskError_DistinguishesFullDatabase(t *testing.T) {
	ctx, x := t.Context(), newActiveIndex(t)
	check.Must(x.write.ExecContext(ctx, "PRAGMA max_page_count = 1"))
	for query, want := range map[string]bool{"CREATE TABLE big AS SELECT zeroblob(1000000)": true, "DROP TABLE missing": false} {
		if _, err := x.write.ExecContext(ctx, query); err == nil || IsDiskError(err) != want {
			t.Errorf("%s: got %v, want a disk error: %t", query, err, want)
		}
	}
}

package retention

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestJournal_CountsClockJumpAsAtMostOneDay(t *testing.T) {
	var j journal
	for _, step := range []struct {
		what        string
		date, today int64
	}{
		{"the first day", 20_000, 1},
		{"the next day", 20_001, 2},
		{"a start without a clock", 0, 2},
		{"the clock is set", 20_001, 2},
		{"a year ahead", 20_366, 3},
		{"the clock is corrected", 20_001, 3},
		{"the next day", 20_002, 4},
	} {
		j.advanceDay(time.Unix(0, 0).Add(time.Duration(step.date) * day))
		if j.Today != step.today {
			t.Fatalf("after %s, the journal counts %d days, want %d", step.what, j.Today, step.today)
		}
	}
}

func TestJournal_PeriodShortensOnlyToKeep(t *testing.T) {
	path := filepath.Join(t.TempDir(), "journal")
	for _, step := range []struct {
		keep              Keep
		votes             bool
		historyDays, want int
	}{
		{Default, false, 30, 30},
		{Default, false, 2, 30},
		{Default, false, 60, 60},
		{Default, true, 60, 0},
		{5, true, 30, 30},
		{5, true, 10, 10},
		{5, true, 2, 5},
		{4, true, 2, 4},
		{90, false, 2, 90},
		{Default, false, 30, 30},
		{All, false, 2, 0},
	} {
		j, err := readJournal(path) // each step is a new start
		check.NoError(t, err)
		j.setPeriod(step.keep, step.votes, step.historyDays)
		check.NoError(t, j.save(path))

		if j.PeriodDays != step.want {
			t.Fatalf("%+v: the period is %d days", step, j.PeriodDays)
		}
	}
}

func TestJournal_DamagedFileReadsAsEmpty(t *testing.T) {
	path := filepath.Join(t.TempDir(), "journal")
	for _, text := range []string{"", `{"today":900,"set_aside":{"a@1":1},"ledgers":7}`, `{"today":9,"ledgers":null}`} {
		check.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		if j, err := readJournal(path); err == nil || j.Today != 0 || len(j.SetAside) > 0 {
			t.Errorf("%q gives %+v and %v, want an empty journal and an error", text, j, err)
		}
	}
}

func TestJournal_ReplacedLedgerInheritsNoAge(t *testing.T) {
	fed := fsmtest.New(1, 1, fsmtest.OpenRegistration)
	first := testregion.New(t, fed, "a")
	first.Session("alice", "s1")
	second := testregion.New(t, fed, "a")
	second.Session("bob", "s2")

	j, err := readJournal(filepath.Join(t.TempDir(), "missing"))
	check.NoError(t, err)
	j.PeriodDays = 2
	deletable := func(state fsm.ViewOpener) int64 {
		held, err := fsm.Query(state, func(v *fsm.View) (storedRange, error) { return j.observe("a", v) })
		check.NoError(t, err)
		return j.deletable(held)
	}

	deletable(first.Machine)
	j.Today += 3
	if got, want := deletable(first.Machine), first.Machine.Size(); got != want {
		t.Errorf("after the period, %d entries are deletable, want %d", got, want)
	}
	if got := deletable(second.Machine); got != 0 {
		t.Errorf("%d entries of a ledger that has just arrived are deletable, want none", got)
	}
}

// FuzzJournal checks that no content of the journal's file stops a node, or lets entries expire on the day they arrive.
func FuzzJournal(f *testing.F) {
	f.Add([]byte(`{"today":9,"period_days":-1,"ledgers":{"a":[{"day":1,"size":-3}],"b":[]},"set_aside":{"a@1":2}}`))
	f.Add([]byte(`{"today":`))
	f.Fuzz(func(t *testing.T, text []byte) {
		path := filepath.Join(t.TempDir(), "journal")
		check.NoError(t, os.WriteFile(path, text, 0o600))

		j, _ := readJournal(path) // after an error, the node continues with an empty one
		j.advanceDay(newYear())
		j.setPeriod(Default, false, 2)
		fresh := arrival{Day: j.Today, Size: 1}
		j.record("a", fresh)
		if len(j.Ledgers["a"]) == 0 || j.PeriodDays < 2 || j.hasExpired(fresh) {
			t.Errorf("got the journal %+v, want an arrival that is kept for two days or more", j)
		}
	})
}

func TestJournal_RejectsIncompleteFileAndEmptyLedger(t *testing.T) {
	path := filepath.Join(t.TempDir(), "journal")
	incomplete := &journal{Ledgers: map[string][]arrival{}, Today: 99, unsaved: true}
	check.NoError(t, incomplete.save(path))

	read, err := readJournal(path)
	if err == nil || read.Today != 0 {
		t.Errorf("read a journal without its stores: got day %d and %v, want day 0 and an error", read.Today, err)
	}

	_, err = fsm.Query(emptyMachine(t), func(v *fsm.View) (storedRange, error) { return read.observe("a", v) })
	if !errors.Is(err, fsm.ErrNoState) {
		t.Errorf("observe an empty ledger: got %v, want ErrNoState", err)
	}
}

package callindex

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"os"
	"reflect"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func addLocalCall(t *testing.T, x *Index, id string, millis int64, entry *int64) {
	t.Helper()
	check.NoError(t, x.Write(t.Context(), func(w *Writer) error {
		row := RowOf(wire.Call{Command: "logged", Entry: entry, Verdict: outcome.Allowed})
		row.Record = id
		return w.Add(time.UnixMilli(millis), row)
	}))
}

// countEntriesAfterPruneIndex counts the entries from the cut on in all runs. Each run must have one.
func countEntriesAfterPruneIndex(t *testing.T, x *Index) (count int) {
	t.Helper()
	var runs [][]int64
	for _, index := range check.Must(queryAll(t.Context(), x, `SELECT rowid FROM entries`, nil, func(n *int64) []any { return []any{n} })) {
		runs = append(runs, []int64{index})
	}
	for _, points := range check.Must(queryAll(t.Context(), x, `SELECT sums FROM progress`, nil, func(r *pointRun) []any { return []any{r} })) {
		var run []int64
		for _, point := range points {
			run = append(run, point.Index)
		}
		runs = append(runs, run)
	}

	for _, run := range runs {
		pruned, _ := slices.BinarySearch(run, pruneIndex)
		if pruned == len(run) {
			t.Errorf("the run %d is left, want it deleted", run)
		}
		count += len(run) - pruned
	}
	return count
}

func TestPruneBefore_MatchesRebuiltIndex(t *testing.T) {
	l := newAgingLedger(t)
	pruned, overtaken, rebuilt := newActiveIndex(t), newActiveIndex(t), newActiveIndex(t)
	l.openSession("short")
	l.appendCall("short")
	indexLedger(t, overtaken, l)
	l.fillAndExpireFirstTile()
	indexLedger(t, pruned, l)
	l.prune(t)

	queryResults := func(x *Index) []any {
		indexLedger(t, x, l)
		check.NoError(t, x.Check(t.Context(), l), x.PruneBefore(t.Context(), pruneIndex), x.Check(t.Context(), l))

		trace := check.Must(x.Trace(t.Context(), "long", check.Must(l.region.View().Entry(pruneIndex+1))))
		if trace.Before.Entries != 1 || trace.Total.Entries != l.Size()-pruneIndex {
			t.Errorf("the trace is %+v, want it to count the %d entries that are left", trace, l.Size()-pruneIndex)
		}
		if _, err := x.Trace(t.Context(), "short", &entry.Entry{}); !errors.Is(err, ErrNotFound) {
			t.Errorf("the trace of a pruned session: %v, want ErrNotFound", err)
		}

		return []any{
			check.Must(x.First(t.Context())),
			searchIDs(t, x, "ada"),
			check.Must(x.Sessions(t.Context(), "", math.MaxInt64, 10)),
			check.Must(x.Entries(t.Context(), wire.EntryQuery{Before: math.MaxInt64, Limit: 1000})),
			countEntriesAfterPruneIndex(t, x),
		}
	}

	want := queryResults(rebuilt)
	for name, x := range map[string]*Index{"pruned": pruned, "overtaken": overtaken} {
		if got := queryResults(x); !reflect.DeepEqual(got, want) {
			t.Errorf("the %s index returns\n%v, want\n%v", name, got, want)
		}
	}
}

func TestPruneBefore_KeepsUnsentAndNewerLocalCalls(t *testing.T) {
	l := newAgingLedger(t)
	x := newActiveIndex(t)
	addLocalCall(t, x, "old", l.region.Now-fsmtest.DayMillis, nil)
	l.fillAndExpireFirstTile()
	check.NoError(t, x.TrackUnsent(t.Context()))
	if needed := check.Must(x.NeededFrom(t.Context())); needed != 0 {
		t.Errorf("an index that has read nothing needs the entries from %d on, want all", needed)
	}

	indexLedger(t, x, l)
	addLocalCall(t, x, "of-a-team", l.region.Now, new(int64(7)))
	all := searchIDs(t, x, "")
	check.NoError(t, x.PruneBefore(t.Context(), pruneIndex))
	if left, needed := searchIDs(t, x, ""), check.Must(x.NeededFrom(t.Context())); len(left) != len(all) || needed >= pruneIndex {
		t.Errorf("%d unsent calls are left, from entry %d on; want all %d", len(left), needed, len(all))
	}

	check.NoError(t, x.MarkSent(t.Context(), check.Must(x.ListUnsent(t.Context(), false, -time.Hour, len(all)))))
	check.NoError(t, x.PruneBefore(t.Context(), pruneIndex))
	if got := fmt.Sprint(searchIDs(t, x, "logged")); got != "[of-a-team]" {
		t.Errorf("the logged calls are %s, want the new one from another ledger", got)
	}
	if needed := check.Must(x.NeededFrom(t.Context())); needed != l.Size() {
		t.Errorf("with all calls sent, the index needs the entries from %d on, want %d", needed, l.Size())
	}
}

func TestKeepDays_CountsOnlyDaysWithCalls(t *testing.T) {
	x := newActiveIndex(t)
	check.NoError(t, x.KeepDays(t.Context(), 2))
	for _, day := range []int64{0, 1, 9, 400} {
		addLocalCall(t, x, fmt.Sprint(day), testregion.GenesisMillis+day*fsmtest.DayMillis, nil)
		check.NoError(t, x.KeepDays(t.Context(), 2))
	}

	if got := fmt.Sprint(searchIDs(t, x, "logged")); got != "[400 9 1]" {
		t.Errorf("the calls of the days %s are left, want the newest and two more", got)
	}
}

// addDay adds a day of calls as a hook makes them, with two entries each.
func addDay(w *Writer, day, calls int64) error {
	var entries []wire.Entry
	for i := range calls {
		index := 2 * (day*calls + i)
		at := time.UnixMilli(testregion.GenesisMillis + day*fsmtest.DayMillis + i*1234)
		sum := sha256.Sum256(fmt.Append(nil, index))
		runs := effect.Effect{Does: "run", What: "code", Where: "project"}
		call := wire.Call{
			Entry: &index, Digest: fmt.Sprintf("%x", sum), At: outcome.Time(at.UnixMilli()).String(),
			AgentID: fmt.Sprint("workstation-", i%7, ".claude-code"), Agent: "claude-code", Person: "ada@workstation",
			Session: fmt.Sprintf("hook-%.20x.1", sha256.Sum256(fmt.Append(nil, index/40))), Dir: "/home/ada/shop",
			Tool: "Bash", Command: fmt.Sprintf("go test ./orders/%x -run Total", sum[:2]),
			Effects: []effect.Effect{runs}, Main: &runs, Verdict: "allowed", Result: "done",
		}
		if err := w.Add(at, RowOf(call)); err != nil {
			return err
		}

		for step := range int64(2) {
			keys := Keys(&entry.Entry{Index: index + step, TimeMillis: at.UnixMilli()})
			keys.Action, keys.AgentID, keys.Session = action.SessionTransition, call.AgentID, call.Session
			entries = append(entries, keys)
		}
	}

	w.addEntries(entries)
	return nil
}

func TestPruneBefore_BoundsFileSize(t *testing.T) {
	const calls, period, bytesPerCallMax = 600, 2, 1000
	x := newActiveIndex(t)
	sizeAfterCut := func(day int64) int64 {
		check.NoError(t, x.PruneBefore(t.Context(), 2*calls*day))
		return check.Must(os.Stat(x.path)).Size() + check.Must(os.Stat(x.path+"-wal")).Size()
	}

	var sizes []int64
	for day := range int64(5 * period) {
		check.NoError(t, x.Write(t.Context(), func(w *Writer) error { return addDay(w, day, calls) }))
		sizes = append(sizes, sizeAfterCut(day+1-period))
	}

	second, fifth := sizes[2*period-1], sizes[5*period-1]
	if fifth > second*11/10 || fifth > period*calls*bytesPerCallMax {
		t.Errorf("the sizes of the days are %d, want at most 10 %% of growth and %d bytes a call", sizes, bytesPerCallMax)
	}
	if empty := sizeAfterCut(5 * period); empty > fifth/4 {
		t.Errorf("without calls the files have %d of their %d bytes, want at most a quarter", empty, fifth)
	}
	t.Log("bytes after each day:", sizes)
}

func walBytes(x *Index) int64 { return check.Must(os.Stat(x.path + "-wal")).Size() }

func TestShrink_TruncatesWALAfterBuild(t *testing.T) {
	check.E2E(t)

	l := newBusyLedger(t, 50, entriesAtATime/(50*4), func(*busyLedger) {})
	x := newActiveIndex(t)
	indexed, err := x.catchUp(t.Context(), l, -1, func(err error) { t.Error(err) })
	if err != nil || indexed <= entriesAtATime || walBytes(x) != 0 {
		t.Errorf("after %d entries (%v) the log has %d bytes, want none", indexed, err, walBytes(x))
	}
}

func TestShrink_TruncatesWALWhenIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newBusyLedger(t, 1, 1, func(*busyLedger) {})
		x := newActiveIndex(t)

		var following sync.WaitGroup
		defer following.Wait()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		following.Go(func() { x.Follow(ctx, l, func(err error) { t.Error(err) }) })

		<-time.After(shrinkAfter - time.Second)
		before := walBytes(x)
		<-time.After(2 * time.Second)
		if after := walBytes(x); before == 0 || after != 0 {
			t.Errorf("the log has %d bytes and then %d, want some and then none", before, after)
		}
	})
}

func TestPruneBefore_ShrinksFileWithoutSweep(t *testing.T) {
	const calls, days = 200, 5
	x := newActiveIndex(t)
	for day := range int64(days) {
		check.NoError(t, x.Write(t.Context(), func(w *Writer) error { return addDay(w, day, calls) }))
	}

	// So many further entries make a sweep too costly.
	x.entries.Store(2 * calls * days * sweepShare)
	check.NoError(t, x.Shrink(t.Context()))
	before := check.Must(os.Stat(x.path)).Size()

	check.NoError(t, x.PruneBefore(t.Context(), 2*calls*(days-1)))
	if after := check.Must(os.Stat(x.path)).Size() + walBytes(x); after > before*3/4 {
		t.Errorf("the files have %d of their %d bytes, want at most three quarters", after, before)
	}
}

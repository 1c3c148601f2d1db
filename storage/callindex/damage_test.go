package callindex

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/damage"
)

func mustOpen(t *testing.T, path string) *Index {
	t.Helper()
	x, err := Open(t.Context(), path)
	check.NoError(t, err)
	return x
}

// queryEverything returns the results of queries that read every table, as JSON.
func queryEverything(ctx context.Context, x *Index, l *variedLedger) (string, error) {
	var results []any
	var errs []error
	add := func(result any, err error) {
		results = append(results, result)
		errs = append(errs, err)
	}

	for _, query := range []wire.CallQuery{
		{}, {Agent: "ada.tester"}, {Verdict: "denied"}, {Session: "long"}, {Text: "shop"}, {Effect: "delete"},
	} {
		query.Limit = wire.PageItemsMax
		add(x.List(ctx, query))
		add(x.Agents(ctx, query))
	}
	for _, query := range []wire.EntryQuery{{}, {Session: "side"}, {Agent: "ada.tester"}, {Gate: wire.GateFATE}} {
		query.Before = l.Size()
		query.Limit = wire.PageItemsMax
		add(x.Entries(ctx, query))
	}

	until := time.UnixMilli(l.region.Now)
	since := until.Add(-5 * 24 * time.Hour)
	add(x.Counts(ctx, since, until, time.Hour))
	add(x.Scores(ctx, since, until, time.Hour))
	add(x.GateCounts(ctx, since, until, time.Hour))
	add(x.Models(ctx))
	add(x.Opening(ctx, "long"))
	add(x.Trace(ctx, "long", check.Must(l.region.View().Entry(l.Size()-1))))
	return string(check.Must(json.Marshal(results))), errors.Join(errs...)
}

func TestIndex_DamageGivesTrueAnswers(t *testing.T) {
	ctx, path := t.Context(), filepath.Join(t.TempDir(), "index")

	// The earlier file supplies the pages of a lost write.
	x := mustOpen(t, path)
	var earlier []byte
	l := newVariedLedger(t, 1, func(l Ledger) {
		if earlier == nil {
			indexLedger(t, x, l)
			check.NoError(t, x.Shrink(ctx))
			earlier = check.Must(os.ReadFile(path))
		}
	})
	indexLedger(t, x, l)
	want := check.Must(queryEverything(ctx, x, l))
	check.NoError(t, x.Check(ctx, l), x.Close())

	random := rand.New(rand.NewPCG(check.Seed(t), 0))
	cases := damage.Cases(t, random, path, check.ByTier(12, 400), earlier)
	cases = append(cases, damage.Cases(t, random, path+"-sums", check.ByTier(1, 20), nil)...)
	rebuilds := 0
	for _, c := range cases {
		x := mustOpen(t, filepath.Join(c.Apply(t), "index"))
		var got string
		err := x.RetryRebuilt(func() (err error) {
			if err = x.ReadLedger(ctx, l); err == nil {
				got, err = queryEverything(ctx, x, l)
			}
			return err
		})
		if err != nil || got != want {
			t.Errorf("%s: the error is %v, and the answers are true: %t", c.Title, err, got == want)
		}

		rebuilds += int(x.builds.Load() - 1)
		check.NoError(t, x.Close())
	}
	if rebuilds == 0 {
		t.Errorf("no search has found damage in %d cases", len(cases))
	}
}

// addLoggedCalls adds calls of the machine's log, and then their results. Some need overflow pages.
func addLoggedCalls(t *testing.T, x *Index, count int) {
	t.Helper()
	check.NoError(t, x.Write(t.Context(), func(w *Writer) error {
		for i := range count {
			row := RowOf(wire.Call{Command: fmt.Sprintf("make part%d", i), Verdict: outcome.Allowed})
			if i%50 == 0 {
				row.Command += strings.Repeat(" and more", 100*i/5)
			}
			row.Record = fmt.Sprint("call", i)
			check.NoError(t, w.Add(time.UnixMilli(int64(1e12+i)), row))
		}
		for i := range count {
			check.NoError(t, w.Change(w.FindRecord(fmt.Sprint("call", i)), func(r *Row) { r.Result = "done" }))
		}
		return nil
	}))
}

// readLoggedCalls returns the whole rows, as JSON, after a check.
func readLoggedCalls(t *testing.T, x *Index) (calls []string) {
	t.Helper()
	check.NoError(t, x.RetryRebuilt(func() error {
		if err := x.Check(t.Context(), nil); err != nil {
			return err
		}

		rows, err := x.queryRows(t.Context(), `FROM words JOIN calls c ON ran = words.rowid WHERE words MATCH ?`,
			facetTerm(facetVerdict, string(outcome.Allowed)))
		calls = nil
		for _, row := range rows {
			calls = append(calls, string(check.Must(json.Marshal(row))))
		}
		return err
	}))
	return calls
}

func TestRebuild_KeepsIntactLoggedCalls(t *testing.T) {
	const calls, pageBytes = 200, 4096
	path := filepath.Join(t.TempDir(), "index")
	x := mustOpen(t, path)
	addLoggedCalls(t, x, calls)
	want := readLoggedCalls(t, x)
	check.Equal(t, len(want), calls)
	check.NoError(t, x.Close())

	content := check.Must(os.ReadFile(path))
	leaf := bytes.Index(content, []byte("make part77")) / pageBytes * pageBytes
	lossMax := map[string]int{}
	var cases []damage.Case
	add := func(loss int, more ...damage.Case) {
		for _, c := range more {
			lossMax[c.Title] = loss
		}
		cases = append(cases, more...)
	}

	// The file's header and version, and the type and cell count of a leaf page.
	for _, offset := range []int{0, 16, 63, leaf, leaf + 3, leaf + 4} {
		for bit := range check.ByTier(1, 8) {
			add(0, damage.Flip(path, offset, bit))
		}
	}
	add(0, damage.Zero(path, 0), damage.Delete(path+"-sums"))
	add(bytes.Count(content[leaf:leaf+pageBytes], []byte("make part")), damage.Zero(path, leaf))
	add(1, damage.Flip(path, bytes.Index(content, []byte("make part77")), 0))
	add(1, damage.Flips(t, rand.New(rand.NewPCG(check.Seed(t), 0)), path, check.ByTier(10, 400))...)

	for _, c := range cases {
		dir := c.Apply(t)
		x := mustOpen(t, filepath.Join(dir, "index"))
		got := readLoggedCalls(t, x)
		check.NoError(t, x.Close())

		if wrong := slices.IndexFunc(got, func(call string) bool { return !slices.Contains(want, call) }); wrong >= 0 {
			t.Errorf("%s: got the false call %.300s", c.Title, got[wrong])
		}
		if lost := calls - len(got); lost < 0 || lost > lossMax[c.Title] {
			t.Errorf("%s: %d calls are lost, want at most %d", c.Title, lost, lossMax[c.Title])
		}
		if left := check.Must(filepath.Glob(filepath.Join(dir, "*salvage*"))); len(left) > 0 {
			t.Errorf("%s: the files %q are left", c.Title, left)
		}
	}
}

func TestRebuild_KeepsLoggedCallsInWriteAheadLog(t *testing.T) {
	x := newActiveIndex(t)
	addLoggedCalls(t, x, 60)
	want := readLoggedCalls(t, x)

	check.ErrorIs(t, x.noteDamage(errUnreadableRow), ErrDamaged)
	check.Equal(t, readLoggedCalls(t, x), want)
}

func TestIndex_DetectsDamageInWriteAheadLog(t *testing.T) {
	x := newActiveIndex(t)
	addLoggedCalls(t, x, 10)

	log := check.Must(os.ReadFile(x.path + "-wal"))
	check.NoError(t, os.WriteFile(x.path+"-wal", bytes.ReplaceAll(log, []byte("part7"), []byte("part6")), 0o600))
	_, err := x.List(t.Context(), wire.CallQuery{})
	check.ErrorIs(t, err, ErrDamaged)
}

func TestIndex_OpensAfterCrashWithoutRebuild(t *testing.T) {
	x := newActiveIndex(t)
	indexLedger(t, x, newBusyLedger(t, 2, 1, func(*busyLedger) {}))

	// The checksums of the write-ahead log are not synced.
	crashed := mustOpen(t, filepath.Join(damage.Delete(x.path+"-wal-sums").Apply(t), "index"))
	defer crashed.Close()
	check.NoError(t, crashed.Check(t.Context(), nil))
	check.Equal(t, check.Must(crashed.List(t.Context(), wire.CallQuery{})), check.Must(x.List(t.Context(), wire.CallQuery{})))
}

func TestFollow_KeepsLoggedCallsForAnotherLedger(t *testing.T) {
	x := newActiveIndex(t)
	addLoggedCalls(t, x, 3)
	want := readLoggedCalls(t, x)
	indexLedger(t, x, newBusyLedger(t, 4, 2, func(*busyLedger) {}))

	shorter := newAgingLedger(t)
	indexLedger(t, x, shorter)
	check.Equal(t, x.builds.Load(), 2)
	check.Equal(t, readLoggedCalls(t, x), want)
	check.Equal(t, check.Must(x.queryNumber(t.Context(), `SELECT count(*) FROM calls`)), 3)
}

func TestRetryRebuilt_RepeatsSearchOfNewFile(t *testing.T) {
	ctx, x := t.Context(), newActiveIndex(t)
	l := newAgingLedger(t)
	l.openSession("s")
	l.appendCall("s")

	var page *wire.CallPage
	check.NoError(t, x.RetryRebuilt(func() (err error) {
		indexLedger(t, x, l)
		if foundByAnotherSearch := page == nil; foundByAnotherSearch {
			check.ErrorIs(t, x.noteDamage(errUnreadableRow), ErrDamaged)
		}
		page, err = x.List(ctx, wire.CallQuery{})
		return err
	}))
	check.Equal(t, len(page.Calls), 1)
}

func TestRetryRebuilt_ParallelSearchesKeepAllCalls(t *testing.T) {
	path := filepath.Join(t.TempDir(), "index")
	x := mustOpen(t, path)
	addLoggedCalls(t, x, 10)
	check.NoError(t, x.Close())

	// The flip is in free space, so every row is intact.
	leaf := bytes.Index(check.Must(os.ReadFile(path)), []byte("make part7")) / 4096 * 4096
	for range check.ByTier(5, 100) {
		copied := filepath.Join(damage.Flip(path, leaf+100, 0).Apply(t), "index")
		processes := []*Index{mustOpen(t, copied), mustOpen(t, copied)}

		var searches sync.WaitGroup
		for _, x := range slices.Repeat(processes, 3) {
			searches.Go(func() {
				var page *wire.CallPage
				err := x.RetryRebuilt(func() (err error) {
					page, err = x.List(t.Context(), wire.CallQuery{})
					return err
				})
				if err != nil || len(page.Calls) != 10 {
					t.Errorf("got %+v and the error %v, want 10 calls", page, err)
				}
			})
		}
		searches.Wait()

		check.NoError(t, processes[0].Close(), processes[1].Close())
		check.Equal(t, check.Must(os.Stat(copied)).Mode(), 0o600)
		check.Equal(t, check.Must(filepath.Glob(copied+"-salvage*")), nil)
	}
}

func TestRetryRebuilt_ReportsWhyFileCannotBeOpened(t *testing.T) {
	x := newActiveIndex(t)
	dir := filepath.Dir(x.path)
	check.NoError(t, os.RemoveAll(dir), os.WriteFile(dir, nil, 0o600))
	check.ErrorIs(t, x.RetryRebuilt(func() error { return x.Check(t.Context(), nil) }), syscall.ENOTDIR)
}

func TestMaintain_RebuildsIndexThatLacksCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x, l := newActiveIndex(t), newAgingLedger(t)
		l.openSession("s")
		l.appendCall("s")
		indexLedger(t, x, l)

		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go x.Maintain(ctx, l, slog.New(slog.DiscardHandler))
		countAfter := func(wait time.Duration) int {
			<-time.After(wait)
			synctest.Wait()
			indexLedger(t, x, l)
			return len(check.Must(x.List(ctx, wire.CallQuery{})).Calls)
		}

		check.Equal(t, countAfter(checkDelay+checkPeriod), 1)
		check.Equal(t, x.builds.Load(), 1)

		check.Must(x.write.ExecContext(ctx, `DELETE FROM calls`))
		check.Equal(t, countAfter(checkPeriod-2*checkPoll), 0)
		check.Equal(t, countAfter(2*checkPoll), 1)
	})
}

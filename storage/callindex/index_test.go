package callindex_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
)

var noon = time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)

func openIndex(t testing.TB, path string) *callindex.Index {
	t.Helper()
	x, err := callindex.Open(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := x.Close(); err != nil {
			t.Error(err)
		}
	})

	return x
}

func sampleDigest(i int) string { return fmt.Sprintf("%016x%048x", uint64(i)*0x9e3779b97f4a7c15, i) }

// addSampleCalls adds calls, one a second. Every tenth is stopped, and every hundredth changes production.
func addSampleCalls(t testing.TB, x *callindex.Index, from, to int) {
	t.Helper()
	err := x.Write(t.Context(), func(w *callindex.Writer) error {
		for i := from; i < to; i++ {
			entry := int64(i)
			r := callindex.RowOf(wire.Call{
				At:      outcome.Time(noon.UnixMilli() + 1000*entry).String(),
				Entry:   &entry,
				Digest:  sampleDigest(i),
				AgentID: fmt.Sprintf("ada.agent-%d", i%7),
				Person:  "ada@workstation",
				Command: fmt.Sprintf("go test ./shop%d/... -run TestOrders", i),
				Session: fmt.Sprint("s", i/10),
				Verdict: "allowed",
				Effects: []effect.Effect{{Does: "run", What: "code", Where: "project"}},
			})
			r.Record = fmt.Sprint(i)
			if i%10 == 0 {
				r.Verdict, r.Rule = outcome.Denied, "home-or-system"
			}
			if i%100 == 0 {
				r.Effects = []effect.Effect{
					{Does: "delete", What: "data", Where: "remote", Whole: true, Labels: "production"},
				}
			}

			if err := w.Add(noon.Add(time.Duration(i)*time.Second), r); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestList_Filters(t *testing.T) {
	x := openIndex(t, filepath.Join(t.TempDir(), "a#b?.db"))
	addSampleCalls(t, x, 0, 1000)
	for _, c := range []struct {
		name  string
		query wire.CallQuery
		ids   []string // the first ones
		count int      // of a page
	}{
		{"all", wire.CallQuery{}, []string{"999", "998"}, 100},
		{"decision", wire.CallQuery{Verdict: "denied", Limit: 3}, []string{"990", "980", "970"}, 3},
		{"several verdicts", wire.CallQuery{Verdict: "denied,allowed", Limit: 11}, []string{"999", "998"}, 11},
		{"repeated verdict", wire.CallQuery{Verdict: "held,denied,held", Limit: 2}, []string{"990", "980"}, 2},
		{"effect", wire.CallQuery{Effect: "Delete production"}, []string{"900", "800"}, 10},
		{
			"effect and agent",
			wire.CallQuery{Effect: "production", Agent: "ada.agent-4"},
			[]string{"900", "200"},
			2,
		},
		{"part of an agent's name", wire.CallQuery{Agent: "ada"}, nil, 0},
		{"beginning of a word", wire.CallQuery{Text: "testord* ./shop77*"}, []string{"779", "778"}, 11},
		{"hostile text", wire.CallQuery{Text: `" OR facets : "; DROP TABLE calls --`}, nil, 0},
		{"signs only", wire.CallQuery{Text: `-- "`}, nil, 0},
		{"part of a word", wire.CallQuery{Text: "shop779"}, nil, 0},
		{"middle of a word", wire.CallQuery{Text: "*op779/*"}, []string{"779"}, 1},
		{"stars", wire.CallQuery{Text: "* ** a*b*"}, nil, 0},
		{"a facet's word as text", wire.CallQuery{Text: "d"}, nil, 0},
		{"session", wire.CallQuery{Session: "s12"}, []string{"129"}, 10},
		{"since", wire.CallQuery{Since: noon.Add(997 * time.Second)}, []string{"999", "998", "997"}, 3},
		{"until", wire.CallQuery{Until: noon.Add(2 * time.Second)}, []string{"1", "0"}, 2},
		{"after", wire.CallQuery{After: callindex.Number(noon.Add(997 * time.Second))}, []string{"998", "999"}, 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			a, err := x.List(t.Context(), c.query)
			if err != nil {
				t.Fatal(err)
			}

			var ids []string
			for _, call := range a.Calls {
				ids = append(ids, call.ID)
			}

			if len(ids) != c.count || !slices.Equal(ids[:len(c.ids)], c.ids) {
				t.Errorf("got %d calls, %v; want %d, which begin with %v", len(ids), ids, c.count, c.ids)
			}
		})
	}
}

func TestList_PaginatesWithoutGapsOrDuplicates(t *testing.T) {
	x := openIndex(t, filepath.Join(t.TempDir(), "x.db"))
	addSampleCalls(t, x, 0, 1000)
	seen := 0
	q := wire.CallQuery{Verdict: "denied", Limit: 7}
	for {
		a, err := x.List(t.Context(), q)
		if err != nil {
			t.Fatal(err)
		}

		for _, c := range a.Calls {
			if want := fmt.Sprint(990 - 10*seen); c.ID != want {
				t.Fatalf("call %d of all pages is %s, want %s", seen, c.ID, want)
			}
			seen++
		}

		q.Before = a.Next
		if a.Next == 0 {
			break
		}
	}

	if seen != 100 {
		t.Errorf("all pages have %d calls, want 100", seen)
	}
}

func TestWriter_ChangeUpdatesSearchAndCounts(t *testing.T) {
	x := openIndex(t, filepath.Join(t.TempDir(), "x.db"))
	addSampleCalls(t, x, 0, 20)
	err := x.Write(t.Context(), func(w *callindex.Writer) error {
		return w.Change(w.FindRecord("13"), func(r *callindex.Row) { r.Verdict = outcome.Held })
	})
	if err != nil {
		t.Fatal(err)
	}

	a, err := x.List(t.Context(), wire.CallQuery{Verdict: "held"})
	if err != nil || len(a.Calls) != 1 || a.Calls[0].ID != "13" {
		t.Errorf("waiting: %+v, %v; want call 13", a, err)
	}

	counts, err := x.Counts(t.Context(), noon, noon.Add(time.Hour), time.Hour)
	if err != nil {
		t.Fatal(err)
	}

	sum := map[outcome.Verdict]int64{}
	for _, c := range counts {
		sum[c.Verdict] += c.Calls
	}

	if sum[outcome.Allowed] != 17 || sum[outcome.Denied] != 2 || sum[outcome.Held] != 1 {
		t.Errorf("counted %v; want 17 allowed, 2 denied, 1 waiting", sum)
	}

	counted, err := x.Agents(t.Context(), wire.CallQuery{Effect: "production"})
	agents := counted.Agents
	if err != nil || len(agents) != 1 || agents[0].AgentID != "ada.agent-0" || agents[0].Denied != 1 {
		t.Errorf("agents that touched production: %+v, %v; want ada.agent-0 with one denied call", agents, err)
	}
}

// TestWriter_AddsManyCallsWithSameTimestamp: after a leader's clock was set back, all entries have the same time until
// the clock has caught up.
func TestWriter_AddsManyCallsWithSameTimestamp(t *testing.T) {
	x := openIndex(t, filepath.Join(t.TempDir(), "x.db"))
	const calls = 5000 // more than there are numbers for a millisecond
	err := x.Write(t.Context(), func(w *callindex.Writer) error {
		for i := range int64(calls) {
			if err := w.Add(noon, callindex.RowOf(wire.Call{Entry: &i, AgentID: "ada", Verdict: "allowed"})); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if agents, err := x.Agents(t.Context(), wire.CallQuery{}); err != nil || len(agents.Agents) != 1 || agents.Agents[0].Calls != calls {
		t.Errorf("the index has %+v (%v), want %d calls", agents, err, calls)
	}
}

// TestIndex_RecreatedIfDamagedWhileOpen damages the index. It must be deleted and rebuilt, with the list of calls to
// send.
func TestIndex_RecreatedIfDamagedWhileOpen(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x.db")
	x, other := openIndex(t, path), openIndex(t, path)
	if err := x.TrackUnsent(t.Context()); err != nil {
		t.Fatal(err)
	}

	addSampleCalls(t, x, 0, 2000)
	for _, suffix := range []string{"", "-wal"} {
		info, err := os.Stat(path + suffix)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path+suffix, make([]byte, info.Size()), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	var err error
	for _, q := range []wire.CallQuery{{Text: "shop77"}, {}, {Verdict: "denied"}} {
		if _, err = other.List(t.Context(), q); err != nil {
			break
		}
	}

	if !errors.Is(err, callindex.ErrDamaged) {
		t.Fatalf("a search of zeros: %v, want ErrDamaged", err)
	}

	for _, x := range []*callindex.Index{other, x} {
		if a, err := x.List(t.Context(), wire.CallQuery{}); err != nil || len(a.Calls) != 0 {
			t.Errorf("the new index: %v, %v; want no calls", a, err)
		}
	}

	addSampleCalls(t, x, 0, 10)
	if a, err := other.List(t.Context(), wire.CallQuery{}); err != nil || len(a.Calls) != 10 {
		t.Errorf("the new index, filled by the other process: %v, want 10 calls", err)
	}
	if n, err := x.CountUnsent(t.Context()); err != nil || n != 10 {
		t.Errorf("%d calls are to be sent, %v; want 10", n, err)
	}
}

func TestOpen_RecreatesDamagedIndex(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x.db")
	if err := os.WriteFile(path, []byte("this is no database, and it is longer than the header of one would be, which has a hundred bytes"), 0o600); err != nil {
		t.Fatal(err)
	}

	x := openIndex(t, path)
	addSampleCalls(t, x, 0, 1)
	if _, err := x.Get(t.Context(), "0"); err != nil {
		t.Error(err)
	}
	if _, err := x.Get(t.Context(), "1"); !errors.Is(err, callindex.ErrNotFound) {
		t.Errorf("call 1: %v, want ErrNotFound", err)
	}
	if _, err := callindex.Open(t.Context(), filepath.Join(path, "below-a-file")); err == nil {
		t.Error("an index below a file was opened")
	}
}

// BenchmarkMillionCalls measures reading a page from a million calls with several filters, and adding a call.
func BenchmarkMillionCalls(b *testing.B) {
	x := openIndex(b, filepath.Join(b.TempDir(), "x.db"))
	began := time.Now()
	const calls = 1_000_000
	for i := 0; i < calls; i += 1000 {
		addSampleCalls(b, x, i, i+1000)
	}

	b.Logf("adding a call takes %v", time.Since(began)/calls)
	for name, q := range map[string]wire.CallQuery{
		"all":                    {},
		"denied":                 {Verdict: "denied"},
		"production of an agent": {Effect: "production", Agent: "ada.agent-4"},
		"rare word":              {Text: "shop777"},
		"common words":           {Text: "test run", Verdict: "allowed"},
		"session":                {Session: "s500"},
		"nothing":                {Effect: "secret", Verdict: "denied"},
		"old":                    {Until: noon.Add(time.Hour), Verdict: "denied"},
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if _, err := x.List(context.Background(), q); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func TestWriter_DoesNotInflateCommand(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x.db")
	x := openIndex(t, path)
	command := strings.Repeat("<&>", 1<<18)

	err := x.Write(t.Context(), func(w *callindex.Writer) error {
		return w.Add(noon, callindex.RowOf(wire.Call{Command: command}))
	})
	if err != nil {
		t.Fatal(err)
	}

	log, err := os.Stat(path + "-wal")
	if err != nil {
		t.Fatal(err)
	}
	if log.Size() >= 2*int64(len(command)) {
		t.Errorf("a command of %d bytes wrote %d, want less than twice as many", len(command), log.Size())
	}
}

package callindex

import (
	"errors"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// testIndex is an index in virtual time.
type testIndex struct {
	*Index
	t *testing.T
}

func withIndex(t *testing.T, run func(testIndex)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		index, err := Open(t.Context(), filepath.Join(t.TempDir(), "index"))
		if err != nil {
			t.Fatal(err)
		}
		defer index.Close()
		run(testIndex{index, t})
	})
}

func (x testIndex) mustWrite(change func(*Writer) error) {
	x.t.Helper()
	if err := x.Write(x.t.Context(), change); err != nil {
		x.t.Fatal(err)
	}
}

// expectCalls compares the IDs and verdicts of all calls, the oldest first.
func (x testIndex) expectCalls(after string, want ...string) {
	x.t.Helper()
	var got []string
	for _, call := range x.mustList(wire.CallQuery{After: 1}).Calls {
		got = append(got, call.ID+" "+string(call.Verdict))
	}
	if !slices.Equal(got, want) {
		x.t.Errorf("after %s, the calls are %q, want %q", after, got, want)
	}
}

// localCallAndEntry returns a call of the machine's log, and the row of an entry that claims to be its proof.
func localCallAndEntry(agent string) (local, entry *Row) {
	local = RowOf(wire.Call{AgentID: "ada", Verdict: outcome.Allowed})
	local.Record = "id"
	entry = RowOf(wire.Call{AgentID: agent, Verdict: outcome.Denied, Entry: new(int64(7)), Digest: "digest"})
	entry.LogID = "id"
	return local, entry
}

func TestJoin_LocalCallTakesVerdictOfEntry(t *testing.T) {
	withIndex(t, func(x testIndex) {
		local, entry := localCallAndEntry("ada")
		x.mustWrite(func(w *Writer) error { return errors.Join(w.Add(time.Now(), local), w.Add(time.Now(), entry)) })
		x.expectCalls("the commit", "id allowed")

		x.mustWrite(func(w *Writer) error { return w.Join(w.FindRecord("id"), entry) })
		x.expectCalls("the log has named the entry", "id denied")
	})
}

func TestJoin_ClaimedLogIDHidesNoEntry(t *testing.T) {
	withIndex(t, func(x testIndex) {
		local, entry := localCallAndEntry("eve")
		x.mustWrite(func(w *Writer) error { return errors.Join(w.Add(time.Now(), local), w.Add(time.Now(), entry)) })
		x.expectCalls("an entry of another agent", "id allowed", "7 denied")
	})

	withIndex(t, func(x testIndex) {
		local, entry := localCallAndEntry("ada")
		x.mustWrite(func(w *Writer) error { return errors.Join(w.Add(time.Now(), local), w.Add(time.Now(), entry)) })
		<-time.After(joinWindow + time.Millisecond)
		x.expectCalls("the window", "id allowed", "7 denied")
	})
}

// A workstation's region can index a call long after its time.
func TestList_AfterIncludesLateCalls(t *testing.T) {
	withIndex(t, func(x testIndex) {
		add := func(record string, at time.Time) int64 {
			row := RowOf(wire.Call{AgentID: "ada", Verdict: outcome.Allowed, At: outcome.Time(at.UnixMilli()).String()})
			row.Record = record
			x.mustWrite(func(w *Writer) error { return w.Add(at, row) })
			return row.Number
		}
		first := add("now", time.Now())
		add("late", time.Now().Add(-time.Hour))

		for _, agent := range []string{"", "ada"} { // with a filter, the full-text index is used
			if got := x.mustList(wire.CallQuery{After: first, Agent: agent}).Calls; len(got) != 1 || got[0].ID != "late" {
				x.t.Errorf("after the first call of %q come %+v, want the late one", agent, got)
			}
		}
	})
}

package callindex

import (
	"errors"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestList_FindsWordsOfAnyScript(t *testing.T) {
	var all strings.Builder
	for r := range unicode.MaxRune {
		if unicode.IsLetter(r) {
			all.WriteRune(r)
		}
	}

	x := newActiveIndex(t)
	check.NoError(t, x.Write(t.Context(), func(w *Writer) error {
		command := "cat Résumé_v2.txt " + facetTerm(facetVerdict, "denied") + " " + all.String()
		return w.Add(time.Now(), RowOf(wire.Call{Command: command}))
	}))

	for _, text := range []string{"RÉSUMÉ_v2.txt", "r*", "*sumé_v*", all.String()} {
		if found := searchIDs(t, x, text); len(found) != 1 {
			t.Errorf("a search for %.20q finds %d calls, want one", text, len(found))
		}
	}
	if denied := check.Must(x.List(t.Context(), wire.CallQuery{Verdict: "denied"})); len(denied.Calls) != 0 {
		t.Error("a command has forged a facet")
	}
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

func TestGet_AmbiguousPrefixListsCandidates(t *testing.T) {
	withIndex(t, func(x testIndex) {
		x.mustWrite(func(w *Writer) error {
			add := func(entry int64, digest string) error {
				call := wire.Call{Entry: &entry, Digest: digest, AgentID: "bot", Verdict: "allowed"}
				return w.Add(time.Now(), RowOf(call))
			}
			return errors.Join(add(7, "0000070123456789a"), add(8, "0000070123456789b"))
		})

		_, err := x.Get(x.t.Context(), "000007")
		if !errors.Is(err, ErrAmbiguous) || !strings.Contains(err.Error(), "7 by bot, 8 by bot") {
			x.t.Errorf("a prefix of two digests gives %v, want an error with both calls", err)
		}
		if call, err := x.Get(x.t.Context(), "0000070123456789b"); err != nil || call.ID != "8" {
			x.t.Errorf("a longer prefix gives %+v (%v), want entry 8", call, err)
		}
	})
}

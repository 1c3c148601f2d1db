package callindex

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/wire"
)

func TestOnlyPlausibleTimesCount(t *testing.T) {
	now := time.Date(2026, 12, 7, 9, 0, 0, 0, time.UTC)
	entry := &entry.Entry{TimeMillis: now.Add(time.Hour).UnixMilli(), AheadMillis: time.Hour.Milliseconds()}
	for by, plausible := range map[time.Duration]bool{
		-lateMax:                    true,
		-lateMax - time.Millisecond: false,
		earlyMax:                    true,
		earlyMax + time.Millisecond: false,
	} {
		claim, r := timeText(now.Add(by)), new(Row)
		at, claimed := timeText(now), claim
		if plausible {
			at, claimed = claim, ""
		}
		if listed := r.setTimes(entry, claim); timeText(listed) != at || r.At != at || r.Claimed != claimed || r.RecordedAt != timeText(now) {
			t.Errorf("a claim of %v from now is listed at %v as %+v, want %s", by, listed, r.Call, at)
		}
	}
}

// A laptop was offline on Friday, and its calls arrive on Monday.
func TestLateCalls(t *testing.T) {
	x, err := Open(t.Context(), filepath.Join(t.TempDir(), "index"))
	if err != nil {
		t.Fatal(err)
	}
	defer x.Close()

	monday := time.Date(2026, 12, 7, 9, 0, 0, 0, time.UTC)
	friday, numbers := monday.AddDate(0, 0, -3), map[string]int64{}
	for i, c := range [][2]string{
		{"now", ""},
		{"fri2", timeText(friday.Add(time.Minute))},
		{"fri1", timeText(friday)},
		{"past", "0001-01-01T00:00:00Z"},
		{"future", "9999-01-01T00:00:00Z"},
	} {
		r := &Row{Record: c[0], Call: wire.Call{AgentID: "ada", Decision: wire.CallAllowed}}
		at := r.setTimes(&entry.Entry{TimeMillis: monday.Add(time.Duration(i) * time.Second).UnixMilli()}, c[1])
		if err := x.Write(t.Context(), func(w *Writer) error { return w.Add(at, r) }); err != nil {
			t.Fatal(err)
		}
		numbers[c[0]] = r.Number
	}

	for want, q := range map[string]wire.ActivityQuery{
		"future past now fri2 fri1": {},
		"fri2 fri1":                 {Since: friday, Until: friday.Add(time.Hour)},
		"future past now":           {Since: monday},
		"fri1":                      {Before: numbers["fri2"]},
		"fri2 fri1 past future":     {After: numbers["now"]},
		"future past fri1":          {RecordedSince: monday.Add(2 * time.Second)},
	} {
		for _, q.Agent = range []string{"", "ada"} { // with a filter, the full-text index is used
			a, err := x.List(t.Context(), q)
			if err != nil {
				t.Fatal(err)
			}

			var ids []string
			for _, c := range a.Calls {
				ids = append(ids, c.ID)
			}

			if got := strings.Join(ids, " "); got != want {
				t.Errorf("%+v lists %q, want %q", q, got, want)
			}
		}
	}

	if counts, err := x.Counts(t.Context(), friday, friday.Add(time.Hour), time.Hour); err != nil || len(counts) != 1 || counts[0].Calls != 2 {
		t.Errorf("the counts of Friday are %+v (%v), want two calls", counts, err)
	}
	if agents, err := x.Agents(t.Context(), wire.ActivityQuery{Until: monday}); err != nil || len(agents) != 1 || agents[0].Last != timeText(friday.Add(time.Minute)) {
		t.Errorf("the agents before Monday are %+v (%v), want one with its last call of Friday", agents, err)
	}
}

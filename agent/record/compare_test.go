package record

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/governance/effect"

	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCompare_DetectsApprovalAddedToLog(t *testing.T) {
	home := newHome(t)
	record := &store.LogLine{ID: store.NewID(), Approval: strings.Repeat("ab", 32)}

	for name, c := range map[string]struct{ approval, awaits, differs string }{
		"nobody was asked":        {differs: "approval"},
		"a prompt approval":       {approval: outcome.ApprovalPrompt, differs: "approval"},
		"the attempt that waited": {awaits: record.Approval},
		"the attempt that ran":    {approval: record.Approval},
	} {
		line := map[string]any{"id": record.ID, "digest": logDigest(home.Settings, record)}
		meta := map[string]any{"log": line, "awaits": c.awaits}
		data, err := pci.FromGo(map[string]any{"effects": []any{}, "approval": c.approval, "meta": meta})
		check.NoError(t, err)

		if got := New(home).Compare(record, ReadLogFacts(data)); got != c.differs {
			t.Errorf("%s: the log differs from the proof in %q, want %q", name, got, c.differs)
		}
	}
}

func noProofs(func(Entry, error) bool) {}

func TestCompare_DetectsChangedVerdict(t *testing.T) {
	home := newHome(t)
	record := &store.LogLine{ID: store.NewID(), Proofs: []store.Proof{{Verdict: "allow"}}}
	for verdict, want := range map[outcome.Verdict]string{"allow": "", "deny": "verdict"} {
		proof := LogFacts{ID: record.ID, Digest: logDigest(home.Settings, record), Verdict: verdict}
		if got := New(home).Compare(record, proof); got != want {
			t.Errorf("with the verdict %s, the log differs in %q, want %q", verdict, got, want)
		}
	}
}

// An agent could make a call that ran look like one that the region denied.
func TestCompare_DetectsDenialAddedToLog(t *testing.T) {
	home := newHome(t)
	record := &store.LogLine{ID: store.NewID(), Decision: effect.Deny, Overruled: &store.Ruling{}}
	for result, want := range map[string]string{store.ResultBlocked: "", store.ResultDone: "call or decision"} {
		proof := LogFacts{ID: record.ID, Digest: logDigest(home.Settings, record), Result: result}
		if got := New(home).Compare(record, proof); got != want {
			t.Errorf("with the result %s, the log differs in %q, want %q", result, got, want)
		}
	}
}

func TestCompareLog_ListsDuplicatesOldestFirst(t *testing.T) {
	home := newHome(t)
	older := &store.LogLine{ID: store.NewID(), At: store.FormatTime(time.Unix(1, 0))}
	newer := &store.LogLine{ID: store.NewID(), At: store.FormatTime(time.Unix(2, 0))}
	for _, line := range []*store.LogLine{older, older, newer, newer} {
		check.NoError(t, home.Store.Update(t.Context(), func(tx *store.Tx) error {
			tx.Log(line)
			return nil
		}))
	}

	_, got, err := New(home).CompareLog(noProofs)
	want := []Difference{{older.ID, older.At, "duplicated in the log"}, {newer.ID, newer.At, "duplicated in the log"}}
	check.NoError(t, err)
	check.Equal(t, got, want)
}

func TestCompare_BindsRecordToProof(t *testing.T) {
	r := newRecorder(t)
	record := &store.LogLine{
		ID: store.NewID(), Approval: outcome.ApprovalPrompt, Result: store.ResultDone, Response: &wire.ModelResponse{},
	}
	matching := LogFacts{
		ID: record.ID, Digest: logDigest(r.home.Settings, record),
		Prompt: true, Result: store.ResultDone, response: ResponseDigest(record.Response),
	}

	for name, c := range map[string]struct {
		change func(*LogFacts)
		want   string
	}{
		"the same":           {func(*LogFacts) {}, ""},
		"another ID":         {func(p *LogFacts) { p.ID = "other" }, "call or decision"},
		"another digest":     {func(p *LogFacts) { p.Digest = "other" }, "call or decision"},
		"no prompt approval": {func(p *LogFacts) { p.Prompt = false }, "approval"},
		"another result":     {func(p *LogFacts) { p.Result = store.ResultFailed }, "result"},
		"another response":   {func(p *LogFacts) { p.response = "other" }, "response"},
	} {
		t.Run(name, func(t *testing.T) {
			proof := matching
			c.change(&proof)
			check.Equal(t, r.Compare(record, proof), c.want)
		})
	}
}

func TestCompare_BindsRewriteToProof(t *testing.T) {
	r := newRecorder(t)
	ran := &store.Rewrite{Command: "rm -r build"}
	record := &store.LogLine{ID: store.NewID(), At: store.FormatTime(time.Now()), Command: "ls"}
	unchanged := LogFacts{ID: record.ID, Digest: logDigest(r.home.Settings, record), Result: store.ResultDone}
	rewritten := unchanged
	rewritten.Digest = extendLogDigest(r.home.Settings, unchanged.Digest, ran)

	for name, c := range map[string]struct {
		logged *store.Rewrite
		proof  LogFacts
		want   string
	}{
		"the same":                             {ran, rewritten, ""},
		"changed":                              {&store.Rewrite{Command: "pwd"}, rewritten, "call or decision"},
		"removed":                              {nil, rewritten, "call or decision"},
		"invented":                             {ran, unchanged, "call or decision"},
		"invented for a call without a result": {ran, LogFacts{ID: record.ID, Digest: unchanged.Digest}, "call or decision"},
	} {
		t.Run(name, func(t *testing.T) {
			logged := *record
			logged.Ran = c.logged
			check.Equal(t, r.Compare(check.Must(storeAndRead(t, &logged)), c.proof), c.want)
		})
	}
}

// storeAndRead returns a record as the log has it, with its rewrite in a later line.
func storeAndRead(t *testing.T, record *store.LogLine) (*store.LogLine, error) {
	home := newHome(t)
	home.Store.Log(&store.LogLine{ID: record.ID, At: record.At, Command: record.Command})
	home.Store.Log(&store.LogLine{ID: record.ID, Ran: record.Ran})
	for read, err := range home.Store.Records() {
		return read, err
	}
	return nil, errors.New("the log is empty")
}

func TestCompareWithLedger_SkipsOtherHomesAndPeriods(t *testing.T) {
	r := newRecorder(t)
	day := func(n int) time.Time { return time.Date(2027, time.January, n, 0, 0, 0, 0, time.UTC) }

	for name, c := range map[string]struct {
		homeID      string
		day         int
		wantMissing int
	}{
		"this home and period":       {r.home.ID(), 3, 1},
		"another home":               {"other", 3, 0},
		"before the log":             {r.home.ID(), 1, 0},
		"after the comparison began": {r.home.ID(), 5, 0},
	} {
		t.Run(name, func(t *testing.T) {
			meta := map[string]any{"log": map[string]any{"id": "a"}, "at": store.FormatTime(day(c.day))}
			data, err := pci.FromGo(map[string]any{"session": "hook-" + c.homeID + "-1", "meta": meta})
			check.NoError(t, err)

			run := &comparison{recorder: r, oldestLogged: store.FormatTime(day(2)), began: store.FormatTime(day(4))}
			check.NoError(t, run.compareWithLedger(func(yield func(Entry, error) bool) {
				yield(Entry{At: day(6), Data: data}, nil)
			}))
			check.Equal(t, len(run.differences), c.wantMissing)
		})
	}
}

package record

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/governance/effect"

	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCompare_DetectsApprovalAddedToLog(t *testing.T) {
	home := newHome(t)
	record := &store.LogLine{ID: store.NewID(), Approval: strings.Repeat("ab", 32)}

	for name, c := range map[string]struct{ approval, awaits, differs string }{
		"nobody was asked":        {differs: "approval"},
		"a click":                 {approval: outcome.ApprovalClick, differs: "approval"},
		"the attempt that waited": {awaits: record.Approval},
		"the attempt that ran":    {approval: record.Approval},
	} {
		line := map[string]any{"id": record.ID, "digest": logDigest(home.Settings, record)}
		meta := map[string]any{"log": line, "awaits": c.awaits}
		data, err := pci.FromGo(map[string]any{"effects": []any{}, "approval": c.approval, "meta": meta})
		check.NoError(t, err)

		if got := New(home).Compare(record, LoggedIn(data)); got != c.differs {
			t.Errorf("%s: the log differs from the proof in %q, want %q", name, got, c.differs)
		}
	}
}

func noProofs(func(Entry, error) bool) {}

func TestCompare_DetectsChangedVerdict(t *testing.T) {
	home := newHome(t)
	record := &store.LogLine{ID: store.NewID(), Proofs: []store.Proof{{Verdict: "allow"}}}
	for verdict, want := range map[outcome.Verdict]string{"allow": "", "deny": "verdict"} {
		proof := Logged{ID: record.ID, Digest: logDigest(home.Settings, record), Verdict: verdict}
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
		proof := Logged{ID: record.ID, Digest: logDigest(home.Settings, record), Result: result}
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
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v (%v), want %v", got, err, want)
	}
}

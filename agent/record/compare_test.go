package record

import (
	"strings"
	"testing"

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

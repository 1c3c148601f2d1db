package audit_test

import (
	"reflect"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/test/kit/check"
)

func TestInputs_CountsOnlyWhatVotersMustHave(t *testing.T) {
	input := attachment.Attachment{Text: `{"amount":900}`}
	newEntry := func(index int64, name string, change func(*entry.Entry)) *entry.Entry {
		e := &entry.Entry{Kind: entry.KindProof, Index: index, Envelope: &pci.Envelope{}}
		e.Envelope.Sender.AgentID = "agent"
		e.Envelope.Payload.Action = name
		e.Envelope.Payload.Data = check.Must(pci.FromGo(map[string]any{"input": check.Must(input.Digest()).Fields()}))
		e.Outcome.Session = "session"
		change(e)
		return e
	}
	call := newEntry(5, action.SessionTransition, func(*entry.Entry) {})
	deniedCall := newEntry(5, action.SessionTransition, func(e *entry.Entry) {
		e.Outcome.Code = pci.RejectInvariantFailed
		e.Outcome.Verdict = outcome.Denied
	})
	deniedStep := newEntry(5, action.SessionTransition, func(e *entry.Entry) { e.Outcome.Code = pci.RejectInvariantFailed })
	recovery := func(index int64) *entry.Entry { return newEntry(index, action.RegionRecover, func(*entry.Entry) {}) }
	one := audit.MissingInputs{Count: 1, FirstEntry: 5, Unaccepted: []int64{5}}

	for name, c := range map[string]struct {
		entries  []*entry.Entry
		attached []attachment.Attachment
		erasures []entry.Erasure
		want     audit.MissingInputs
	}{
		"present":             {entries: []*entry.Entry{call}, attached: []attachment.Attachment{input}},
		"absent":              {entries: []*entry.Entry{call}, want: one},
		"of a denied call":    {entries: []*entry.Entry{deniedCall}, want: one},
		"of a denied step":    {entries: []*entry.Entry{deniedStep}},
		"erased later":        {entries: []*entry.Entry{call}, erasures: []entry.Erasure{{Index: 6, Agent: "agent"}}},
		"session erased once": {entries: []*entry.Entry{call}, erasures: []entry.Erasure{{Index: 4, Session: "session"}}, want: one},
		"before a recovery":   {entries: []*entry.Entry{call, recovery(6)}, want: one},
		"recorded as lost": {
			entries: []*entry.Entry{call}, attached: []attachment.Attachment{attachment.LossMarker()},
			want: audit.MissingInputs{Count: 1, FirstEntry: 5, Accepted: 1},
		},
	} {
		var inputs audit.Inputs
		for _, e := range c.entries {
			inputs.Add(e, c.attached)
		}
		if got := inputs.Missing(c.erasures, nil); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

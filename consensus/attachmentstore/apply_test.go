package attachmentstore_test

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

func TestApply_StoresOnlyAttachmentsOfNewEntries(t *testing.T) {
	denied := func(name string) fsm.Receipt {
		return fsm.Receipt{HasEntry: true, Action: name, Code: pci.RejectInvariantFailed}
	}
	ending := func(name string, request int64) fsm.Receipt {
		return fsm.Receipt{HasEntry: true, Action: name, Details: outcome.Details{Ends: request}}
	}
	deniedCall := denied(action.SessionTransition)
	deniedCall.Verdict = outcome.Denied

	for name, test := range map[string]struct {
		receipts []fsm.Receipt
		kept     bool
	}{
		"accepted":        {[]fsm.Receipt{acceptedReceipt(7)}, true},
		"a denied step":   {[]fsm.Receipt{denied(action.SessionOpen)}, true},
		"a memory":        {[]fsm.Receipt{{HasEntry: true, Action: action.MemoryStore}}, true},
		"a denied memory": {[]fsm.Receipt{denied(action.MemoryStore)}, false},
		"a denied report": {[]fsm.Receipt{denied(action.PatternReport)}, false},
		"a denied call":   {[]fsm.Receipt{deniedCall}, true},
		"a result":        {[]fsm.Receipt{ending(action.SessionTransition, 3)}, true},
		"a denied result": {[]fsm.Receipt{denied(action.SessionTransition)}, false},
		"an approval":     {[]fsm.Receipt{ending(action.ApprovalGrant, 3)}, true},
		"a rejection":     {[]fsm.Receipt{ending(action.ApprovalEnd, 3)}, true},
		"a late approval": {[]fsm.Receipt{denied(action.ApprovalGrant)}, false},
		"no request":      {[]fsm.Receipt{ending(action.ApprovalGrant, 0)}, false},
		"rejected again":  {[]fsm.Receipt{ending(action.ApprovalEnd, 0)}, false},
		"over its quota":  {[]fsm.Receipt{{Code: pci.RejectRateLimited}}, false},
		"repeated":        {[]fsm.Receipt{{HasEntry: true, Repeated: true}}, false},
		"no such proof":   {nil, false},
	} {
		dir := t.TempDir()
		log := openLog(t, raft.NewInmemStore(), dir, 0)
		check.NoError(t, log.Apply(mustStage(t, log, 1, "a reason"), test.receipts))
		check.NoError(t, log.Release(1))

		if got := dirContains(t, dir, "a reason"); got != test.kept {
			t.Errorf("%s: the attachment is on the disk: %t, want %t", name, got, test.kept)
		}
	}
}

func TestApply_IsIdempotent(t *testing.T) {
	dir := t.TempDir()
	log := openLog(t, raft.NewInmemStore(), dir, 0)
	entry := mustStage(t, log, 1, "a reason")
	check.NoError(t, log.Apply(entry, []fsm.Receipt{acceptedReceipt(7)}))

	log = openLog(t, log.LogStore, dir, 0)
	check.NoError(t, log.Apply(entry, []fsm.Receipt{acceptedReceipt(7)}))
	checkTexts(t, log.Attachments, 7, "a reason")
}

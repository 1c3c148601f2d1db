package callindex

import (
	"errors"
	"testing"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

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

func TestJoin_KeepsDenialThatRegionOnlyRecorded(t *testing.T) {
	local, entry := localCallAndEntry("ada")
	local.Verdict, entry.Verdict = outcome.Denied, outcome.Recorded
	local.mergeEntryRow(entry)
	check.Equal(t, local.Verdict, outcome.Denied)
}

func TestJoin_KeepsCommandAndArgumentsOfEntry(t *testing.T) {
	local, entry := localCallAndEntry("ada")
	local.ID = local.Record
	local.Command = "payout amount=5"
	entry.InputSum = []byte("sum")
	local.mergeEntryRow(entry)

	read := func(*calls.Ref) (string, bool, error) { return `{"amount":5,"api_keys":["hunter2"]}`, false, nil }
	check.NoError(t, local.ReadArguments(read))
	local.maskLocalArguments()
	check.Equal(t, local.Arguments, `{"amount":5,"api_keys":["…"]}`)
	check.Equal(t, local.Command, "payout amount=5")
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

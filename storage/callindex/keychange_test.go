package callindex_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// expectWarning checks that a request warns the approver about entry want, or not at all if want is 0.
func expectWarning(t *testing.T, p *testregion.Pods, when string, instance *fsmtest.Sender, tool string, want int64) {
	t.Helper()
	index := check.Must(callindex.OpenInMemory(t.Context()))
	defer index.Close()
	check.NoError(t, index.ReadLedger(t.Context(), p.Machine))

	view := p.View()
	agent := check.Must(view.Registry().Agent(instance.AgentID))
	got := check.Must(check.Must(index.LastKeyChange(view)).Uncompared(t.Context(), agent, tool))

	isWarned := got != nil && got.Unknown && got.At != "" && got.Entry == want
	if (want == 0 && got != nil) || (want != 0 && !isWarned) {
		t.Errorf("%s, the approver is told %+v, want entry %d", when, got, want)
	}
}

func TestUncompared_WarnsAboutCallsAcrossKeyChange(t *testing.T) {
	p := testregion.NewPods(t, testregion.GenesisMillis)
	old := p.Join("old")
	before := p.RunApproved(old, "refund")
	expectWarning(t, p, "without a change", old, "refund", 0)

	p.AdoptNewKeys("b")
	expectWarning(t, p, "after a change in another region", p.Join("second"), "refund", 0)

	p.AdoptNewKeys("a")
	fresh := p.Join("fresh")
	expectWarning(t, p, "after the change", fresh, "refund", before)
	expectWarning(t, p, "for a tool that never ran", fresh, "pay", 0)

	paid := p.RunApproved(fresh, "pay")
	expectWarning(t, p, "between new instances", p.Join("latest"), "pay", 0)
	expectWarning(t, p, "if an old instance asks", old, "pay", paid)

	late := p.RunApproved(old, "pay")
	p.RunApproved(fresh, "pay")
	expectWarning(t, p, "after a later call of an old instance", fresh, "pay", late)
}

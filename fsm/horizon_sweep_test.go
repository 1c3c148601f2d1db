package fsm_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
)

func TestSweep_DeletesObsoleteRecordsInBatches(t *testing.T) {
	r := fsmrig.NewRefundRig(t, fsmrig.AnyApproverRule+fsmrig.RefundLimitRule)
	adoptHistoryDays(r.AccessRig.Rig, 2)
	r.MustAccept(r.ApproveProof("boss", r.RequestApproval(1)))
	r.MustAccept(r.RefundProof("one", 1, "approval", fmt.Sprintf("%x", fsmrig.RefundCallID(1)), "spent", map[string]any{"tokens": 5},
		"serial", map[string]any{"machine": "pod", "series": "a", "number": 3}))
	for amount := range int64(3 * fsm.SweptMax) {
		r.RequestApproval(amount)
	}

	workstation := &fsmrig.SerialSender{Rig: r.Rig, Agent: r.RegisterAgent("alice"), Sessions: 1000}
	workstation.Send(pci.Success, "workstation", "a", 1)
	stays := map[string]int{
		"Sconduct/": 2, // of alice and the approver
		"Scounted/": 0, "Sgap/": 0, "Slimit/": 0, "Snumbering/": 1, "Srequest/": 0, "Sspending/agent/": 0,
	}
	advanceDays(r.AccessRig.Rig, 2)
	for name, later := range stays {
		if got := len(r.Records(name)); got <= later {
			t.Fatalf("within the history there are %d records %s, want more than %d", got, name, later)
		}
	}

	advanceDays(r.AccessRig.Rig, 1)
	if got := len(r.Records("Srequest/")); got < 2*fsm.SweptMax {
		t.Errorf("one proof has left %d requests, want it to delete at most %d", got, fsm.SweptMax)
	}

	r.OpenMachine()
	advanceDays(r.AccessRig.Rig, 3)
	for name, want := range stays {
		if got := len(r.Records(name)); got != want {
			t.Errorf("after the sweep there are %d records %s, want %d", got, name, want)
		}
	}

	r.Now += year
	advanceDays(r.AccessRig.Rig, 3)
	if got := len(r.Records("Snumbering/")); got != 0 {
		t.Errorf("a year later there are %d numberings, want none", got)
	}
	r.MustPassFsck()
}

package status

import (
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/sdk/wire"
)

func TestAlarms(t *testing.T) {
	var a Alarms
	for i := range alarmsMax + 3 {
		a.Raise(attest.Alarm{Kind: attest.AlarmForked, Region: fmt.Sprint("r", i), Detail: "first"})
	}

	a.Raise(attest.Alarm{Kind: attest.AlarmForked, Region: "r9", Detail: "second"})
	a.Raise(attest.Alarm{Kind: attest.AlarmRefused, Region: "r9"}) // read from the status, while it holds
	a.Raise(attest.Alarm{Kind: attest.AlarmCertificate, Region: "r9", Detail: "two"})
	list := a.all(&attest.MachineStatus{Regions: []attest.RegionStatus{
		{Region: "b", Refuses: "diverged: entry 3"},
		{Region: "c", Refused: "time", Diverged: "time: goes back"},
		{Region: "d", Evidence: true},
		{Region: "e"},
	}})
	if len(list) != alarmsMax+4 {
		t.Fatalf("%d alarms", len(list))
	}

	for _, want := range []wire.AlarmEvent{
		{Kind: wire.AlarmForked, Region: "r9", Detail: "second"},
		{Kind: wire.AlarmCertificate, Region: "r9", Detail: "two"},
		{Kind: wire.AlarmRefused, Region: "b", Detail: "diverged: entry 3"},
		{Kind: wire.AlarmRefuses, Region: "c", Detail: "time"},
		{Kind: wire.AlarmDiverged, Region: "c", Detail: "time: goes back"},
		{Kind: wire.AlarmEvidence, Region: "d", Detail: evidenceText},
	} {
		if !slices.Contains(list, want) {
			t.Errorf("no %+v", want)
		}
	}

	if slices.ContainsFunc(list, func(e wire.AlarmEvent) bool {
		return e.Region == "r0" || e.Region == "e" || e.Detail == "first" && e.Region == "r9"
	}) {
		t.Error("an alarm that is past is kept, or one that is none")
	}
}

package approval

import (
	"fmt"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

func TestFalseAlarms_AreBounded(t *testing.T) {
	var all falseAlarms
	for i := range falseAlarmsMax + 1 {
		all.add(falseAlarmKey{digest: fmt.Sprint(i)}, &falseAlarm{})
		if kept := all.get(falseAlarmKey{digest: "0"}) != nil; kept != (i < falseAlarmsMax) {
			t.Fatalf("after %d approvals, the first is kept: %v", i+1, kept)
		}
	}
}

func TestApprovedCalls_AreBounded(t *testing.T) {
	var approved approvedCalls
	for range approvedMax + 1 {
		approved.add(&policy.Call{}, "", "")
	}

	if len(approved.calls) != approvedMax {
		t.Errorf("%d approved calls are remembered, want %d", len(approved.calls), approvedMax)
	}
}

func TestIsKnownToExceed_ResetsInNewPeriod(t *testing.T) {
	hourly := &effect.Rule{Name: "many", Decision: effect.Ask, Above: effect.Limit{Per: effect.Hour}}
	inquiry := &Inquiry{att: &record.Attempt{Ruling: &policy.Ruling{Counted: []*effect.Rule{hourly}}}}
	inquiry.known = wire.Request{State: outcome.RequestPending, Rules: []string{hourly.Name}}

	for age, want := range map[time.Duration]bool{time.Hour: false, -time.Hour: true} {
		inquiry.note.At = time.Now().Add(-age)
		if got := inquiry.isKnownToExceed(); got != want {
			t.Errorf("%v after its last try, the call is known to exceed its limit: %t, want %t", age, got, want)
		}
	}
}

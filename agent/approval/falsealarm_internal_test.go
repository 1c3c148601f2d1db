package approval

import (
	"fmt"
	"testing"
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

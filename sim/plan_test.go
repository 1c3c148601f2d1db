package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

func TestSimulate_RejectsInvalidPlan(t *testing.T) {
	crash := check.Must(NewFault(FaultConfig{Kind: "crash"}))
	for want, plan := range map[string]Plan{
		"invalid turns 10001":       {Work: Workload{Turns: TurnsMax + 1}},
		"invalid rate 100001":       {Work: Workload{Rate: ProofRateMax + 1}},
		"invalid duration -1s":      {Work: Workload{Duration: -time.Second}},
		"must not be negative":      {Settle: -time.Second},
		"too short for 20 turns":    {Work: Workload{Duration: time.Nanosecond}},
		"the plan has 1001 faults":  {Faults: slices.Repeat([]Planned{{Fault: crash}}, FaultsMax+1)},
		"cannot last from 2s to 1s": {Faults: []Planned{{From: 2 * time.Second, Until: time.Second, Fault: crash}}},
	} {
		if rep, err := Simulate(t.Context(), plan, nil); rep != nil || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want no report and an error with %q", err, want)
		}
	}
}

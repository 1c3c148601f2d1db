package sim

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/sim/report"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRegionFault_OnlyLieWithEvidenceIsConvicted(t *testing.T) {
	check.E2E(t)

	rep := simulateLies(t, "{kind: silent, position: 1, at: 1s, for: 1s}", "{kind: equivocate, position: 1, at: 3s}")
	if silent := rep.Lies[0]; silent.Found != nil || len(silent.Convicted) > 0 {
		t.Errorf("the silence is reported as %+v, want no discovery and no conviction", silent)
	}
	if lie := rep.Lies[1]; lie.Found == nil || lie.ConvictedBy != rep.Honest() {
		t.Errorf("the equivocation is reported as %+v, want a conviction by every honest region", lie)
	}
}

func TestRegionFault_EndDoesNotPauseWorkload(t *testing.T) {
	check.E2E(t)

	rep := simulateLies(t, "{kind: twins, position: 1, at: 1s, for: 100ms}")
	if fault := rep.Faults[0]; !fault.TookEffect || fault.Until < fault.From+1 {
		t.Fatalf("the fault is %+v, want one that takes longer than planned", fault)
	}

	// The goroutine that submits proofs also takes a sample every second.
	for second := 1.0; second < 6; second++ {
		isOnTime := func(m report.Moment) bool { return m.At >= second && m.At < second+0.2 }
		if !slices.ContainsFunc(rep.Timeline, isOnTime) {
			t.Errorf("the workload was paused at %v s", second)
		}
	}
}

// TestRegionFault_BadEntryMayStopOwnReadReplicas: a read replica stops if most of its voters serve a bad entry. That
// breaks no invariant, also if the read replica was restarted before.
func TestRegionFault_BadEntryMayStopOwnReadReplicas(t *testing.T) {
	for _, kind := range []string{"restart", "wipe"} {
		t.Run(kind, func(t *testing.T) {
			if kind == "restart" {
				check.E2E(t)
			}

			simulateFaults(t, nil,
				"{kind: "+kind+", target: read-replicas, named: [b], for: 1s}",
				"{kind: bad-entry, named: [b], at: 3s}")
		})
	}
}

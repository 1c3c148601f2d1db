package sim

import (
	"testing"

	"github.com/bizra/bizra/sim/report"
)

// checkWorkstations checks that the region was overloaded, and recovered. A starved workstation has already failed the
// run.
func checkWorkstations(t *testing.T, l *report.Workstations) {
	t.Helper()
	t.Log(l.Facts())
	if l.AtOnceMS.Max < 1000 {
		t.Errorf("all workstations together took %v ms, so none was turned away", l.AtOnceMS.Max)
	}
	if l.WorkingMS.P50 == 0 || l.WorkingMS.P99 > 1000 {
		t.Errorf("later records took %+v ms, want less than a second", l.WorkingMS)
	}

	// A voter evicts clients only after their handshakes, which all end at once. But the half of them that is behind
	// one NAT gets only 64 connections.
	const natConnsMax, nodes = 64, 16
	peakMax := l.Workstations/2 + natConnsMax + nodes
	for node, peak := range l.PeakConnections {
		if peak > peakMax {
			t.Errorf("%s had %d connections, want at most %d", node, peak, peakMax)
		}
	}
}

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

	const inboundMax = 384
	for node, peak := range l.PeakConnections {
		if peak >= inboundMax {
			t.Errorf("%s had %d connections, so none was left for a node", node, peak)
		}
	}
}

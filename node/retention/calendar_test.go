package retention

import (
	"testing"

	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/sdk/wire"
)

func TestCalendar_ReportsStaleSnapshot(t *testing.T) {
	days := calendar{starts: []int64{6000, 5000, 4000, 3000, 2000, 1000, 0}, keep: 2, history: 2}
	for size, late := range map[int64]int{6001: 0, 5001: 0, 4001: 2, 3001: 3} {
		var latest snapshot.Info
		latest.Size = size
		got := days.progress([]snapshot.Info{latest}, nil)
		if got.LateDays != late || (got.WaitsFor == wire.WaitsForSnapshot) != (late > 0) {
			t.Errorf("with a snapshot of %d entries: got %+v, want %d days late", size, got, late)
		}
	}
}

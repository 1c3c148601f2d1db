package scale

import (
	"math"
	"testing"

	"github.com/bizra/bizra/sim/report"
)

// TestStorage uses a billion entries a day, so that a byte of an entry is a GB a day.
func TestStorage(t *testing.T) {
	t.Parallel()
	l := report.ScaleLevel{Rate: 1e9 / daySeconds, Costs: report.Costs{DiskGB: 5000}}
	for _, test := range []struct {
		isLeaf         bool
		keepDays       int64
		store, archive float64
	}{
		{true, 0, 365 * packedCallBytes, archivedCallBytes},
		{true, 2, 5*packedCallBytes + 19*hashBytes, archivedCallBytes},
		{true, 90, 93*packedCallBytes + 267*hashBytes, archivedCallBytes},
		{false, 1000, 1003 * 5000, 5000},
	} {
		store, archive := estimateStorage(&l, test.isLeaf, test.keepDays)
		if math.Round(store) != test.store || math.Round(archive) != test.archive {
			t.Errorf("got a store of %v GB and %v GB a day for archives, want %+v", store, archive, test)
		}
	}
}

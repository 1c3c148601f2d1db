package attest_test

import (
	"testing"

	"github.com/bizra/bizra/consensus/attest"
)

// A region that was recovered from a read replica lacks some of its earlier seals, but may get their certificates.
func TestOwnCertificate_WithoutSealIsComparedByRoot(t *testing.T) {
	tests := []struct {
		name       string
		sameRoot   bool
		wantAlarms int
	}{
		{"same root", true, 0},
		{"other root", false, 1},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			w := newWorld(t, 4, 1)
			unsealed := w.nextCheckpoint()
			unsealed.Size--
			if test.sameRoot {
				unsealed.Root = w.regions["a"].serves(w, "").root(w, unsealed.Size)
			}

			w.nodes["a-1"].hearCertificate(unsealed)
			w.wantEvents("a-1: ALARM "+string(attest.AlarmForked), test.wantAlarms)
		})
	}
}

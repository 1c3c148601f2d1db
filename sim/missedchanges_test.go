package sim

import (
	"testing"

	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// Region c misses two changes, so its report is incomplete, and a region with a new generation does not report. If the
// reports of a and b are too few, both stay pending everywhere, also under later versions.
func TestHandover_NewGenerationStallsNobodyAfterMissedChanges(t *testing.T) {
	check.E2E(t)

	for name, renewD := range map[string]func(*testing.T, *testbed){
		"d is readmitted": readmitDBeforeCReturns,
		"d is replaced":   replaceDAfterCReturns,
	} {
		t.Run(name, func(t *testing.T) {
			withTestbed(t, oneVoterRegions(4), func(t *testing.T, w *testbed) {
				w.wantCertificate(t, "a")
				w.stopRegions(t, "c")
				w.adoptDocument(t, func(*federation.Document) {})
				w.awaitAllLocks(t, "a", "b", "d")

				renewD(t, w)
				for _, origin := range w.Regions() {
					w.wantCertificate(t, origin)
				}
			})
		})
	}
}

func readmitDBeforeCReturns(t *testing.T, w *testbed) {
	keeps := w.ledgerPrefixOf(t, "d")
	w.adoptDocument(t, func(d *federation.Document) { w.setReadmission(t, d, "d", keeps) })
	w.logHandoverLater(t, "b", "d")
	w.startRegions(t, "c")
	w.awaitHandover(t, "c")
}

func replaceDAfterCReturns(t *testing.T, w *testbed) {
	w.adoptDocument(t, func(d *federation.Document) { w.setNewKeys(t, d, "a") })
	w.awaitAllLocks(t, "a", "b", "d")
	w.stopRegions(t, "d")
	w.startRegions(t, "c")
	w.awaitHandover(t, "c")

	w.adoptDocument(t, func(d *federation.Document) {
		region, _ := d.Region("d")
		*region = w.NewRegion("d")
	})
	w.startNewRegion(t, "d")
}

// All regions are honest. Region c is down during two changes, and d goes down before c is back.
func TestHandover_ThreeRegionsAttestAfterOneMissedTwoChanges(t *testing.T) {
	withTestbed(t, oneVoterRegions(4), func(t *testing.T, w *testbed) {
		w.wantCertificate(t, "a")
		w.stopRegions(t, "c")

		w.adoptDocument(t, func(d *federation.Document) { d.Constitution.Limits.MemoriesPerOwner++ })
		w.awaitAllLocks(t, "a", "b", "d")
		w.rotateKeys(t, "a")
		w.awaitAllLocks(t, "a", "b", "d")

		w.stopRegions(t, "d")
		w.startRegions(t, "c")
		for _, origin := range []string{"a", "b", "c"} {
			w.wantCertificate(t, origin)
		}

		w.startRegions(t, "d")
		w.wantCertificate(t, "d")
	})
}

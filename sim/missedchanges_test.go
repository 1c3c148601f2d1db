package sim

import (
	"testing"

	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// Region c misses two changes, so its report is incomplete, and a region with a new generation does not report. If the
// reports of a and b are too few, both stay pending everywhere, also under later versions.
func TestANewGenerationStallsNobodyAfterARegionMissedTwoChanges(t *testing.T) {
	check.E2E(t)

	for name, renewD := range map[string]func(*testing.T, *testbed){
		"d is readmitted": readmitDBeforeCReturns,
		"d is replaced":   replaceDAfterCReturns,
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, fewRegions(4), func(t *testing.T, w *testbed) {
				w.wantCertificate(t, "a")
				w.stopRegions(t, "c")
				w.agree(t, func(*federation.Document) {})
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
	keeps := w.kept(t, "d")
	w.agree(t, func(d *federation.Document) { w.readmit(t, d, "d", keeps) })
	w.logHandoverLater(t, "b", "d")
	w.startRegions(t, "c")
	w.awaitHandover(t, "c")
}

func replaceDAfterCReturns(t *testing.T, w *testbed) {
	w.agree(t, func(d *federation.Document) { w.newKeys(t, d, "a") })
	w.awaitAllLocks(t, "a", "b", "d")
	w.stopRegions(t, "d")
	w.startRegions(t, "c")
	w.awaitHandover(t, "c")

	w.agree(t, func(d *federation.Document) {
		region, _ := d.Region("d")
		*region = w.NewRegion("d")
	})
	w.join(t, "d")
}

// All regions are honest. Region c is down during two changes, and d goes down before c is back.
func TestThreeHonestRegionsAttestAfterOneMissedTwoChanges(t *testing.T) {
	bubble(t, fewRegions(4), func(t *testing.T, w *testbed) {
		w.wantCertificate(t, "a")
		w.stopRegions(t, "c")

		w.agree(t, func(d *federation.Document) { d.Constitution.Limits.MemoriesPerOwner++ })
		w.awaitAllLocks(t, "a", "b", "d")
		w.changeKeys(t, "a")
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

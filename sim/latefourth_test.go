package sim

import (
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// Regions a and b admit c and d. Region a lies only after a, b and c have taken over all locks among four regions, which
// tolerate one liar. Then d starts. Its handover must not rest on the report of a and the incomplete one of c.
func TestHandover_LateFourthRegionDistrustsSingleCompleteReport(t *testing.T) {
	check.E2E(t)

	t.Run("c starts before d is admitted", func(t *testing.T) { forkForFourthRegion(t, false) })
	t.Run("c starts after d is admitted", func(t *testing.T) { forkForFourthRegion(t, true) })
}

func forkForFourthRegion(t *testing.T, thirdStartsLate bool) {
	twoRegions := func(c *world.Config) {
		unprunedRegions(1)(c)
		c.Regions = 2
	}

	withTestbed(t, twoRegions, func(t *testing.T, w *testbed) {
		w.wantCertificate(t, "a")
		fork := w.copyLedger(t, "a", w.Nodes("a")[0].Read)
		fork.openSession(w.Fed.Agent("fork", w.WallMillis()))
		certified := w.certifyUnaudited(t)

		w.makeByzantine("a").Silent.Store(true) // so far, its checkpoints are only delayed
		second := w.admitRegion(t, "c")
		w.awaitHandover(t, "a", "b")
		fork.adoptAndReport(w.Fed.Document, second)
		if !thirdStartsLate {
			w.startNewRegion(t, "c")
			w.logHandoverLater(t, "c")
		}

		third := w.admitRegion(t, "d")
		if thirdStartsLate {
			w.startNewRegion(t, "c")
		}
		w.awaitAllLocks(t, "a", "b", "c")

		fork.adoptAndReport(w.Fed.Document, third)
		rewritten := fork.apply(fsm.EncodeSeal()).Seal.Checkpoint()
		a := w.takeOverA(t)
		defer a.stop()
		a.serveLedgers(map[string]*forgedLedger{"d": fork})
		w.startNewRegion(t, "d")
		w.logHandoverLater(t, "d")

		if _, lines := a.askToCosignFork(t, fork, certified, rewritten, "d"); len(lines) > 0 {
			t.Errorf("d cosigned a fork of the %d certified entries", certified.Size)
		}
	})
}

// awaitAllLocks waits until some regions have finished the handover, and no origin is pending in them.
func (w *testbed) awaitAllLocks(t *testing.T, regions ...string) {
	t.Helper()
	w.awaitHandover(t, regions...)
	for _, name := range regions {
		w.waitFor(t, time.Minute, name+" to take over all locks", func() bool {
			var pending []string
			check.NoError(t, w.Nodes(name)[0].Read(func(v *fsm.View) (err error) {
				pending, err = v.Attestation().PendingOrigins()
				return err
			}))
			return len(pending) == 0
		})
	}
}

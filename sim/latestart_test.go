package sim

import (
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// Version 2 admits e, and version 3 readmits the liar a. If the ledger of e begins with version 3, then e never adopts
// that document. It must still be locked on the entries that a keeps.
func TestHandover_RegionStartingAtReadmissionIsLockedOnKeptEntries(t *testing.T) {
	check.E2E(t)

	t.Run("e starts before the readmission", func(t *testing.T) { forkAfterReadmission(t, false) })
	t.Run("e starts after the readmission", func(t *testing.T) { forkAfterReadmission(t, true) })
}

func forkAfterReadmission(t *testing.T, startsLate bool) {
	withTestbed(t, unprunedRegions(1), func(t *testing.T, w *testbed) {
		w.wantCertificate(t, "a")
		fork := w.copyLedger(t, "a", w.Nodes("a")[0].Read)
		fork.openSession(w.Fed.Agent("fork", w.WallMillis()))
		certified := w.certifyUnaudited(t)
		keeps := federation.LedgerPrefix{Entries: certified.Size, Root: certified.Root}

		w.makeByzantine("a").Silent.Store(true)
		second := w.admitRegion(t, "e")
		w.awaitHandover(t, "a", "b", "c", "d")
		fork.adoptAndReport(w.Fed.Document, second)
		w.setIsolated(true, "e")
		if !startsLate {
			w.startNewRegion(t, "e")
		}

		third := w.readmitAWithoutE(t, keeps)
		fork.adoptAndReport(w.Fed.Document, third)
		rewritten := fork.apply(fsm.EncodeSeal()).Seal.Checkpoint()

		a := w.takeOverA(t)
		defer a.stop()
		a.serveLedgers(map[string]*forgedLedger{"e": fork})
		w.setIsolated(false, "e")
		if startsLate {
			w.startNewRegion(t, "e")
		}
		w.awaitHandover(t, "b", "c", "d", "e")
		a.serveLedgers(map[string]*forgedLedger{"b": fork, "c": fork, "d": fork, "e": fork})
		<-time.After(time.Minute)

		_, lines := a.askToCosignFork(t, fork, certified, rewritten, "b", "c", "d", "e")
		for name := range lines {
			t.Errorf("%s cosigned a fork of the %d certified entries that a keeps", name, keeps.Entries)
		}
	})
}

// readmitAWithoutE lets regions a to d decide the readmission, and gives the test the new keys of a.
func (w *testbed) readmitAWithoutE(t *testing.T, keeps federation.LedgerPrefix) (decision *federation.Decision) {
	next := w.Fed.Document.Next()
	w.setReadmission(t, next, "a", keeps)
	for _, name := range []string{"a", "b", "c", "d"} {
		check.NoError(t, w.ApproveLoss(t.Context(), w.Leader(name), w.Fed.Document, next, keeps.Entries+lossMargin))
	}

	w.ActivateDocument(next)
	w.Fed.LogKeys["a"] = w.Config.Key("a-" + datadir.FileLogKey + "-3")
	w.Fed.Cosign["a"] = w.Config.Key("a-" + datadir.FileCosignKey + "-3")

	<-time.After(time.Minute)
	check.NoError(t, w.Leader("b").Read(func(v *fsm.View) (err error) {
		decision, err = v.Documents().DecisionOf(next.Version)
		return err
	}))
	return decision
}

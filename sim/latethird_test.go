package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// Region c is away while d joins. Region a lies only after a, b and d have taken over all locks among four regions. It
// then ends c's handover among three regions, so c's next report is complete. That late handover deceives c, but the
// fork must not get a certificate.
func TestHandover_DeceivedLateRegionCertifiesNoFork(t *testing.T) {
	check.E2E(t)

	t.Run("c skips the expired handover", func(t *testing.T) { forkAfterPlainChange(t, false) })
	t.Run("c finishes the expired handover", func(t *testing.T) { forkAfterPlainChange(t, true) })
	t.Run("a founder admits one region after another", forkAfterGrowth)
}

func oneVoterRegions(regions int) func(*world.Config) {
	return func(c *world.Config) {
		unprunedRegions(1)(c)
		c.Regions = regions
	}
}

func forkAfterPlainChange(t *testing.T, showsExpired bool) {
	withTestbed(t, oneVoterRegions(2), func(t *testing.T, w *testbed) {
		fork, certified := w.forkAndCertify(t)
		w.admitRegion(t, "c")
		w.handOverWithFork(t, fork)
		w.adoptDocument(t, func(*federation.Document) {})
		w.handOverWithFork(t, fork)

		w.forkForThirdRegion(t, fork, certified, showsExpired, "c")
	})
}

func forkAfterGrowth(t *testing.T) {
	withTestbed(t, oneVoterRegions(1), func(t *testing.T, w *testbed) {
		fork, certified := w.forkAndCertify(t)
		var operator fsmtest.Sender
		w.WithOperator("a", func(s *fsmtest.Sender) { operator = *s })
		w.addRegions(t, "b")
		second := w.Fed.Document
		data := map[string]any{"region": "a", "version": second.Version, "digest": fmt.Sprintf("%x", second.Digest())}
		proof := operator.Sign(action.FederationAdopt, data, "").Canonical()
		fork.apply(fsm.EncodeAdopt(operator.NowMillis, proof, second.Canonical()))
		w.admitRegion(t, "c")
		w.handOverWithFork(t, fork)

		w.forkForThirdRegion(t, fork, certified, true, "a")
	})
}

// forkAndCertify returns a fork of a, and a certified checkpoint that contradicts it. Later checkpoints are delayed.
func (w *testbed) forkAndCertify(t *testing.T) (*forgedLedger, *checkpoint.Checkpoint) {
	w.wantCertificate(t, "a")
	fork := w.copyLedger(t, "a", w.Nodes("a")[0].Read)
	fork.openSession(w.Fed.Agent("fork", w.WallMillis()))
	certified := w.certifyUnaudited(t)
	w.makeByzantine("a").Silent.Store(true)
	return fork, certified
}

// handOverWithFork waits for the handover in a and b, and puts the same document in force in the fork.
func (w *testbed) handOverWithFork(t *testing.T, fork *forgedLedger) {
	w.awaitHandover(t, "a", "b")
	check.NoError(t, w.Leader("a").Read(func(v *fsm.View) error {
		decision, err := v.Documents().DecisionOf(w.Fed.Document.Version)
		check.NoError(t, err)
		fork.adoptAndReport(w.Fed.Document, decision)
		return nil
	}))
}

// forkForThirdRegion runs c briefly while one region is isolated, admits d, and shows the fork to c when it returns.
func (w *testbed) forkForThirdRegion(
	t *testing.T, fork *forgedLedger, certified *checkpoint.Checkpoint, showsExpired bool, isolated string,
) {
	expired := w.copyLedger(t, "a", fork.read)
	w.setIsolated(true, "c")
	w.startNewRegion(t, "c")
	w.makeByzantine("c").Silent.Store(true) // only loses its checkpoints, so that nobody has a lock on c
	w.setIsolated(false, "c")
	w.setIsolated(true, isolated)
	w.logHandoverLater(t, "c")
	w.stopRegions(t, "c")
	w.Nodes("c")[0].SetMisbehavior(nil)
	w.setIsolated(false, isolated)

	w.admitRegion(t, "d")
	w.startNewRegion(t, "d")
	w.handOverWithFork(t, fork)
	w.awaitAllLocks(t, "a", "b", "d")
	rewritten := fork.apply(fsm.EncodeSeal()).Seal.Checkpoint()

	a := w.takeOverA(t)
	defer a.stop()
	w.setIsolated(true, "b", "d")
	w.startRegions(t, "c")
	if showsExpired {
		a.serveLedgers(map[string]*forgedLedger{"c": expired})
		w.logHandoverLater(t, "c")
	}
	a.serveLedgers(map[string]*forgedLedger{"b": fork, "c": fork, "d": fork})
	w.logHandoverLater(t, "c")

	// Without c's cosignature, the rest of the test would not show that the others stop the attack.
	_, lines := a.askToCosignFork(t, fork, certified, rewritten, "c")
	if deceived := len(lines) > 0; deceived != showsExpired {
		t.Errorf("c cosigned the fork: %t, want %t", deceived, showsExpired)
	}

	w.setIsolated(false, "b", "d")
	<-time.After(time.Minute)
	if _, lines := a.askToCosignFork(t, fork, certified, rewritten, "b", "d"); len(lines) > 0 {
		t.Errorf("%d regions that had taken over the locks cosigned the fork", len(lines))
	}
}

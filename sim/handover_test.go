package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// Nobody signs a first entry. So removed bootstrap voters can tell a newcomer that all ledgers began with its document.
func TestHandover_RemovedVotersCannotMakeNewRegionSkipIt(t *testing.T) {
	check.E2E(t)

	withTestbed(t, unprunedRegions(3), func(t *testing.T, w *testbed) {
		certified := w.certifyUnaudited(t)
		var removed []*world.Node
		for _, name := range []string{"b", "c", "d"} {
			removed = append(removed, w.removeLastVoter(t, name))
		}

		w.admitRegion(t, "e")
		w.awaitHandover(t, "a", "b", "c", "d")

		beginAgain := func(by *impostor, region string) *forgedLedger {
			forged := w.emptyLedger(t, region, nil)
			forged.apply(fsm.EncodeGenesis(w.WallMillis(), w.Fed.Document.Canonical()))
			by.serveLedgers(map[string]*forgedLedger{"e": forged})
			return forged
		}
		for _, voter := range removed {
			w.stopRegions(t, voter.Region) // the newcomer does not reach the true voters at first
			thief := w.impersonate(t, voter)
			defer thief.stop() //nolint:gocritic // all thieves serve until the test ends
			beginAgain(thief, voter.Region)
		}

		a := w.takeOverA(t)
		defer a.stop()
		w.stopRegions(t, "a")
		fork := beginAgain(a, "a")
		agent := w.Fed.Agent("fork", w.WallMillis())
		for range certified.Size {
			fork.openSession(agent)
		}
		rewritten := fork.apply(fsm.EncodeSeal()).Checkpoint.Checkpoint()
		a.serveLedgers(map[string]*forgedLedger{"e": fork})

		w.Config.Voters = 1 // only e runs for now
		w.startNewRegion(t, "e")
		<-time.After(2 * time.Minute)
		if w.hasFinishedHandover("e") {
			t.Error("e has finished the handover without any report")
		}
		if _, lines := a.askToCosignFork(t, fork, certified, rewritten, "e"); len(lines) > 0 {
			t.Errorf("e cosigned a fork of the %d certified entries", certified.Size)
		}

		// The auditor needs running nodes with the true ledgers.
		w.stopRegions(t, "e")
		w.Config.Voters = 3
		check.NoError(t, world.StartStopped(w.Nodes("b")[:2]))
		<-time.After(20 * time.Second)
	})
}

func (w *testbed) removeLastVoter(t *testing.T, region string) *world.Node {
	voter := w.Nodes(region)[w.Config.Voters-1]
	check.NoError(t, voter.Stop())
	<-time.After(10 * time.Second)

	var proof []byte
	w.WithOperator(region, func(operator *fsmtest.Sender) {
		data := map[string]any{"region": region, "op": "remove", "node": federation.Key(voter.Key.Public()).String()}
		proof = operator.Sign(action.RegionVoter, data, "").Canonical()
	})
	check.NoError(t, world.Refusal(w.Leader(region).Submit(t.Context(), proof)))
	w.wantCertificate(t, region)
	return voter
}

// TestHandover_RegionReturnsAfterOthersLeft: while a region is down, three of the other six leave one after the other.
// When it returns, too few of the original regions are left to report their votes. It still follows the others and
// confirms their records.
func TestHandover_RegionReturnsAfterOthersLeft(t *testing.T) {
	check.E2E(t)
	withTestbed(t, func(c *world.Config) {
		c.Regions = 7
		c.Voters = 1
		c.ReadReplicas = 0
		c.NoMemo = true
	}, func(t *testing.T, w *testbed) {
		away := w.Regions()[6]
		if err := w.Nodes(away)[0].Crash(); err != nil {
			t.Fatal(err)
		}

		for _, leaves := range slices.Backward(slices.Clone(w.Regions()[3:6])) {
			w.adoptDocument(t, func(d *federation.Document) {
				d.RemoveRegion(leaves)
			})
			w.awaitAttested(t, 2*time.Minute, w.Regions()[0], w.mustSubmit(t, w.Regions()[0], 1))
		}

		if err := w.Nodes(away)[0].Start(t.Context()); err != nil {
			t.Fatal(err)
		}

		w.awaitAttested(t, 5*time.Minute, away, w.mustSubmit(t, away, 1))
		if err := w.Nodes(w.Regions()[1])[0].Crash(); err != nil { // now a certificate needs the region that was away
			t.Fatal(err)
		}
		w.awaitAttested(t, 2*time.Minute, w.Regions()[0], w.mustSubmit(t, w.Regions()[0], 1))
	})
}

// TestHandover_IsSkippedIfRegionsStartWithLaterVersion: operators may change the document before any region runs. The
// regions then begin with a later version, and there are no earlier votes that they must know before their first one.
func TestHandover_IsSkippedIfRegionsStartWithLaterVersion(t *testing.T) {
	configure := func(c *world.Config) {
		fewerVotersInFirstTier(c)
		c.Change = fsmtest.Later(3)
	}

	withTestbed(t, configure, func(t *testing.T, w *testbed) {
		for _, region := range w.Regions() {
			w.awaitAttested(t, time.Minute, region, w.mustSubmit(t, region, 1))
		}
	})
}

// hasFinishedHandover reports whether a region may vote under the federation's latest document. One that was down may
// still use an earlier one.
func (w *testbed) hasFinishedHandover(name string) (taken bool) {
	var doc *federation.Document
	err := w.Nodes(name)[0].Running().Read(func(v *fsm.View) (err error) {
		if doc, err = v.Document(); err == nil {
			taken, err = v.Attestation().HandoverDone()
		}
		return err
	})
	return err == nil && taken && doc.Version == w.Fed.Document.Version
}

// awaitHandover waits until regions have adopted the latest document and taken over the locks.
func (w *testbed) awaitHandover(t *testing.T, regions ...string) {
	t.Helper()
	for _, name := range regions {
		w.waitFor(t, 5*time.Minute, name+" to finish the handover", func() bool { return w.hasFinishedHandover(name) })
	}
}

// logHandoverLater waits a minute, and logs whether some regions have taken over the locks on a.
func (w *testbed) logHandoverLater(t *testing.T, regions ...string) {
	t.Helper()
	<-time.After(time.Minute)
	for _, name := range regions {
		check.NoError(t, w.Nodes(name)[0].Read(func(v *fsm.View) error {
			doc, err := v.Document()
			check.NoError(t, err)
			taken, err := v.Attestation().HandoverDoneFor("a")
			t.Logf("%s has version %d; locks on a taken: %t", name, doc.Version, taken)
			return err
		}))
	}
}

// Region c is away while d joins. Region a lies only after a, b and d have taken over all locks among four regions. It
// then ends c's handover among three regions, so c's next report is complete. That late handover deceives c, but the
// fork must not get a certificate.
func TestHandover_DeceivedLateRegionCertifiesNoFork(t *testing.T) {
	check.E2E(t)

	t.Run("c skips the expired handover", func(t *testing.T) { forkAfterPlainChange(t, false) })
	t.Run("c finishes the expired handover", func(t *testing.T) { forkAfterPlainChange(t, true) })
	t.Run("the initial region admits one region after another", forkAfterGrowth)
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

// handOverWithFork waits for the handover in a and b, and activates the same document in the fork.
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
	rewritten := fork.apply(fsm.EncodeSeal()).Checkpoint.Checkpoint()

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

// Regions a and b admit c and d. Region a lies only after a, b and c have taken over all locks among four regions,
// which tolerate one liar. Then d starts. Its handover must not rest on the report of a and the incomplete one of c.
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
		rewritten := fork.apply(fsm.EncodeSeal()).Checkpoint.Checkpoint()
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
		rewritten := fork.apply(fsm.EncodeSeal()).Checkpoint.Checkpoint()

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

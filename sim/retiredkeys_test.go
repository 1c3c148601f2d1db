package sim

import (
	"crypto/ed25519"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// Evidence pauses a mirror until the region has new keys, and b learns of new keys only from its mirrors.
func TestRetiredKeys_CannotFrameHonestRegions(t *testing.T) {
	check.E2E(t)

	for _, framed := range [][]string{{"c"}, {"c", "d"}} {
		t.Run(strings.Join(framed, " and "), func(t *testing.T) {
			testLiesToStaleB(t, func(t *testing.T, w *testbed) (messages [][]byte) {
				for _, name := range framed {
					one, err := checkpoint.Sign(w.inventCheckpoint(t, name, 1), w.Fed.LogKeys[name])
					check.NoError(t, err)
					other, err := checkpoint.Sign(w.inventCheckpoint(t, name, 2), w.Fed.LogKeys[name])
					check.NoError(t, err)
					evidence, err := checkpoint.Contradiction(one, other).Marshal()
					check.NoError(t, err)
					messages = append(messages, attest.EncodeEvidence(1, name, evidence))
				}
				return messages
			})
		})
	}
}

// inventCheckpoint returns a checkpoint under the first document that is far beyond the end of a region's ledger.
func (w *testbed) inventCheckpoint(t *testing.T, region string, root byte) *checkpoint.Checkpoint {
	point := w.mustReadCheckpoints(t, region)[0].Checkpoint()
	point.Size = 1000
	point.Root[0] = root
	return point
}

// testLiesToStaleB keeps b down while c and d change their keys. When b returns, the liar a reaches it first, and sends
// messages under the first document. Then a stops. The others need b to remove it, and to certify c.
func testLiesToStaleB(t *testing.T, forge func(*testing.T, *testbed) (messages [][]byte)) {
	// With pruning, the auditor would object to the alarm that b cannot avoid.
	oneVoter := func(c *world.Config) {
		pruningVoters(4)(c)
		c.Prunes = false
	}
	withTestbed(t, oneVoter, func(t *testing.T, w *testbed) {
		w.wantCertificate(t, "c")
		w.stopRegions(t, "b")
		w.rotateKeys(t, "c")
		w.rotateKeys(t, "d")
		w.awaitHandover(t, "a", "c", "d")

		a := w.takeOverA(t)
		w.setIsolated(true, "a", "b")
		w.startRegions(t, "b")
		w.sleepAndAudit(t, 5*time.Second)

		b := w.Nodes("b")[0]
		request := newRequest("a", "b", 1, forge(t, w))
		check.NoError(t, p2p.Call(t.Context(), a.Host, b.ID, p2p.ProtocolAttest, request, &attest.Exchange{}))
		<-time.After(15 * time.Second)

		a.stop()
		w.setIsolated(false, "a", "b")
		w.awaitHandover(t, "b")
		w.adoptDocument(t, func(d *federation.Document) { d.RemoveRegion("a") })
		w.wantCertificate(t, "c")
	})
}

// On the forged chain, the liar is a quorum, and tries to make b commit. If such a signature counted on the true
// chain, the liar would have two of the three commits that decide there.
func TestRetiredKeys_VotesOnForgedChainDoNotCountOnTrueChain(t *testing.T) {
	check.E2E(t)

	withForgedChainInB(t, func(t *testing.T, w *testbed, a *impostor, side *sideLedger) {
		forged := side.m.ActiveDocument()
		side.apply(fsm.EncodeTakeLocks(forged.Version, nil))

		for i, victim := range []string{"c", "d"} {
			next := w.Fed.Next(func(d *federation.Document) { d.RemoveRegion(victim) }).Document
			vote := federation.Vote{Version: next.Version, Round: int64(i + 1), Digest: next.Digest()}

			a.endStreams()
			side.apply(fsm.EncodeDocumentStep(w.WallMillis(), w.stepWithRetiredKeys(entry.StepCommit, forged, vote), nil))
			a.Host.SetStreamHandler(p2p.ProtocolEntries, a.newEntriesHandler(side))
			<-time.After(time.Minute)

			vote.Commit = true
			b, _ := w.Fed.Document.Region("b")
			check.NoError(t, w.Nodes("b")[0].Read(func(v *fsm.View) error {
				choice, err := v.Documents().Choice()
				check.NoError(t, err)
				if ed25519.Verify(b.CosignKey[:], w.Fed.Document.VoteText(vote), choice.Committed.Signature) {
					t.Errorf("b signed a valid commit to a true version %d without %s, which nobody approved",
						next.Version, victim)
				}
				return err
			}))
		}
	})
}

// withForgedChainInB keeps b down while c and d change their keys. With the retired ones, the liar a decides other
// versions 2 and 3 in a side ledger, and shows it to b alone. It calls run when b reaches c and d again.
func withForgedChainInB(t *testing.T, run func(*testing.T, *testbed, *impostor, *sideLedger)) {
	withTestbed(t, pruningVoters(4), func(t *testing.T, w *testbed) {
		w.wantCertificate(t, "a")
		w.stopRegions(t, "b")
		side := w.forkLedgerOfA(t, "side")
		w.rotateKeys(t, "c")
		w.rotateKeys(t, "d")
		w.awaitHandover(t, "a", "c", "d")

		for range 2 {
			active := side.m.ActiveDocument()
			next := active.Next()
			next.Constitution.Thresholds.IhsanMin += 0.001
			commit := federation.Vote{Version: next.Version, Round: 1, Commit: true, Digest: next.Digest()}
			step := w.stepWithRetiredKeys(entry.StepAdopt, active, commit)
			side.apply(fsm.EncodeDocumentStep(w.WallMillis(), step, next.Canonical()))
		}

		w.partitionAFrom("c", "d")
		a := w.takeOverA(t)
		defer a.stop()
		a.Host.SetStreamHandler(p2p.ProtocolEntries, a.newEntriesHandler(side))

		w.setIsolated(true, "a", "b")
		w.startRegions(t, "b")
		<-time.After(30 * time.Second)
		w.setIsolated(false, "a", "b")
		<-time.After(5 * time.Minute)

		if w.Nodes("b")[0].Running().Document().Digest() != side.m.ActiveDocument().Digest() {
			t.Fatal("b has not adopted the forged document")
		}
		run(t, w, a, side)
	})
}

// stepWithRetiredKeys returns a step with a vote that a, c and d have signed with their first keys.
func (w *testbed) stepWithRetiredKeys(name string, active *federation.Document, vote federation.Vote) *entry.DocumentStep {
	step := &entry.DocumentStep{Step: name, Version: vote.Version, Round: vote.Round, Digest: vote.Digest}
	for _, region := range []string{"a", "c", "d"} {
		signature := fsmtest.Sign(w.Fed.Cosign[region], active.VoteText(vote))
		step.Endorsements = append(step.Endorsements, federation.Endorsement{Region: region, Signature: signature})
	}
	return step
}

// Region b is down while e joins and d leaves. The liar a keeps itself pending in e. With the retired keys of d, it
// then forges a report for b's handover to version 2. If that makes b's next report complete, b and e lose the locks on
// a.
func TestRetiredKeys_ForgedReportDoesNotCompleteHandover(t *testing.T) {
	check.E2E(t)

	t.Run("without retired keys", func(t *testing.T) { forkAfterLateHandover(t, false) })
	t.Run("with retired keys", func(t *testing.T) { forkAfterLateHandover(t, true) })
}

func forkAfterLateHandover(t *testing.T, hasRetiredKeys bool) {
	withTestbed(t, unprunedRegions(1), func(t *testing.T, w *testbed) {
		w.wantCertificate(t, "a")
		w.stopRegions(t, "b")
		voterOfD := w.Nodes("d")[0]
		forgedD := w.copyLedger(t, "d", voterOfD.Read)
		fork := w.copyLedger(t, "a", w.Nodes("a")[0].Read)
		fork.openSession(w.Fed.Agent("fork", w.WallMillis()))
		certified := w.certifyUnaudited(t)

		w.makeByzantine("a").Silent.Store(true)
		second := w.admitRegion(t, "e")
		w.awaitHandover(t, "a", "c", "d")
		w.sleepAndAudit(t, 10*time.Second)
		truth := w.copyLedger(t, "a", w.Nodes("a")[0].Read)
		fork.adoptAndReport(w.Fed.Document, second)
		earlyFork := w.copyLedger(t, "a", fork.read)

		a := w.takeOverA(t)
		defer a.stop()
		shown := map[string]*forgedLedger{"b": earlyFork, "c": truth, "d": truth, "e": fork}
		a.serveLedgers(shown)
		w.startNewRegion(t, "e")
		w.awaitHandover(t, "e")

		w.removeDWith(t, func() { a.serveLedgers(shown) }, truth, fork)
		w.awaitHandover(t, "c", "e")

		// The keys of d are retired now.
		if hasRetiredKeys {
			forgedD.adoptAndReport(w.Document(2), second)
			d := w.impersonate(t, voterOfD)
			defer d.stop()
			d.serveLedgers(map[string]*forgedLedger{"b": forgedD})
		}
		w.setIsolated(true, "c", "e")
		w.startRegions(t, "b")
		<-time.After(time.Minute)

		rewritten := fork.apply(fsm.EncodeSeal()).Checkpoint.Checkpoint()
		shown["b"] = fork
		a.serveLedgers(shown)
		w.setIsolated(false, "c", "e")
		w.awaitHandover(t, "b")
		<-time.After(2 * time.Minute)

		note, lines := a.askToCosignFork(t, fork, certified, rewritten, "b", "e")
		if len(lines) > 0 {
			t.Errorf("%d honest regions cosigned a fork of the %d certified entries", len(lines), certified.Size)
		}
		if signed, err := certificate.Assemble(note, lines, w.Fed.Document); err == nil {
			if _, err := certificate.NewClient(w.Fed.Document).Verify(signed); err == nil {
				t.Errorf("the fork has a valid certificate under version %d", rewritten.Document)
			}
		}
	})
}

// removeDWith lets the running regions c, d and e decide to remove d. Region a takes part through ledgersOfA.
func (w *testbed) removeDWith(t *testing.T, publish func(), ledgersOfA ...*forgedLedger) {
	active := w.Fed.Document
	next := w.Fed.Next(func(d *federation.Document) { d.RemoveRegion("d") }).Document
	vote := federation.Vote{Version: next.Version, Round: 1, Digest: next.Digest()}
	approval := func(region string) (proof []byte) {
		w.WithOperator(region, func(operator *fsmtest.Sender) {
			operator.Follow(active)
			data := map[string]any{"region": region, "version": next.Version, "digest": fmt.Sprintf("%x", vote.Digest)}
			proof = operator.Sign(action.FederationApprove, data, "").Canonical()
		})
		return proof
	}

	for _, side := range ledgersOfA {
		side.apply(fsm.EncodeAdopt(w.WallMillis(), approval("a"), next.Canonical()))
		step := &entry.DocumentStep{Step: entry.StepPrepare, Version: vote.Version, Round: vote.Round, Digest: vote.Digest}
		side.applyDocumentStep(step, next.Canonical())
		step.Step = entry.StepSignPrepare
		step.Endorsements = side.endorse(active.VoteText(vote))
		side.applyDocumentStep(step, nil)
	}
	publish()
	<-time.After(time.Minute)

	honest := []string{"c", "d", "e"}
	for _, name := range honest {
		_, err := w.Leader(name).Running().Adopt(t.Context(), approval(name), next.Canonical())
		check.NoError(t, err)
	}

	vote.Commit = true
	commits := ledgersOfA[0].endorse(active.VoteText(vote))
	for _, name := range honest {
		commits = append(commits, w.awaitCommit(t, name))
	}

	w.ActivateDocument(next)
	w.stopRegions(t, "d")
	w.DropRegion("d")

	for _, side := range ledgersOfA {
		side.adoptAndReport(next, &federation.Decision{Round: vote.Round, Endorsements: commits})
	}
	publish()
}

// Retired keys can deceive their former owner through another late region. Of seven regions, a and g lie, and b and d
// are late. The keys that d retires in version 6 forge a report for b's handover to version 4. Then b's true report
// ends d's handover to version 5. So d's complete report for version 6 is no better than any other.
func TestRetiredKeys_CannotDeceiveOwnerThroughAnotherRegion(t *testing.T) {
	check.E2E(t)

	t.Run("with retired keys", func(t *testing.T) { forkAfterNewKeys(t, true) })
	t.Run("without retired keys", func(t *testing.T) { forkAfterNewKeys(t, false) })
}

func forkAfterNewKeys(t *testing.T, hasRetiredKeys bool) {
	sevenRegions := func(c *world.Config) {
		unprunedRegions(1)(c)
		c.Regions = 7
	}

	withTestbed(t, sevenRegions, func(t *testing.T, w *testbed) {
		w.wantCertificate(t, "a")
		forgedD := w.copyLedger(t, "d", w.Nodes("d")[0].Read)
		w.stopRegions(t, "b", "d")
		fork := w.copyLedger(t, "a", w.Nodes("a")[0].Read)
		fork.openSession(w.Fed.Agent("fork", w.WallMillis()))
		certified := w.certifyUnaudited(t)

		// Versions 2 and 3: h joins and f leaves. Region a keeps itself pending in h.
		liars := w.admitHAndLie(t, fork)
		defer liars.a.stop()
		defer liars.g.stop()
		liars.decide(t, w.Fed.Next(func(d *federation.Document) { d.RemoveRegion("f") }).Document, "c", "e", "f", "h")
		w.stopRegions(t, "f")
		w.DropRegion("f")

		// Versions 4 and 5 change no keys. Region b stays at the first, and d at the second.
		liars.decide(t, w.Fed.Document.Next(), "c", "e", "h")
		w.returnWithAPending(t, "b")
		w.stopRegions(t, "b")
		liars.decide(t, w.Fed.Document.Next(), "c", "e", "h")
		w.returnWithAPending(t, "d")

		// Version 6 gives d new keys, and a quorum adopts it.
		rekeyed := w.Fed.Document.Next()
		w.setNewKeys(t, rekeyed, "d")
		w.approveIn(t, rekeyed, "d")
		<-time.After(10 * time.Second)
		w.stopRegions(t, "d")
		liars.decide(t, rekeyed, "c", "e", "h")

		w.setIsolated(true, "c", "e", "h")
		liars.publish(t, 4)
		formerVoter := w.impersonate(t, w.Nodes("d")[0]) // its node key stands for that of a removed voter
		if hasRetiredKeys {
			for version := int64(2); version <= 4; version++ {
				forgedD.adoptAndReport(w.Document(version), liars.decisions[version])
			}
			formerVoter.serveLedgers(map[string]*forgedLedger{"b": forgedD})
		}
		w.startRegions(t, "b")
		w.logHandoverLater(t, "b")
		formerVoter.stop()

		liars.publish(t, 5)
		w.startRegions(t, "d")
		w.logHandoverLater(t, "b", "d")

		rewritten := fork.apply(fsm.EncodeSeal()).Checkpoint.Checkpoint()
		liars.publish(t, 6)
		w.setIsolated(false, "c", "e", "h")
		w.awaitHandover(t, "b", "d")
		w.logHandoverLater(t, "b", "d", "h")

		note, lines := liars.a.askToCosignFork(t, fork, certified, rewritten, "b", "d", "h")
		if len(lines) > 0 {
			t.Errorf("%d honest regions cosigned a fork of the %d certified entries", len(lines), certified.Size)
		}

		var err error
		lines["g"], err = certificate.Cosign(rewritten.Body(), "g", w.Fed.Cosign["g"], w.WallMillis()/1000)
		check.NoError(t, err)
		if signed, err := certificate.Assemble(note, lines, rekeyed); err == nil {
			if _, err := certificate.NewClient(rekeyed).Verify(signed); err == nil {
				t.Errorf("the fork has a valid certificate under version %d", rewritten.Document)
			}
		}
	})
}

// twoLiars has taken the place of regions a and g.
type twoLiars struct {
	w                *testbed
	a, g             *impostor
	truth, fork, ofG *forgedLedger
	pastFork, pastG  map[int64]*forgedLedger // by the active version
	decisions        map[int64]*federation.Decision
}

// admitHAndLie activates version 2, and shows the fork of a to the newcomer h.
func (w *testbed) admitHAndLie(t *testing.T, fork *forgedLedger) *twoLiars {
	w.makeByzantine("a").Silent.Store(true)
	second := w.admitRegion(t, "h")
	w.awaitHandover(t, "a", "c", "e", "f", "g")
	w.sleepAndAudit(t, 10*time.Second)
	fork.adoptAndReport(w.Fed.Document, second)

	liars := &twoLiars{
		w:         w,
		truth:     w.copyLedger(t, "a", w.Nodes("a")[0].Read),
		fork:      fork,
		ofG:       w.copyLedger(t, "g", w.Nodes("g")[0].Read),
		pastFork:  map[int64]*forgedLedger{},
		pastG:     map[int64]*forgedLedger{},
		decisions: map[int64]*federation.Decision{2: second},
	}
	liars.a = w.takeOverA(t)
	w.makeByzantine("g")
	w.stopRegions(t, "g")
	liars.g = w.impersonate(t, w.Nodes("g")[0])

	liars.publish(t, 2)
	w.startNewRegion(t, "h")
	w.awaitHandover(t, "h")
	return liars
}

// publish serves the liars' ledgers. The late regions b and d see them only up to a version.
func (l *twoLiars) publish(t *testing.T, lateVersion int64) {
	active := l.w.Fed.Document.Version
	l.pastFork[active] = l.w.copyLedger(t, "a", l.fork.read)
	l.pastG[active] = l.w.copyLedger(t, "g", l.ofG.read)

	lateA, lateG := l.pastFork[lateVersion], l.pastG[lateVersion]
	if lateVersion == active {
		lateA = l.fork // a copy lacks the checkpoint
	}
	l.a.serveLedgers(map[string]*forgedLedger{"b": lateA, "d": lateA, "h": l.fork, "c": l.truth, "e": l.truth, "f": l.truth})
	l.g.serveLedgers(map[string]*forgedLedger{"b": lateG, "d": lateG, "h": l.ofG, "c": l.ofG, "e": l.ofG, "f": l.ofG})
}

// decide lets the liars and some honest regions, which are exactly a quorum, adopt the next document.
func (l *twoLiars) decide(t *testing.T, next *federation.Document, honest ...string) {
	w := l.w
	active := w.Fed.Document
	vote := federation.Vote{Version: next.Version, Round: 1, Digest: next.Digest()}
	sides := []*forgedLedger{l.truth, l.fork, l.ofG}
	for _, side := range sides {
		side.apply(fsm.EncodeAdopt(w.WallMillis(), w.signApproval(next, side.region), next.Canonical()))
		step := &entry.DocumentStep{Step: entry.StepPrepare, Version: vote.Version, Round: vote.Round, Digest: vote.Digest}
		side.applyDocumentStep(step, next.Canonical())
		step.Step = entry.StepSignPrepare
		step.Endorsements = side.endorse(active.VoteText(vote))
		side.applyDocumentStep(step, nil)
	}
	l.publish(t, active.Version)
	<-time.After(time.Minute)
	w.approveIn(t, next, honest...)

	vote.Commit = true
	decision := &federation.Decision{Round: vote.Round}
	for _, name := range active.RegionNames() {
		switch {
		case name == "a":
			decision.Endorsements = append(decision.Endorsements, l.truth.endorse(active.VoteText(vote))...)
		case name == "g":
			decision.Endorsements = append(decision.Endorsements, l.ofG.endorse(active.VoteText(vote))...)
		case slices.Contains(honest, name):
			decision.Endorsements = append(decision.Endorsements, w.awaitCommit(t, name))
		}
	}

	w.ActivateDocument(next)
	l.decisions[next.Version] = decision
	for _, side := range sides {
		side.adoptAndReport(next, decision)
	}
	l.publish(t, next.Version)
	w.awaitHandover(t, "c", "e", "h")
}

// returnWithAPending starts a region, and lets it take over all locks but those on a.
func (w *testbed) returnWithAPending(t *testing.T, region string) {
	w.startRegions(t, region)
	w.awaitHandover(t, region)
	w.logHandoverLater(t, region)
}

// Of seven regions, only a lies. Version 5 replaces g and version 7 replaces e, so each version has at most two regions
// that count as Byzantine. But both retired keys are valid under version 4, where they deceive the late region b. Its
// complete report deceives d, and those of a, b and d must not end the handover to version 7.
func TestRetiredKeys_OfReplacedRegionsCertifyNoFork(t *testing.T) {
	check.E2E(t)

	t.Run("with the keys of e", func(t *testing.T) { forkAfterReplacements(t, "e") })
	t.Run("with the keys of e and g", func(t *testing.T) { forkAfterReplacements(t, "e", "g") })
}

func forkAfterReplacements(t *testing.T, leaked ...string) {
	withTestbed(t, oneVoterRegions(7), func(t *testing.T, w *testbed) {
		w.wantCertificate(t, "a")
		w.stopRegions(t, "b", "d")
		liar := &loneLiar{w: w, forged: map[string]*forgedLedger{}, past: map[int64]map[string]*forgedLedger{}}
		voters := map[string]*world.Node{}
		for _, name := range leaked {
			voters[name] = w.Nodes(name)[0]
			liar.forged[name] = w.copyLedger(t, name, voters[name].Read)
		}
		fork, certified := w.forkAndCertify(t)

		// Versions 2 to 4: h joins, f leaves, and nothing changes. Region a keeps itself pending in all newcomers.
		liar.admitH(t, fork)
		defer liar.a.stop()
		withoutF := w.Fed.Next(func(d *federation.Document) { d.RemoveRegion("f") }).Document
		liar.decide(t, withoutF, "c", "e", "f", "g", "h")
		w.dropRegion(t, "f")
		liar.awaitHandover(t)
		liar.decide(t, w.Fed.Document.Next(), "c", "e", "g", "h")
		liar.awaitHandover(t)

		// Version 5 needs the report of d. The others read its ledger, but it reads only that of a.
		liar.replace(t, "g")
		w.setIsolated(true, "c", "e", "g", "h")
		w.startRegions(t, "d")
		w.logHandoverLater(t, "d")
		ofD := w.copyWithCheckpoints(t, "d")
		w.stopRegions(t, "d")
		w.setIsolated(false, "c", "e", "g", "h")
		d := w.impersonate(t, w.Nodes("d")[0])
		d.serveLedgers(map[string]*forgedLedger{"c": ofD, "e": ofD, "g": ofD, "h": ofD})
		liar.awaitHandover(t)
		d.stop()

		liar.decide(t, w.Fed.Document.Next(), "c", "e", "g", "h")
		liar.awaitHandover(t)
		liar.replace(t, "e")
		w.logHandoverLater(t, "c", "e", "g", "h")

		// A quorum has version 7, so the retired keys leak. The ledger of h is genuine, and only arrives slowly.
		w.stopRegions(t, "c", "e", "g", "h")
		voters["h"] = w.Nodes("h")[0]
		liar.replayVersions(t, voters)

		rewritten := fork.apply(fsm.EncodeSeal()).Checkpoint.Checkpoint()
		liar.publish()
		w.startRegions(t, "c", "e", "g", "h")
		w.awaitHandover(t, "b", "d", "e", "g", "h")
		w.logHandoverLater(t, "b", "c", "d", "e", "g", "h")

		note, lines := liar.a.askToCosignFork(t, fork, certified, rewritten, "b", "d", "g", "h")
		if len(lines) > 0 {
			t.Errorf("%d honest regions cosigned a fork of the %d certified entries", len(lines), certified.Size)
		}
		if signed, err := certificate.Assemble(note, lines, w.Fed.Document); err == nil {
			if _, err := certificate.NewClient(w.Fed.Document).Verify(signed); err == nil {
				t.Errorf("the fork has a valid certificate under version %d", rewritten.Document)
			}
		}
	})
}

// loneLiar has taken the place of region a.
type loneLiar struct {
	w           *testbed
	a           *impostor
	truth, fork *forgedLedger
	shown       map[string]*forgedLedger           // the ledger of a, by reader
	forged      map[string]*forgedLedger           // nobody sees these until their keys are retired
	past        map[int64]map[string]*forgedLedger // what the late regions will see, by version and origin
}

func (l *loneLiar) publish() { l.a.serveLedgers(l.shown) }

// admitH activates version 2, and shows the fork of a to the newcomer h.
func (l *loneLiar) admitH(t *testing.T, fork *forgedLedger) {
	w := l.w
	decision := w.admitRegion(t, "h")
	w.awaitHandover(t, "a", "c", "e", "f", "g")
	w.sleepAndAudit(t, 10*time.Second)

	l.truth, l.fork = w.copyLedger(t, "a", w.Nodes("a")[0].Read), fork
	l.shown = map[string]*forgedLedger{
		"b": fork, "d": fork, "h": fork,
		"c": l.truth, "e": l.truth, "f": l.truth, "g": l.truth,
	}
	l.a = w.takeOverA(t)
	l.forgeReports(t, decision)
	l.publish()
	w.startNewRegion(t, "h")
	l.awaitHandover(t)
}

// forgeReports activates the latest document in the fork and the forged ledgers, and keeps copies of them.
func (l *loneLiar) forgeReports(t *testing.T, decision *federation.Decision) {
	doc := l.w.Fed.Document
	l.fork.adoptAndReport(doc, decision)
	l.past[doc.Version] = map[string]*forgedLedger{"a": l.w.copyLedger(t, "a", l.fork.read)}
	for name, side := range l.forged {
		side.adoptAndReport(doc, decision)
		l.past[doc.Version][name] = l.w.copyLedger(t, name, side.read)
	}
}

// awaitHandover waits for the regions that are not late, and keeps a copy of the ledger of h.
func (l *loneLiar) awaitHandover(t *testing.T) {
	l.w.awaitHandover(t, "c", "e", "g", "h")
	l.w.logHandoverLater(t, "c", "e", "g", "h")
	l.past[l.w.Fed.Document.Version]["h"] = l.w.copyWithCheckpoints(t, "h")
}

// decide lets a and some honest regions, which are exactly a quorum, decide on the next document.
func (l *loneLiar) decide(t *testing.T, next *federation.Document, honest ...string) {
	w := l.w
	active := w.Fed.Document
	vote := federation.Vote{Version: next.Version, Round: 1, Digest: next.Digest()}
	for _, side := range []*forgedLedger{l.truth, l.fork} {
		side.apply(fsm.EncodeAdopt(w.WallMillis(), w.signApproval(next, "a"), next.Canonical()))
		step := &entry.DocumentStep{Step: entry.StepPrepare, Version: vote.Version, Round: vote.Round, Digest: vote.Digest}
		side.applyDocumentStep(step, next.Canonical())
		step.Step = entry.StepSignPrepare
		step.Endorsements = side.endorse(active.VoteText(vote))
		side.applyDocumentStep(step, nil)
	}
	l.publish()
	<-time.After(time.Minute)
	w.approveIn(t, next, honest...)

	vote.Commit = true
	decision := &federation.Decision{Round: vote.Round, Endorsements: l.truth.endorse(active.VoteText(vote))}
	for _, name := range honest {
		decision.Endorsements = append(decision.Endorsements, w.awaitCommit(t, name))
	}

	w.ActivateDocument(next)
	l.truth.adoptAndReport(next, decision)
	l.forgeReports(t, decision)
	l.publish()
}

// replace gives an honest region a new ledger and new keys, and shows it the fork from then on.
func (l *loneLiar) replace(t *testing.T, name string) {
	w := l.w
	operator := w.Operators[name]
	next := w.Fed.Document.Next()
	region, _ := next.Region(name)
	*region = w.NewRegion(name)
	delete(l.forged, name)

	w.Operators[name] = operator // approves its own replacement
	l.decide(t, next, "c", "e", "g", "h")
	delete(w.Operators, name)

	w.dropRegion(t, name)
	l.shown[name] = l.fork
	l.publish()
	w.startNewRegion(t, name)
}

// replayVersions leads b through the handovers to versions 4 to 6, and d through the last two.
func (l *loneLiar) replayVersions(t *testing.T, voters map[string]*world.Node) {
	servers := map[string]*impostor{"a": l.a}
	for name, voter := range voters {
		servers[name] = l.w.impersonate(t, voter)
		defer servers[name].stop() //nolint:gocritic // all of them serve until the last version
	}
	show := func(version int64) {
		for name, side := range l.past[version] {
			servers[name].serveLedgers(map[string]*forgedLedger{"b": side, "d": side})
		}
	}

	show(4)
	l.w.startRegions(t, "b")
	l.w.logHandoverLater(t, "b")
	show(5)
	l.w.startRegions(t, "d")
	l.w.logHandoverLater(t, "b", "d")
	show(6)
	l.w.logHandoverLater(t, "b", "d")
}

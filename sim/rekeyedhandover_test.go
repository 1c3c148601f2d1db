package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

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

		rewritten := fork.apply(fsm.EncodeSeal()).Seal.Checkpoint()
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
	pastFork, pastG  map[int64]*forgedLedger // by the version in force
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
		lateA = l.fork // a copy lacks the seal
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

func (w *testbed) signApproval(next *federation.Document, region string) (proof []byte) {
	w.WithOperator(region, func(operator *fsmtest.Sender) {
		operator.Follow(w.Fed.Document)
		data := map[string]any{"region": region, "version": next.Version, "digest": fmt.Sprintf("%x", next.Digest())}
		proof = operator.Sign(action.FederationApprove, data, "").Canonical()
	})
	return proof
}

func (w *testbed) approveIn(t *testing.T, next *federation.Document, regions ...string) {
	for _, name := range regions {
		_, err := w.Leader(name).Running().Adopt(t.Context(), w.signApproval(next, name), next.Canonical())
		check.NoError(t, err)
	}
}

// returnWithAPending starts a region, and lets it take over all locks but those on a.
func (w *testbed) returnWithAPending(t *testing.T, region string) {
	w.startRegions(t, region)
	w.awaitHandover(t, region)
	w.logHandoverLater(t, region)
}

// logHandoverLater waits a minute, and logs whether some regions have taken over the locks on a.
func (w *testbed) logHandoverLater(t *testing.T, regions ...string) {
	t.Helper()
	<-time.After(time.Minute)
	for _, name := range regions {
		check.NoError(t, w.Nodes(name)[0].Read(func(v *fsm.View) error {
			doc, err := v.Document()
			check.NoError(t, err)
			taken, err := v.Attestation().LocksTakenOn("a")
			t.Logf("%s has version %d; locks on a taken: %t", name, doc.Version, taken)
			return err
		}))
	}
}

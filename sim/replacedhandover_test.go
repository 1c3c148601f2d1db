package sim

import (
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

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
		ofD := w.copyWithSeals(t, "d")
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

		rewritten := fork.apply(fsm.EncodeSeal()).Seal.Checkpoint()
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
	l.past[l.w.Fed.Document.Version]["h"] = l.w.copyWithSeals(t, "h")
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

func (w *testbed) dropRegion(t *testing.T, region string) {
	w.stopRegions(t, region)
	w.DropRegion(region)
}

// copyWithSeals copies an honest region's ledger with its seals, because the auditor compares them by number.
func (w *testbed) copyWithSeals(t *testing.T, region string) (copied *forgedLedger) {
	check.NoError(t, w.Nodes(region)[0].Read(func(v *fsm.View) error {
		copied = w.emptyLedger(t, region, func(digest [32]byte) ([]byte, bool) {
			text, err := v.Documents().Text(digest)
			return text, err == nil
		})
		size, err := v.Ledger().Size()
		check.NoError(t, err)
		entries, err := v.Ledger().Entries(0, size, 1<<30)
		check.NoError(t, err)

		for number := range v.Seals() {
			seal, err := v.SealAt(number)
			check.NoError(t, err)
			check.NoError(t, copied.m.ApplyEntries(entries[copied.m.Size():seal.Size]))
			copied.apply(fsm.EncodeSeal())
		}
		return copied.m.ApplyEntries(entries[copied.m.Size():])
	}))
	return copied
}

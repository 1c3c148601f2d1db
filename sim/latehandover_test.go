package sim

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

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

		rewritten := fork.apply(fsm.EncodeSeal()).Seal.Checkpoint()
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
		rewritten := fork.apply(fsm.EncodeSeal()).Seal.Checkpoint()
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

func unprunedRegions(voters int) func(*world.Config) {
	return func(c *world.Config) {
		pruningVoters(4)(c)
		c.Voters = voters
		c.Prunes = false
	}
}

// certifyUnaudited returns the certified checkpoint of a new entry of a. It bypasses the auditor, which would miss that
// entry in the mirrors of a fork.
func (w *testbed) certifyUnaudited(t *testing.T) (certified *checkpoint.Checkpoint) {
	outcomes, err := w.Leader("a").Running().Submit(t.Context(), [][]byte{w.SignSessionOpen("a", "certified")})
	check.NoError(t, err)
	w.awaitAttested(t, time.Minute, "a", outcomes[0].Receipt.Index)
	w.sleepAndAudit(t, 10*time.Second)

	check.NoError(t, w.Leader("a").Read(func(v *fsm.View) error {
		_, note, err := v.LatestCertificate()
		check.NoError(t, err)
		certified, _, err = certificate.Verify(note, w.Fed.Document)
		return err
	}))
	return certified
}

// admitRegion adds a region to the document without starting it, and returns the decision.
func (w *testbed) admitRegion(t *testing.T, name string) (decision *federation.Decision) {
	region := w.NewRegion(name)
	region.Voters = region.Voters[:1] // [testbed.startNewRegion] starts only one
	w.adoptDocument(t, func(d *federation.Document) { d.Regions = append(d.Regions, region) })
	check.NoError(t, w.Leader("a").Read(func(v *fsm.View) (err error) {
		decision, err = v.Documents().DecisionOf(w.Fed.Document.Version)
		return err
	}))
	return decision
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

func (w *testbed) awaitCommit(t *testing.T, region string) federation.Endorsement {
	var choice *documents.Choice
	w.waitFor(t, time.Minute, region+" to commit", func() bool {
		check.NoError(t, w.Nodes(region)[0].Read(func(v *fsm.View) (err error) {
			choice, err = v.Documents().Choice()
			return err
		}))
		return len(choice.Committed.Signature) > 0
	})
	return federation.Endorsement{Region: region, Signature: [64]byte(choice.Committed.Signature)}
}

// forgedLedger is a [sideLedger] of any region.
type forgedLedger struct {
	*sideLedger
	w      *testbed
	region string
}

func (w *testbed) emptyLedger(t *testing.T, region string, documents func([32]byte) ([]byte, bool)) *forgedLedger {
	machine, err := fsm.Open(store.NewMemory(fsm.Series()...), fsm.Config{Region: region, Document: documents})
	check.NoError(t, err)
	return &forgedLedger{sideLedger: &sideLedger{t: t, m: machine}, w: w, region: region}
}

func (w *testbed) copyLedger(t *testing.T, region string, read func(func(*fsm.View) error) error) (copied *forgedLedger) {
	check.NoError(t, read(func(v *fsm.View) error {
		copied = w.emptyLedger(t, region, func(digest [32]byte) ([]byte, bool) {
			text, err := v.Documents().Text(digest)
			return text, err == nil
		})
		size, err := v.Ledger().Size()
		check.NoError(t, err)
		entries, err := v.Ledger().Entries(0, size, 1<<30)
		check.NoError(t, err)
		return copied.m.ApplyEntries(entries)
	}))
	return copied
}

func (l *forgedLedger) read(read func(*fsm.View) error) error { return fsm.WithView(l.m, read) }

func (l *forgedLedger) endorse(text []byte) []federation.Endorsement {
	return []federation.Endorsement{{Region: l.region, Signature: fsmtest.Sign(l.w.Fed.Cosign[l.region], text)}}
}

func (l *forgedLedger) applyDocumentStep(step *entry.DocumentStep, document []byte) {
	before := l.m.Size()
	l.apply(fsm.EncodeDocumentStep(l.w.WallMillis(), step, document))
	if l.m.Size() == before {
		l.t.Fatalf("the side ledger of %s refused the step %s", l.region, step.Step)
	}
}

// adoptAndReport adopts a true document, and publishes a complete report without locks.
func (l *forgedLedger) adoptAndReport(doc *federation.Document, decision *federation.Decision) {
	l.apply(fsm.EncodeTakeLocks(doc.Version-1, nil))
	l.applyDocumentStep(&entry.DocumentStep{
		Step: entry.StepAdopt, Version: doc.Version, Digest: doc.Digest(),
		Round: decision.Round, Endorsements: decision.Endorsements,
	}, doc.Canonical())

	report, err := fsm.Query(l.m, func(v *fsm.View) ([32]byte, error) { return v.DueReport(doc.Version) })
	check.NoError(l.t, err)
	l.applyDocumentStep(&entry.DocumentStep{
		Step: entry.StepReport, Version: doc.Version, Report: report, Endorsements: l.endorse(doc.ReportText(report)),
	}, nil)
}

// impersonate takes the place of a stopped node.
func (w *testbed) impersonate(t *testing.T, n *world.Node) *impostor {
	host, err := w.Net.NewHost(p2p.HostKey(n.Key))
	check.NoError(t, err)
	return &impostor{Host: host, w: w}
}

// serveLedgers serves a ledger to each region in the map, and nothing to the others.
func (i *impostor) serveLedgers(byRegion map[string]*forgedLedger) {
	i.endStreams()
	handlers := map[string]network.StreamHandler{}
	for reader, side := range byRegion {
		access := p2p.NewAccess(p2p.AccessConfig{Region: side.region})
		check.NoError(side.t, access.SetDocument(side.m.ActiveDocument()))
		i.servers = append(i.servers, follow.Serve(follow.ServerConfig{
			Host: i, Access: access, Region: side.region, Logger: slog.New(slog.DiscardHandler),
			Source: follow.Source{
				Feed: follow.NewFeed(side.m.Size()),
				Age:  func() time.Duration { return 0 },
				Read: side.read,
			},
			Mirror: func(string) (follow.Source, bool) { return follow.Source{}, false },
		}))
		handlers[reader] = i.capturedHandler
	}

	i.Host.SetStreamHandler(p2p.ProtocolEntries, func(s network.Stream) {
		if from := i.w.Node(s.Conn().RemotePeer()); from != nil && handlers[from.Region] != nil {
			handlers[from.Region](s)
		} else {
			_ = s.Reset()
		}
	})
}

// askToCosignFork signs the checkpoint of a fork that contradicts a certified one, and returns its cosignatures.
func (i *impostor) askToCosignFork(
	t *testing.T, fork *forgedLedger, certified, rewritten *checkpoint.Checkpoint, regions ...string,
) (note []byte, lines map[string][]byte) {
	root, err := fsm.Query(fork.m, func(v *fsm.View) ([32]byte, error) { return v.Ledger().Root(certified.Size) })
	check.NoError(t, err)
	if root == certified.Root {
		t.Fatal("the fork does not contradict the certificate")
	}

	note, err = checkpoint.Sign(rewritten, i.w.Fed.LogKeys["a"])
	check.NoError(t, err)
	return note, i.collectCosignatures(t, i.region.message(attest.KindCheckpoint, note), rewritten, regions...)
}

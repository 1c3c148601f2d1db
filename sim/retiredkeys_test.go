package sim

import (
	"crypto/ed25519"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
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
	point := w.mustReadSeals(t, region)[0].Checkpoint()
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
		request := &attest.Exchange{Version: 1, Region: "a", Document: 1, Messages: forge(t, w), Evidence: []string{}}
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

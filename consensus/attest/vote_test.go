package attest_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

// nextCheckpoint lets region a seal two more entries.
func (w *world) nextCheckpoint() *checkpoint.Checkpoint {
	w.regions["a"].sealed(w, 2)
	seal, err := fsm.Query(w.nodes["a-1"].m, (*fsm.View).LastSeal)
	w.check(err)
	return seal.Checkpoint()
}

func (w *world) wantEvents(text string, want int) {
	w.t.Helper()
	if got := strings.Count(w.out.String(), text); got != want {
		w.t.Errorf("got %d events with %q, want %d; the last events:\n%s", got, text, want, last(w.out.String(), 12))
	}
}

func withOtherRoot(c *checkpoint.Checkpoint) *checkpoint.Checkpoint {
	forged := *c
	forged.Root[0]++
	return &forged
}

func (n *node) hear(c *checkpoint.Checkpoint) {
	n.step(attest.Received{Data: n.w.checkpointMessage(c)})
}

func (n *node) hearCertificate(c *checkpoint.Checkpoint) {
	signed := testregion.Certify(n.w.t, n.w.fed, c)
	message := attest.Message{Kind: attest.KindCertificate, Document: c.Document, Payload: signed}
	n.step(attest.Received{Data: message.Encode()})
}

func (n *node) execute(command []byte) {
	n.zone.log = append(n.zone.log, command)
	n.apply()
}

func (n *node) lockAt(c *checkpoint.Checkpoint) {
	n.execute(fsm.EncodeAdvanceLock(c.Document, attestation.LockMove{Origin: "a", To: checkpoint.HeadOf(c)}))
}

func TestRegionDetectsThatItsKeyIsStolen(t *testing.T) {
	for _, c := range []struct {
		name     string
		change   func(*checkpoint.Checkpoint)
		evidence int
	}{
		{"its own checkpoint", func(*checkpoint.Checkpoint) {}, 0},
		{"another root", func(c *checkpoint.Checkpoint) { c.Root[0]++ }, 1},
		{"a prefix that its ledger lacks", func(c *checkpoint.Checkpoint) { c.Size-- }, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, 4, 1)
			heard := w.nextCheckpoint()
			c.change(heard)
			w.nodes["a-1"].hear(heard)
			w.wantEvents("a-1: propose evidence a", c.evidence)
		})
	}
}

func TestCheckpointBelowTheLockIsRefusedOnlyOnAFork(t *testing.T) {
	w := newWorld(t, 4, 1)
	first := w.nextCheckpoint()
	second := w.nextCheckpoint()
	for id, heard := range map[string]*checkpoint.Checkpoint{"b-1": first, "c-1": withOtherRoot(first)} {
		w.nodes[id].lockAt(second)
		w.nodes[id].follow("a")
		w.nodes[id].hear(heard)
	}

	w.wantEvents("refusal by b", 0)
	w.wantEvents(fmt.Sprintf("refusal by c of a at %d: %s", first.Size, certificate.RefusedNotExtending), 1)
	w.wantEvents("propose vote", 0)
}

func TestVoteMustFollowFromWhatTheRegionKnows(t *testing.T) {
	for _, c := range []struct {
		name    string
		learn   func(n *node, first *checkpoint.Checkpoint)
		refusal string
	}{
		{"a certificate of the same ledger", (*node).hearCertificate, ""},
		{"a certificate of a fork", func(n *node, first *checkpoint.Checkpoint) {
			n.hearCertificate(withOtherRoot(first))
		}, certificate.RefusedNotExtending},
		{"a lock on a fork", func(n *node, first *checkpoint.Checkpoint) {
			first.Size++
			n.lockAt(first)
		}, certificate.RefusedNotExtending},
		{"a vote with a later log time", func(n *node, first *checkpoint.Checkpoint) {
			first.TimeMillis += 1000
			n.w.worked["b "+string(first.Body())] = true // as if an earlier mirror had replayed it
			note, err := checkpoint.Sign(first, n.w.fed.LogKeys["a"])
			n.w.check(err)
			n.execute(fsm.EncodeVote("a", first.Document, note, nil))
		}, certificate.RefusedTime},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, 4, 1)
			voter := w.nodes["b-1"]
			voter.follow("a")
			c.learn(voter, w.nextCheckpoint())
			second := w.nextCheckpoint()
			voter.hear(second)

			// A tick overtakes the mirror's event, so the voter has not looked for evidence yet.
			_, err := take(voter.mirrors["a"].m, w.regions["a"].serves(w, ""), w.now)
			w.check(err)
			voter.step(attest.Tick{})

			if c.refusal == "" {
				w.wantEvents("propose vote", 1)
				return
			}
			w.wantEvents("propose vote", 0)
			w.wantEvents(fmt.Sprintf("refusal by b of a at %d: %s", second.Size, c.refusal), 1)
		})
	}
}

func TestNoVoteIsProposedForAFrozenLock(t *testing.T) {
	w := newWorld(t, 4, 1)
	kept := w.nextCheckpoint()
	next := w.fed.Document.Next()
	readmitted := &next.Regions[0]
	readmitted.Generation = next.Version
	readmitted.LogKey = fsmtest.Key("new log key").Public()
	readmitted.CosignKey = fsmtest.Key("new cosign key").Public()
	readmitted.Keeps = federation.LedgerPrefix{Entries: kept.Size, Root: kept.Root}

	prepare := &entry.DocumentStep{Step: entry.StepPrepare, Version: next.Version, Round: 1, Digest: next.Digest()}
	w.nodes["b-1"].execute(fsm.EncodeDocumentStep(w.now, prepare, next.Canonical()))
	w.deliver(func(packet) bool { return true })
	w.tick(1000)
	w.nodes["b-1"].follow("a")
	w.nodes["c-1"].follow("a")

	w.wantEvents("b-1: propose vote", 0)
	w.wantEvents("c-1: propose vote", 1)
}

func TestOnlyAnOldLockAdvancesToALaterCertificate(t *testing.T) {
	for _, c := range []struct {
		name                         string
		days, certificates, advances int
	}{
		{"an old lock", 5, 2, 1},
		{"a recent lock", 0, 2, 0},
		{"the certificate of the lock", 5, 1, 0},
		{"no certificate", 5, 0, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorldOf(t, fsmtest.New(4, 1, fsmtest.OpenRegistration, fsmtest.ShortHistory), 1)
			voter := w.nodes["b-1"]
			first := w.nextCheckpoint()
			voter.lockAt(first)
			for range c.days {
				w.now += fsmtest.DayMillis
				w.regions["a"].grow(w, 1)
			}
			sealed := []*checkpoint.Checkpoint{first, w.nextCheckpoint()}

			voter.follow("a")
			for _, certified := range sealed[:c.certificates] {
				_, err := voter.mirrors["a"].m.ApplyCertificate(testregion.Certify(t, w.fed, certified))
				w.check(err)
			}

			// The second event finds the proposal pending.
			voter.step(attest.Executed{Origin: "a"})
			voter.step(attest.Executed{Origin: "a"})
			w.wantEvents("b-1: propose "+string(attestation.KindAdvance), c.advances)
		})
	}
}

// lateSigner has no cosignatures or refusals until it is ready.
type lateSigner struct {
	attest.RegionSigner
	ready bool
}

func (s *lateSigner) Cosign(body []byte, unixSeconds int64) ([]byte, error) {
	if !s.ready {
		return nil, attest.ErrUnsigned
	}
	return s.RegionSigner.Cosign(body, unixSeconds)
}

func (s *lateSigner) Refuse(r attest.Refusal) ([]byte, error) {
	if !s.ready {
		return nil, attest.ErrUnsigned
	}
	return s.RegionSigner.Refuse(r)
}

// lateVoter returns the leader of region b with a signer that is not ready.
func (w *world) lateVoter() (*node, *lateSigner) {
	voter := w.nodes["b-1"]
	signer := &lateSigner{RegionSigner: attest.NewKeys("b", w.fed.LogKeys["b"], w.fed.Cosign["b"])}

	var err error
	voter.att, err = attest.New(attest.Config{Region: "b", Document: w.fed.Document, Views: voter, Signer: signer}, w.now)
	w.check(err)
	w.elect(voter)
	return voter, signer
}

// consider shows the node a checkpoint of region a with its entries, and applies the vote if there is one.
func (n *node) consider(c *checkpoint.Checkpoint) {
	n.follow("a")
	n.hear(c)
	n.zone.commit()
	n.apply()
}

func TestLateCosignatureIsPublishedOnlyIfStillDue(t *testing.T) {
	for _, c := range []struct {
		name         string
		meanwhile    func(*node, *checkpoint.Checkpoint)
		cosignatures int
	}{
		{"nothing happens", func(*node, *checkpoint.Checkpoint) {}, 1},
		{"the node stops leading", func(n *node, _ *checkpoint.Checkpoint) { n.step(attest.Leading{}) }, 0},
		{"the origin equivocates", func(n *node, c *checkpoint.Checkpoint) { n.hear(withOtherRoot(c)) }, 0},
		{"the others certify it", (*node).hearCertificate, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, 4, 1)
			voter, signer := w.lateVoter()
			voted := w.nextCheckpoint()
			voter.consider(voted)
			w.wantEvents("b-1: applied vote", 1)
			w.wantEvents("b-1: publish", 0)

			c.meanwhile(voter, voted)
			signer.ready = true
			voter.step(attest.Tick{})
			w.wantEvents("cosignature by b", c.cosignatures)
		})
	}
}

func TestLateRefusalRepeatsNoCosignature(t *testing.T) {
	w := newWorld(t, 4, 1)
	voter, signer := w.lateVoter()
	signer.ready = true
	voter.consider(w.nextCheckpoint())

	signer.ready = false
	voter.consider(withOtherRoot(w.nextCheckpoint()))
	w.wantEvents("refusal by b", 0)

	signer.ready = true
	voter.step(attest.Tick{})
	w.wantEvents("refusal by b", 1)
	w.wantEvents("cosignature by b", 1)
}

func TestUnsealedCheckpointIsRefusedOnceTheMirrorHasPassedIt(t *testing.T) {
	w := newWorld(t, 4, 1)
	voter := w.nodes["b-1"]
	heard := w.nextCheckpoint()
	voter.consider(heard)
	growByOne := func() {
		w.regions["a"].grow(w, 1)
		w.regions["a"].applyAll()
		voter.follow("a")
	}

	// The seal may still arrive, whatever is wrong with later entries.
	growByOne()
	heard.Size++
	voter.hear(heard)
	voter.step(attest.Diverged{Origin: "a"})
	w.wantEvents("refusal by b", 0)

	growByOne()
	w.wantEvents(fmt.Sprintf("refusal by b of a at %d: unsealed", heard.Size), 1)
}

// The state shows an applied vote before its event arrives. On a busy machine, other events come in between.
func TestVoteIsReadBeforeItsEventArrives(t *testing.T) {
	for name, growLedger := range map[string]func(w *world){
		"the mirror has a later seal": func(w *world) { w.nextCheckpoint() },
		"the mirror has later entries": func(w *world) {
			w.regions["a"].grow(w, 1)
			w.regions["a"].applyAll()
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 4, 1)
			voter := w.nodes["b-1"]
			voted := w.nextCheckpoint()
			growLedger(w)
			voter.follow("a")
			voter.hear(voted)

			voter.zone.commit()
			vote := fsm.Command{Index: uint64(len(voter.zone.log)), Term: 1, Data: voter.zone.log[voter.applied]}
			results, err := voter.m.Apply([]fsm.Command{vote})
			w.check(err)

			voter.step(attest.Tick{})
			voter.step(attest.Applied{Result: *results[0].Attested})

			w.wantEvents("ALARM", 0)
			w.wantEvents("refusal by b", 0)
			w.wantEvents(fmt.Sprintf("cosignature by b of a at %d", voted.Size), 1)
		})
	}
}

func TestRefusedVoteCausesNoCosignature(t *testing.T) {
	w := newWorld(t, 4, 1)
	voted := w.nextCheckpoint()
	w.nodes["b-1"].consider(voted)

	note, err := checkpoint.Sign(withOtherRoot(voted), w.fed.LogKeys["a"])
	w.check(err)
	w.nodes["b-1"].execute(fsm.EncodeVote("a", voted.Document, note, nil))
	w.wantEvents("b-1: refused vote", 1)
	w.wantEvents("cosignature by b", 1)
}

func TestUnverifiedMirrorThatDivergesRefusesTheNextCheckpoint(t *testing.T) {
	w := newWorldOf(t, fsmtest.New(4, 1, fsmtest.OpenRegistration), 1)
	w.nextCheckpoint()
	w.followAndVote("a", 1000)
	voter := w.nodes["b-1"]
	voter.mirrors["a"].m = testregion.Imported(t, "a", w.nodes["a-1"].m)

	voter.step(attest.Diverged{Origin: "a"})
	w.wantEvents("refusal by b", 0)
	voter.hear(w.nextCheckpoint())
	w.wantEvents("refusal by b", 1)
}

package attest_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestRefusal_BelowLockOnlyForFork(t *testing.T) {
	w := newWorld(t, 4, 1)
	first := w.sealNextCheckpoint()
	second := w.sealNextCheckpoint()
	for id, received := range map[string]*checkpoint.Checkpoint{"b-1": first, "c-1": withOtherRoot(first)} {
		w.nodes[id].advanceLockTo(second)
		w.nodes[id].syncMirror("a")
		w.nodes[id].receiveCheckpoint(received)
	}

	w.wantEvents("refusal by b", 0)
	w.wantEvents(fmt.Sprintf("refusal by c of a at %d: %s", first.Size, certificate.RefusedNotExtending), 1)
	w.wantEvents("propose vote", 0)
}

func TestVote_IsRetriedAtNextTickAfterBootstrap(t *testing.T) {
	w := newWorld(t, 4, 1)
	voter := w.nodes["b-1"]
	first := w.sealNextCheckpoint()
	voter.syncMirror("a")
	voter.receiveCheckpoint(first)
	w.wantEvents("propose vote", 1)

	// An immediate retry would fill the Raft log until the region has its first entry.
	voter.step(attest.Applied{Result: attestation.Result{
		Kind: attestation.KindVote, Origin: "a", Refusal: attestation.RefusedNotBootstrapped,
	}})
	w.wantEvents("propose vote", 1)

	voter.step(attest.Tick{})
	w.wantEvents("propose vote", 2)
}

func TestVote_MustExtendLockCertificateAndLogTime(t *testing.T) {
	for _, c := range []struct {
		name    string
		learn   func(n *node, first *checkpoint.Checkpoint)
		refusal string
	}{
		{"a certificate of the same ledger", (*node).receiveCertificate, ""},
		{"a certificate of a fork", func(n *node, first *checkpoint.Checkpoint) {
			n.receiveCertificate(withOtherRoot(first))
		}, certificate.RefusedNotExtending},
		{"a lock on a fork", func(n *node, first *checkpoint.Checkpoint) {
			first.Size++
			n.advanceLockTo(first)
		}, certificate.RefusedNotExtending},
		{"a vote with a later log time", func(n *node, first *checkpoint.Checkpoint) {
			first.TimeMillis += 1000
			n.w.replayed["b "+string(first.Body())] = true // as if an earlier mirror had replayed it
			note, err := checkpoint.Sign(first, n.w.fed.LogKeys["a"])
			n.w.mustSucceed(err)
			n.commitAndApply(fsm.EncodeVote("a", first.Document, note, nil))
		}, certificate.RefusedTime},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, 4, 1)
			voter := w.nodes["b-1"]
			voter.syncMirror("a")
			c.learn(voter, w.sealNextCheckpoint())
			second := w.sealNextCheckpoint()
			voter.receiveCheckpoint(second)

			// A tick overtakes the mirror's event, so the voter has not looked for evidence yet.
			_, err := replayInto(voter.mirrors["a"].state, w.regions["a"].servedLedger(w, ""), w.now)
			w.mustSucceed(err)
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

func TestVote_IsNotProposedForFrozenLock(t *testing.T) {
	w := newWorld(t, 4, 1)
	kept := w.sealNextCheckpoint()
	next := w.fed.Document.Next()
	readmitted := &next.Regions[0]
	readmitted.Generation = next.Version
	readmitted.LogKey = fsmtest.Key("new log key").Public()
	readmitted.CosignKey = fsmtest.Key("new cosign key").Public()
	readmitted.Keeps = federation.LedgerPrefix{Entries: kept.Size, Root: kept.Root}

	prepare := &entry.DocumentStep{Step: entry.StepPrepare, Version: next.Version, Round: 1, Digest: next.Digest()}
	w.nodes["b-1"].commitAndApply(fsm.EncodeDocumentStep(w.now, prepare, next.Canonical()))
	w.deliver(func(packet) bool { return true })
	w.tick(1000)
	w.nodes["b-1"].syncMirror("a")
	w.nodes["c-1"].syncMirror("a")

	w.wantEvents("b-1: propose vote", 0)
	w.wantEvents("c-1: propose vote", 1)
}

func TestAdvanceLock_OnlyBeforeHorizonToLaterCertificate(t *testing.T) {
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
			first := w.sealNextCheckpoint()
			voter.advanceLockTo(first)
			for range c.days {
				w.now += fsmtest.DayMillis
				w.regions["a"].appendEntries(w, 1)
			}
			sealed := []*checkpoint.Checkpoint{first, w.sealNextCheckpoint()}

			voter.syncMirror("a")
			for _, certified := range sealed[:c.certificates] {
				_, err := voter.mirrors["a"].state.ApplyCertificate(testregion.Certify(t, w.fed, certified))
				w.mustSucceed(err)
			}

			// The second event finds the proposal pending.
			voter.step(attest.Executed{Origin: "a"})
			voter.step(attest.Executed{Origin: "a"})
			w.wantEvents("b-1: propose "+string(attestation.KindAdvance), c.advances)
		})
	}
}

// delayedSigner has no cosignatures or refusals until it is ready.
type delayedSigner struct {
	attest.RegionSigner
	ready bool
}

func (s *delayedSigner) Cosign(body []byte, unixSeconds int64) ([]byte, error) {
	if !s.ready {
		return nil, attest.ErrUnsigned
	}
	return s.RegionSigner.Cosign(body, unixSeconds)
}

func (s *delayedSigner) Refuse(r attest.Refusal) ([]byte, error) {
	if !s.ready {
		return nil, attest.ErrUnsigned
	}
	return s.RegionSigner.Refuse(r)
}

// restartWithDelayedSigner returns the leader of region b with a signer that is not ready.
func (w *world) restartWithDelayedSigner() (*node, *delayedSigner) {
	voter := w.nodes["b-1"]
	signer := &delayedSigner{RegionSigner: attest.NewKeys("b", w.fed.LogKeys["b"], w.fed.Cosign["b"])}

	var err error
	voter.machine, err = attest.New(attest.Config{Region: "b", Document: w.fed.Document, Views: voter, Signer: signer}, w.now)
	w.mustSucceed(err)
	w.elect(voter)
	return voter, signer
}

// receiveAndVote shows the node a checkpoint of region a with its entries, and applies the vote if there is one.
func (n *node) receiveAndVote(c *checkpoint.Checkpoint) {
	n.syncMirror("a")
	n.receiveCheckpoint(c)
	n.region.commit()
	n.apply()
}

func TestRetrySigning_PublishesCosignatureOnlyIfStillNeeded(t *testing.T) {
	for _, c := range []struct {
		name         string
		meanwhile    func(*node, *checkpoint.Checkpoint)
		cosignatures int
	}{
		{"nothing happens", func(*node, *checkpoint.Checkpoint) {}, 1},
		{"the node stops leading", func(n *node, _ *checkpoint.Checkpoint) { n.step(attest.Leading{}) }, 0},
		{"the origin equivocates", func(n *node, c *checkpoint.Checkpoint) { n.receiveCheckpoint(withOtherRoot(c)) }, 0},
		{"the others certify it", (*node).receiveCertificate, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, 4, 1)
			voter, signer := w.restartWithDelayedSigner()
			voted := w.sealNextCheckpoint()
			voter.receiveAndVote(voted)
			w.wantEvents("b-1: applied vote", 1)
			w.wantEvents("b-1: publish", 0)

			c.meanwhile(voter, voted)
			signer.ready = true
			voter.step(attest.Tick{})
			w.wantEvents("cosignature by b", c.cosignatures)
		})
	}
}

func TestRetrySigning_RefusalRepeatsNoCosignature(t *testing.T) {
	w := newWorld(t, 4, 1)
	voter, signer := w.restartWithDelayedSigner()
	signer.ready = true
	voter.receiveAndVote(w.sealNextCheckpoint())

	signer.ready = false
	voter.receiveAndVote(withOtherRoot(w.sealNextCheckpoint()))
	w.wantEvents("refusal by b", 0)

	signer.ready = true
	voter.step(attest.Tick{})
	w.wantEvents("refusal by b", 1)
	w.wantEvents("cosignature by b", 1)
}

func TestRefusal_UnsealedOnlyAfterMirrorPassesCheckpoint(t *testing.T) {
	w := newWorld(t, 4, 1)
	voter := w.nodes["b-1"]
	received := w.sealNextCheckpoint()
	voter.receiveAndVote(received)
	growByOne := func() {
		w.regions["a"].appendEntries(w, 1)
		w.regions["a"].applyAll()
		voter.syncMirror("a")
	}

	// The checkpoint may still arrive, whatever is wrong with later entries.
	growByOne()
	received.Size++
	voter.receiveCheckpoint(received)
	voter.step(attest.Diverged{Origin: "a"})
	w.wantEvents("refusal by b", 0)

	growByOne()
	w.wantEvents(fmt.Sprintf("refusal by b of a at %d: unsealed", received.Size), 1)
}

// The state shows an applied vote before its event arrives. On a busy machine, other events come in between.
func TestVote_ToleratesStateAheadOfAppliedEvent(t *testing.T) {
	for name, growLedger := range map[string]func(w *world){
		"the mirror has a later seal": func(w *world) { w.sealNextCheckpoint() },
		"the mirror has later entries": func(w *world) {
			w.regions["a"].appendEntries(w, 1)
			w.regions["a"].applyAll()
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 4, 1)
			voter := w.nodes["b-1"]
			voted := w.sealNextCheckpoint()
			growLedger(w)
			voter.syncMirror("a")
			voter.receiveCheckpoint(voted)

			voter.region.commit()
			vote := fsm.Command{Index: uint64(len(voter.region.log)), Term: 1, Data: voter.region.log[voter.applied]}
			results, err := voter.state.Apply([]fsm.Command{vote})
			w.mustSucceed(err)

			voter.step(attest.Tick{})
			voter.step(attest.Applied{Result: *results[0].Attested})

			w.wantEvents("ALARM", 0)
			w.wantEvents("refusal by b", 0)
			w.wantEvents(fmt.Sprintf("cosignature by b of a at %d", voted.Size), 1)
		})
	}
}

func TestVote_RejectedVoteIsNotCosigned(t *testing.T) {
	w := newWorld(t, 4, 1)
	voted := w.sealNextCheckpoint()
	w.nodes["b-1"].receiveAndVote(voted)

	note, err := checkpoint.Sign(withOtherRoot(voted), w.fed.LogKeys["a"])
	w.mustSucceed(err)
	w.nodes["b-1"].commitAndApply(fsm.EncodeVote("a", voted.Document, note, nil))
	w.wantEvents("b-1: refused vote", 1)
	w.wantEvents("cosignature by b", 1)
}

func TestRefusal_ByDivergedUnverifiedMirror(t *testing.T) {
	w := newWorldOf(t, fsmtest.New(4, 1, fsmtest.OpenRegistration), 1)
	w.sealNextCheckpoint()
	w.runVotingRounds("a", 1000)
	voter := w.nodes["b-1"]
	voter.mirrors["a"].state = testregion.NewImportedMirror(t, "a", w.nodes["a-1"].state)

	voter.step(attest.Diverged{Origin: "a"})
	w.wantEvents("refusal by b", 0)
	voter.receiveCheckpoint(w.sealNextCheckpoint())
	w.wantEvents("refusal by b", 1)
}

// countingViews counts the reads of the region's own state.
type countingViews struct {
	attest.Views
	reads int
}

func (v *countingViews) Own(fn func(*fsm.View) error) error {
	v.reads++
	return v.Views.Own(fn)
}

// Anybody can replay a region's checkpoints to it, so that must be cheap.
func TestReceiveCheckpoint_ReadsNoStateForOwnReplay(t *testing.T) {
	w := newWorld(t, 4, 1)
	a := w.nodes["a-1"]
	views := &countingViews{Views: a}

	var err error
	a.machine, err = attest.New(attest.Config{
		Region: "a", Document: w.fed.Document, Views: views, Open: w.openCached,
		Signer: attest.NewKeys("a", w.fed.LogKeys["a"], w.fed.Cosign["a"]),
	}, w.now)
	w.mustSucceed(err)
	a.step(attest.Leading{Leading: true})
	own := w.sealNextCheckpoint()

	views.reads = 0
	a.receiveCheckpoint(own)
	if views.reads != 0 {
		t.Errorf("receiving its own checkpoint read the state %d times, want 0", views.reads)
	}

	forged := *own
	forged.Size--
	a.receiveCheckpoint(&forged)
	if views.reads == 0 {
		t.Error("receiving a forged checkpoint read no state, want a comparison with the ledger")
	}
}

// TestReceiveCheckpoint_BoundsFlood: an origin that signs endless checkpoints fills only a few slots.
func TestReceiveCheckpoint_BoundsFlood(t *testing.T) {
	w := newWorld(t, 4, 1)
	z, b := w.regions["a"], w.nodes["b-1"]
	z.appendAndSeal(w, 1)
	c := *z.servedLedger(w, "").checkpoints[0].Checkpoint()
	for i := range int64(2000) {
		far := c
		far.Size, far.Root = 1000+i, [32]byte{byte(i), byte(i >> 8)}
		b.step(attest.Received{Data: w.checkpointMessage(&far)})
	}

	if got := w.regionStatus(b, "a").Waiting; got != fsm.UncertifiedCheckpointsMax {
		t.Errorf("%d checkpoints are kept, want %d", got, fsm.UncertifiedCheckpointsMax)
	}
}

// Anybody can replay old checkpoints, so they must not displace the latest one.
func TestReceiveCheckpoint_KeepsLatestDespiteReplays(t *testing.T) {
	w := newWorld(t, 4, 1)
	var sealed []*checkpoint.Checkpoint
	for range 2 * fsm.UncertifiedCheckpointsMax {
		sealed = append(sealed, w.sealNextCheckpoint())
		w.nodes["a-1"].receiveCertificate(sealed[len(sealed)-1])
		w.regions["a"].commit()
		w.regions["a"].applyAll()
	}

	voter := w.nodes["b-1"]
	for _, c := range slices.Backward(sealed) {
		voter.receiveCheckpoint(c)
	}
	voter.syncMirror("a")

	w.wantEvents("b-1: propose vote", 1)
	w.wantEvents(fmt.Sprint("b-1: propose vote a ", sealed[len(sealed)-1].Size), 1)
}

func TestVote_IsForLatestCheckpointThatMirrorHasReached(t *testing.T) {
	w := newWorld(t, 4, 1)
	voter := w.nodes["b-1"]
	first := w.sealNextCheckpoint()
	second := w.sealNextCheckpoint()
	voter.syncMirror("a")
	third := w.sealNextCheckpoint()

	for _, c := range []*checkpoint.Checkpoint{third, second, first} {
		voter.receiveCheckpoint(c)
	}
	w.wantEvents("b-1: propose vote", 1)
	w.wantEvents(fmt.Sprint("b-1: propose vote a ", second.Size), 1)
}

// TestVote_IsRateLimited: a region that seals after each entry, without waiting for certificates, cannot make others
// commit a vote for each checkpoint.
func TestVote_IsRateLimited(t *testing.T) {
	w := newWorld(t, 4, 1)
	z, b := w.regions["a"], w.nodes["b-1"]
	w.createFork(z, "fast", 1)
	b.followFork(z, "fast")
	run := func(checkpoints int) {
		for range checkpoints {
			w.growFork(z, "fast", 1)
			w.publishCheckpoint(z, w.sealFork(z, "fast").Checkpoint())
			w.deliver(func(p packet) bool { return p.to == "b-1" })
			b.syncMirror("a")
			b.region.commit()
			b.apply()
		}
	}

	run(attest.VoteBatchMax)
	if n := w.stats["propose vote"]; n != attest.VoteBatchMax {
		t.Fatalf("%d votes for an honest region's seals", n)
	}

	run(10)
	if n := w.stats["propose vote"]; n != attest.VoteBatchMax {
		t.Fatalf("%d votes at once", n)
	}

	// One vote covers all that have waited, so the rest of the pause is for four new ones.
	w.tick(5 * w.fed.Document.CheckpointGap().Milliseconds())
	b.region.commit()
	b.apply()
	run(10)

	if n := w.stats["propose vote"]; n != attest.VoteBatchMax+5 {
		t.Fatalf("%d votes after a pause that is for five", n)
	}
}

// TestRefusal_IsRateLimited: signing many bad checkpoints does not make others sign as many refusals.
func TestRefusal_IsRateLimited(t *testing.T) {
	w := newWorld(t, 4, 1)
	z, b := w.regions["a"], w.nodes["b-1"]
	z.appendAndSeal(w, 20)
	b.syncMirror("a")
	c := *z.servedLedger(w, "").checkpoints[0].Checkpoint()
	w.inFlight = nil
	bad := func(size int64) {
		bad := c
		bad.Size, bad.Root = size, z.servedLedger(w, "").root(w, size)
		b.step(attest.Received{Data: w.checkpointMessage(&bad)})
	}

	for size := int64(2); size < c.Size-1; size++ {
		bad(size)
	}

	if n := w.stats["alarm refuses"]; n != 1 {
		t.Fatalf("%d refusals within a second", n)
	}

	w.tick(attest.RefuseMillis)
	bad(c.Size - 1)
	if n := w.stats["alarm refuses"]; n != 2 {
		t.Fatalf("%d refusals after a second more", n)
	}
}

func TestRefusal_FirstIsNotDelayedAtClockZero(t *testing.T) {
	w := newWorld(t, 4, 1)
	forged := withOtherRoot(w.sealNextCheckpoint())
	b := w.nodes["b-1"]
	b.syncMirror("a")
	b.crash()

	w.now = 0
	b.start()
	w.elect(b)
	b.receiveCheckpoint(forged)
	w.wantEvents("refusal by b", 1)
}

// TestRefusal_IsValidForUnknownDivergenceCode checks that such a divergence still gives a refusal that others can read.
func TestRefusal_IsValidForUnknownDivergenceCode(t *testing.T) {
	w := newWorld(t, 4, 1)
	z, b := w.regions["a"], w.nodes["b-1"]
	z.appendAndSeal(w, 1)
	w.deliver(func(packet) bool { return true })
	b.followFork(z, "")
	b.step(attest.Diverged{Origin: "a", Code: "No such code", Detail: string(slices.Repeat([]byte("é\n"), 1000))})
	if w.stats["alarm refuses"] != 1 || w.stats[fmt.Sprintf("sent kind %d", attest.KindRefusal)] != 1 {
		t.Fatalf("counts after a divergence with an unknown code = %v, want 1 alarm and 1 refusal", w.stats)
	}
}

// TestVote_SkipsCheckpointBelowHandedOverLock: a Byzantine region reports the second uncertified checkpoint of an
// honest origin, and the others take it over. They cannot vote for the first one any more, so they must skip it.
func TestVote_SkipsCheckpointBelowHandedOverLock(t *testing.T) {
	w := newWorld(t, 4, 1, "a")
	origin := w.regions["a"]
	origin.appendAndSeal(w, 1)
	origin.appendAndSeal(w, 1)
	second, err := fsm.Query(origin.nodes[0].state, (*fsm.View).LastCheckpoint)
	w.mustSucceed(err)
	moves := []attestation.LockMove{{Origin: "a", To: checkpoint.HeadOf(second.Checkpoint())}}
	for _, z := range w.regions {
		z.log = append(z.log, fsm.EncodeTakeLocks(w.fed.Document.Version, moves))
	}

	w.runVotingRounds("a", 1000)
	if st := origin.nodes[0].machine.Status(); st.Waiting > 0 {
		t.Errorf("%d seals still wait for a certificate, want none; the last events:\n%s",
			st.Waiting, lastLines(w.transcript.String(), 12))
	}
}

// TestVote_IsNotRetriedUntilHandover: an origin that has forked can stay pending forever. Each attempt is a Raft
// command without effect.
func TestVote_IsNotRetriedUntilHandover(t *testing.T) {
	w := newWorld(t, 4, 1, "a")
	origin := w.regions["a"]
	origin.appendAndSeal(w, 1)
	run := func() { w.runVotingRounds("a", attest.RetryMillis) }
	proposed := func() int { return strings.Count(w.transcript.String(), "b-1: propose vote a") }
	run()
	first := proposed()
	run()
	if first == 0 || proposed() != first {
		t.Errorf("region b proposed %d votes for a pending origin and later %d more, want none after the first refusal",
			first, proposed()-first)
	}

	for _, z := range w.regions {
		z.log = append(z.log, fsm.EncodeTakeLocks(w.fed.Document.Version, nil))
	}

	run()
	if st := origin.nodes[0].machine.Status(); st.Waiting > 0 || st.Size == 0 {
		t.Errorf("after the handover, %d seals wait and %d entries are attested; the last events:\n%s",
			st.Waiting, st.Size, lastLines(w.transcript.String(), 12))
	}
}

// TestVote_ResumesAfterPruningIfLockHasHashes: region d is offline while all prune the ledger of a. Then the quorum
// needs d, and somebody replays the messages of the first day. If d's lock is older than all hashes, its operators must
// confirm a checkpoint.
func TestVote_ResumesAfterPruningIfLockHasHashes(t *testing.T) {
	for name, days := range map[string]int{"its lock has hashes": 4, "its lock has none": testregion.HashDays} {
		t.Run(name, func(t *testing.T) {
			w := newWorldOf(t, fsmtest.New(4, 1, fsmtest.OpenRegistration, fsmtest.Unlimited, fsmtest.ShortHistory), 1)
			origin := w.nodes["a-1"]
			offline := w.nodes["d-1"]
			advanceDay := func(entries int) {
				w.now += fsmtest.DayMillis
				origin.region.appendAndSeal(w, entries)
				w.runVotingRounds("a", 1000)
			}

			advanceDay(1)
			firstDay := slices.Clone(w.sent)
			lock := offline.lockSize("a")
			offline.crash()
			for range 4 {
				advanceDay(ledger.TileWidth / 4)
			}
			for range days {
				advanceDay(1)
			}

			offline.start()
			offline.syncMirror("a")
			w.pruneEverywhere(origin)
			w.mustSucceed(offline.Mirror("a", func(v *fsm.View) error {
				_, err := v.Ledger().Root(lock)
				if first, _ := v.FirstCheckpoint(); first == 0 || (err != nil) != (days == testregion.HashDays) {
					t.Fatalf("the test does not test: seals begin at %d, and the lock's root gives %v", first, err)
				}
				return nil
			}))

			w.nodes["c-1"].crash()
			w.elect(offline)
			for _, n := range w.allNodes() {
				for _, p := range firstDay {
					n.step(attest.Received{Data: p.data})
				}
			}
			advanceDay(1)

			if days == testregion.HashDays {
				if offline.lockSize("a") != lock || !strings.Contains(w.transcript.String(), "bizra region lock") {
					t.Errorf("the lock has moved from %d to %d, want an alarm instead; the last events:\n%s",
						lock, offline.lockSize("a"), lastLines(w.transcript.String(), 12))
				}
				return
			}
			if got := origin.machine.Status().Size; got != origin.state.Size() || strings.Contains(w.transcript.String(), "ALARM") {
				t.Errorf("%d of %d entries are attested, want all and no alarm (%v); the last events:\n%s",
					got, origin.state.Size(), w.stats, lastLines(w.transcript.String(), 12))
			}
		})
	}
}

// TestAdvanceLock_KeepsLockOfSlowRegionRecent: region d follows the ledger of a, but gets each certificate before it
// can vote.
func TestAdvanceLock_KeepsLockOfSlowRegionRecent(t *testing.T) {
	w := newWorldOf(t, fsmtest.New(4, 1, fsmtest.OpenRegistration, fsmtest.Unlimited, fsmtest.ShortHistory), 1)
	origin := w.nodes["a-1"]
	slow := w.nodes["d-1"]
	origin.region.appendAndSeal(w, 1)
	w.runVotingRounds("a", 1000)
	voted := slow.lockSize("a")

	slow.crash()
	for range 5 {
		w.now += fsmtest.DayMillis
		origin.region.appendAndSeal(w, 1)
		w.runVotingRounds("a", 1000)
	}

	slow.start()
	slow.syncMirror("a")
	w.pruneEverywhere(origin)
	w.elect(slow)
	w.runVotingRounds("a", 1000)

	lock, err := fsm.Query(slow.state, func(v *fsm.View) (*attestation.Lock, error) { return v.Attestation().Lock("a") })
	w.mustSucceed(err)
	if voted == 0 || lock.Head.Size != origin.state.Size() || len(lock.Votes) != 1 {
		t.Errorf("the lock moved from %d to %d entries with %d votes, want to %d with only the first vote",
			voted, lock.Head.Size, len(lock.Votes), origin.state.Size())
	}
}

// pruneEverywhere prunes a node's ledger and all its mirrors as far as possible.
func (w *world) pruneEverywhere(origin *node) {
	certificates := w.certs[origin.region.name]
	for _, n := range w.allNodes() {
		m := n.state
		if n != origin {
			m = n.mirrors[origin.region.name].state
		}
		_, err := m.ApplyCertificate(certificates[len(certificates)-1])
		w.mustSucceed(err)
		w.mustSucceed(m.Prune(w.t.Context(), m.Size()))
	}
}

func TestVote_ImportedMirrorStartsAtVerifiedCheckpoint(t *testing.T) {
	w := newWorldOf(t, fsmtest.New(4, 1, fsmtest.OpenRegistration, fsmtest.Unlimited), 1)
	origin := w.nodes["a-1"]
	voter := w.nodes["d-1"]
	for range 2 {
		origin.region.appendAndSeal(w, 1)
		w.runVotingRounds("a", 1000)
	}
	votes := func() int {
		lock, err := fsm.Query(voter.state, func(v *fsm.View) (*attestation.Lock, error) { return v.Attestation().Lock("a") })
		w.mustSucceed(err)
		return len(lock.Votes)
	}
	before := votes()

	// The world lists the checkpoints of each mirror from the first one on, which an import lacks.
	mirror := testregion.NewImportedMirror(t, "a", origin.state)
	w.sources[mirror] = sourceOf(w, voter.mirrors["a"].state)
	w.sources[mirror].state = mirror
	voter.mirrors["a"].state = mirror

	w.nodes["c-1"].crash()
	for range 2 {
		origin.region.appendAndSeal(w, 1)
		w.runVotingRounds("a", 1000)
	}
	if got := votes() - before; got != 0 {
		t.Fatalf("the unverified mirror has caused %d votes", got)
	}

	w.mustSucceed(mirror.RecordVerification(fsm.Verification{Version: 1, Size: origin.state.Size()}))
	voter.step(attest.Executed{Origin: "a"})
	w.runVotingRounds("a", 1000)

	attested := origin.machine.Status().Size == origin.state.Size()
	if got := votes() - before; got != 1 || !attested || strings.Contains(w.transcript.String(), "ALARM") {
		t.Errorf("got %d votes, want one that certifies the last seal, and no alarm; the last events:\n%s",
			got, lastLines(w.transcript.String(), 12))
	}
}

// The backlog is full and d is down. A faulty peer has omitted the last checkpoint from the mirror of b.
func TestVote_ResumesAfterMirrorMissedLastCheckpointOfBacklog(t *testing.T) {
	w := newWorld(t, 4, 1)
	w.nodes["d-1"].crash()
	origin, b := w.regions["a"], w.nodes["b-1"]
	for range fsm.UncertifiedCheckpointsMax {
		w.sealNextCheckpoint()
	}
	origin.appendAndSeal(w, 1) // withheld
	b.followFork(origin, "")

	// Only the mirror of b is fed by hand, with all checkpoints but that one.
	feed := func() {
		served := origin.servedLedger(w, "")
		checkpoints := slices.Delete(slices.Clone(served.checkpoints), fsm.UncertifiedCheckpointsMax-1, fsm.UncertifiedCheckpointsMax)
		_, err := replayInto(b.mirrors["a"].state, &ledgerSource{entries: served.entries, checkpoints: checkpoints}, w.now)
		w.mustSucceed(err)
		for _, unsigned := range checkpoints {
			w.replayed["b "+string(unsigned.Body())] = true
		}
		b.step(attest.Executed{Origin: "a"})
	}

	for _, wantCertified := range []bool{false, true} {
		for range 4 {
			w.deliver(func(packet) bool { return true })
			feed()
			w.nodes["c-1"].syncMirror("a")
			for _, z := range w.regions {
				z.commit()
				z.applyAll()
			}
		}
		if got := w.nodes["a-1"].machine.Status().Size > 0; got != wantCertified {
			t.Fatalf("certified = %v, want %v; the last events:\n%s", got, wantCertified, lastLines(w.transcript.String(), 12))
		}

		w.now += 60_000
		origin.appendAndSeal(w, 1)
	}
}

package sim

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	snapshots "github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

func (w *testbed) wantCertificate(t *testing.T, origin string) {
	t.Helper()
	w.awaitAttested(t, 5*time.Minute, origin, w.mustSubmit(t, origin, 1))
}

func pruningVoters(regions int) func(*world.Config) {
	return func(c *world.Config) {
		pruningRegions(regions)(c)
		c.ReadReplicas = 0
		c.NoMemo = true
	}
}

// The only snapshot of a is certified by a alone, and the next certificate needs c.
func TestStateSync_PrunedInitialRegionAddsRegionsWithoutPause(t *testing.T) {
	withTestbed(t, pruningVoters(1), func(t *testing.T, w *testbed) {
		w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 1))
		w.appendAndPruneTile(t, 6)

		for _, name := range []string{"b", "c", "d"} {
			region := w.NewRegion(name)
			w.adoptDocument(t, func(d *federation.Document) { d.Regions = append(d.Regions, region) })
			w.startNewRegion(t, name)
			if name != "b" {
				w.wantCertificate(t, "a")
			}
		}

		// So far a, b and c were a quorum, so d may still be importing the snapshot.
		check.NoError(t, w.Nodes("b")[0].Stop())
		w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 1))
		check.NoError(t, world.StartStopped(w.Nodes("b")))

		w.wantAllPrunedWithoutAlarm(t)
	})
}

// All are honest. Region c is away for a week. Meanwhile d leaves, and a changes its keys.
func TestStateSync_RegionAwayDuringTwoKeyChangesCosignsAgain(t *testing.T) {
	withTestbed(t, pruningVoters(4), func(t *testing.T, w *testbed) {
		w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 1))
		check.NoError(t, w.Nodes("c")[0].Stop())
		w.appendAndPruneTile(t, 6)
		w.adoptDocument(t, func(d *federation.Document) { d.RemoveRegion("d") })
		w.adoptDocument(t, func(d *federation.Document) { w.setNewKeys(t, d, "a") })
		check.NoError(t, world.StartStopped(w.Nodes("c")))
		w.wantCertificate(t, "a")
	})
}

// Region c is away for a week, and d lies: it votes on documents, but withholds its cosignatures. It asks for new keys,
// and so does b. Then c returns, and d stops. If b has also lost its mirror, only a knows the state.
// The votes of b are from two changes ago, when retired keys could have deceived it, so operators must confirm.
func TestStateSync_SurvivesLiarRetiringSnapshotSigners(t *testing.T) {
	for name, losesMirror := range map[string]bool{"b has its mirror": false, "b has only its votes": true} {
		t.Run(name, func(t *testing.T) {
			withTestbed(t, pruningVoters(4), func(t *testing.T, w *testbed) {
				w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 1))
				check.NoError(t, w.Nodes("c")[0].Stop())
				w.appendAndPruneTile(t, 6)

				w.makeByzantine("d").Silent.Store(true)
				w.adoptDocument(t, func(d *federation.Document) { w.setNewKeys(t, d, "d") })
				w.adoptDocument(t, func(d *federation.Document) { w.setNewKeys(t, d, "b") })

				check.NoError(t, w.Nodes("d")[0].Stop())
				if losesMirror {
					check.NoError(t, w.Nodes("b")[0].RestartWithoutMirror(t.Context(), "a"))
				}
				check.NoError(t, world.StartStopped(w.Nodes("c")))
				if losesMirror {
					w.confirmStateAfterAlarm(t, "b", "a")
				}

				// Without the report of d, only two are complete. So c cannot vote for a or b until d is removed.
				w.wantCertificate(t, "c")
				w.adoptDocument(t, func(d *federation.Document) { d.RemoveRegion("d") })
				w.wantCertificate(t, "a")
				w.wantCertificate(t, "b")
			})
		})
	}
}

// confirmStateAfterAlarm follows the runbook "A state is unverified".
func (w *testbed) confirmStateAfterAlarm(t *testing.T, region, origin string) {
	t.Helper()
	w.mustSubmit(t, origin, 1)
	w.awaitUnproven(t, region, origin)

	status := w.statusOf(t, region, origin)
	if status.Unverified == "" || status.Diverged != "" {
		t.Fatalf("got the status %+v, want an unverified state and no divergence", status)
	}

	state, err := checkpoint.ParseStateID(status.Unverified)
	check.NoError(t, err)
	w.submitConfirmation(t, region, origin, operate.ConfirmState(&client.Policy{}, origin, state).Data)
}

// The operators choose the kept entries before a writes its next snapshot, and a offers only the latest one.
func TestStateSync_ReadmitsPrunedRegionWithLaterSnapshot(t *testing.T) {
	withTestbed(t, pruningVoters(4), func(t *testing.T, w *testbed) {
		w.wantCertificate(t, "a")
		w.appendAndPruneTile(t, 6)
		keeps := w.ledgerPrefixOf(t, "a")
		w.advanceDay(t)

		w.adoptDocument(t, func(d *federation.Document) { w.setReadmission(t, d, "a", keeps) })
		w.wantCertificate(t, "a")
		w.wantAllPrunedWithoutAlarm(t)
	})
}

// No signer of the snapshot of a still has its key, and the readmission ends all mirrors of a and all votes for it.
// Besides a, only the set-aside mirrors know the state.
func TestStateSync_ReadmitsPrunedRegionAfterOthersRotatedKeys(t *testing.T) {
	withTestbed(t, pruningVoters(4), func(t *testing.T, w *testbed) {
		w.wantCertificate(t, "a")
		w.appendAndPruneTile(t, 6)
		keeps := w.ledgerPrefixOf(t, "a")
		w.stopRegions(t, "a")

		others := []string{"b", "c", "d"}
		for _, name := range others {
			w.rotateKeys(t, name)
		}
		w.adoptDocument(t, func(d *federation.Document) { w.setReadmission(t, d, "a", keeps) })
		w.sleepAndAudit(t, 10*time.Second)
		w.wantMirrorsOfASetAside(t, others...)
		w.wantSnapshotOfAUnder(t, 1)

		w.startRegions(t, "a")
		w.awaitHandover(t, "a")
		w.wantCertificate(t, "a")
	})
}

// Region b has voted under the new keys, but a has no certificate under them. So b needs the old snapshot, for which a
// and c can vouch.
func TestStateSync_RebuildsMirrorLostAfterFirstVoteUnderNewKeys(t *testing.T) {
	withTestbed(t, pruningVoters(4), func(t *testing.T, w *testbed) {
		w.wantCertificate(t, "a")
		w.appendAndPruneTile(t, 6)
		w.stopRegions(t, "a")
		certified := w.Auditor.Certified("a")
		w.rotateKeys(t, "d")
		w.awaitHandover(t, "b", "c", "d")

		w.stopRegions(t, "c", "d")
		w.startRegions(t, "a")
		w.awaitVoteForA(t, "b")

		// After another version with the same keys, that vote cannot become part of a certificate.
		w.stopRegions(t, "a")
		w.startRegions(t, "c", "d")
		w.adoptDocument(t, func(d *federation.Document) { d.Constitution.Thresholds.IhsanMin += 0.001 })
		w.awaitHandover(t, "b", "c", "d")
		if got := w.Auditor.Certified("a"); got != certified {
			t.Fatalf("a has %d certified entries, want the %d from before the change of keys", got, certified)
		}

		w.stopRegions(t, "d")
		check.NoError(t, w.Nodes("b")[0].RestartWithoutMirror(t.Context(), "a"))
		w.startRegions(t, "a")
		w.awaitHandover(t, "a")
		w.wantCertificate(t, "a")
	})
}

// Region a has a certificate under the new keys, but can never write its snapshot: the state at a seal does not survive
// a restart if entries follow it.
func TestStateSync_OriginRestartsBeforeFirstSnapshotUnderNewKeys(t *testing.T) {
	withTestbed(t, pruningVoters(4), func(t *testing.T, w *testbed) {
		w.wantCertificate(t, "a")
		w.appendAndPruneTile(t, 6)

		w.stopRegions(t, "a", "d")
		w.startRegions(t, "a")
		w.sleepAndAudit(t, 10*time.Second)

		files := filepath.Join(snapshots.PathOf(filepath.Join(w.Nodes("a")[0].Dir, datadir.DirState)), "*")
		earlier := check.Must(filepath.Glob(files))
		w.rotateKeys(t, "c")
		w.awaitAttestedOnAllNodes(t, time.Minute, "a", w.mustSubmit(t, "a", 1))

		w.stopRegions(t, "b")
		w.mustSubmit(t, "a", 1)
		w.stopRegions(t, "a")

		// The node writes a snapshot right after that certificate. This is its disk if it crashes before that.
		for _, file := range check.Must(filepath.Glob(files)) {
			if !slices.Contains(earlier, file) {
				check.NoError(t, os.Remove(file))
			}
		}

		w.startRegions(t, "a")
		w.sleepAndAudit(t, 10*time.Second)
		w.wantSnapshotOfAUnder(t, 1)

		check.NoError(t, w.Nodes("b")[0].RestartWithoutMirror(t.Context(), "a"))
		w.wantCertificate(t, "a")
	})
}

// No mirror of a was replayed from entry 0, so trust in its state must be carried from each key set to the next.
func TestImportedMirror_SurvivesKeyRotationsAndReadmission(t *testing.T) {
	check.E2E(t)

	withTestbed(t, pruningVoters(4), func(t *testing.T, w *testbed) {
		w.wantCertificate(t, "a")
		w.appendAndPruneTile(t, 6)

		others := []string{"b", "c", "d"}
		for _, name := range others {
			check.NoError(t, w.Nodes(name)[0].RestartWithoutMirror(t.Context(), "a"))
			if _, size := rangeOfMirrorOfA(w.Nodes(name)[0]); size > 0 {
				t.Fatalf("the lost mirror in %s has %d entries, want none", name, size)
			}
			w.awaitMirrored(t, time.Minute, "a", w.mustSubmit(t, "a", 1))
		}

		w.stopRegions(t, "d")
		for _, name := range []string{"b", "c"} {
			w.rotateKeys(t, name)
			w.wantCertificate(t, "a")
		}

		w.startRegions(t, "d")
		w.sleepAndAudit(t, 2*time.Minute)
		w.wantSnapshotOfAUnder(t, 3)

		keeps := w.ledgerPrefixOf(t, "a")
		w.adoptDocument(t, func(d *federation.Document) { w.setReadmission(t, d, "a", keeps) })
		for _, name := range w.Regions() {
			w.wantCertificate(t, name)
		}

		w.sleepAndAudit(t, 2*time.Minute)
		w.wantAllPrunedWithoutAlarm(t)
	})
}

func (w *testbed) stopRegions(t *testing.T, regions ...string) {
	t.Helper()
	for _, name := range regions {
		for _, n := range w.Nodes(name) {
			check.NoError(t, n.Stop())
		}
	}
}

func (w *testbed) startRegions(t *testing.T, regions ...string) {
	t.Helper()
	for _, name := range regions {
		check.NoError(t, world.StartStopped(w.Nodes(name)))
	}
}

func (w *testbed) rotateKeys(t *testing.T, region string) {
	t.Helper()
	w.adoptDocument(t, func(d *federation.Document) { w.setNewKeys(t, d, region) })
}

// awaitHandover waits until regions have adopted the latest document and taken over the locks.
func (w *testbed) awaitHandover(t *testing.T, regions ...string) {
	t.Helper()
	for _, name := range regions {
		w.waitFor(t, 5*time.Minute, name+" to finish the handover", func() bool { return w.hasFinishedHandover(name) })
	}
}

// awaitVoteForA waits until a region has voted for a under the latest document.
func (w *testbed) awaitVoteForA(t *testing.T, region string) {
	t.Helper()
	w.waitFor(t, 2*time.Minute, region+" to vote for a", func() (voted bool) {
		check.NoError(t, w.Nodes(region)[0].Read(func(v *fsm.View) error {
			lock, err := v.Attestation().Lock("a")
			check.NoError(t, err)
			vote, err := lock.LastVote()
			voted = err == nil && vote.Document == w.Fed.Document.Version
			return err
		}))
		return voted
	})
}

func (w *testbed) wantMirrorsOfASetAside(t *testing.T, regions ...string) {
	t.Helper()
	for _, name := range regions {
		status, err := w.Nodes(name)[0].Running().Status()
		check.NoError(t, err)
		if !slices.ContainsFunc(status.SetAside, func(s wire.SetAside) bool { return s.Region == "a" }) {
			t.Fatalf("%s has set aside %+v, want its mirror of a", name, status.SetAside)
		}
	}
}

// wantSnapshotOfAUnder checks which version of the document the latest snapshot of a's voter names.
func (w *testbed) wantSnapshotOfAUnder(t *testing.T, version int64) {
	t.Helper()
	state := filepath.Join(w.Nodes("a")[0].Dir, datadir.DirState)
	list, err := snapshots.NewDir(snapshots.PathOf(state)).List()
	check.NoError(t, err)
	if len(list) == 0 || list[len(list)-1].Document != version {
		t.Fatalf("a has the snapshots %+v, want the latest under version %d", list, version)
	}
}

package sim

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	snapshots "github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// appendAndPruneTile appends a tile of entries in region a, and lets days pass in which its voter must prune them.
func (w *testbed) appendAndPruneTile(t *testing.T, days int) {
	t.Helper()
	var proofs [][]byte
	for i := range ledger.TileWidth {
		proofs = append(proofs, w.SignSessionOpen("a", fmt.Sprint("tile", i)))
	}
	_, err := w.Leader("a").Running().Submit(t.Context(), proofs)
	check.NoError(t, err)

	for range days {
		w.advanceDay(t)
	}

	check.NoError(t, w.Leader("a").Running().Read(func(v *fsm.View) error {
		first, err := v.Ledger().First()
		if first == 0 {
			t.Errorf("region a has pruned nothing after %d days", days)
		}
		return err
	}))
}

// wantAllPrunedWithoutAlarm checks every running replica of region a's ledger.
func (w *testbed) wantAllPrunedWithoutAlarm(t *testing.T) {
	t.Helper()
	check.NoError(t, w.EachLedger("a", func(n *world.Node, v *fsm.View) error {
		first, err := v.Ledger().First()
		if first == 0 {
			t.Errorf("%s has the ledger of a from entry 0 on, want it pruned", n.Name())
		}
		return err
	}))

	if len(w.Auditor.Raised()) > 0 {
		t.Errorf("got the alarms %+v, want none", w.Auditor.Raised())
	}
}

// After 30 days, the hashes that prove the region's lock are pruned too.
func TestStateSync_RegionAwayDuringPruningCosignsAgain(t *testing.T) {
	check.E2E(t)

	for _, days := range []int{6, 30} {
		t.Run(fmt.Sprint(days, " days"), func(t *testing.T) {
			withTestbed(t, pruningRegions(4), func(t *testing.T, w *testbed) {
				w.awaitAttestedOnAllNodes(t, time.Minute, "a", w.mustSubmit(t, "a", 1))
				replica := w.Nodes("a")[1]
				away := append([]*world.Node{replica}, w.Nodes("d")...)
				for _, n := range away {
					check.NoError(t, n.Stop())
				}
				w.appendAndPruneTile(t, days)

				// From now on, a certificate needs the region that was away.
				check.NoError(t, w.Nodes("c")[0].Stop())
				last := w.mustSubmit(t, "a", 1)
				check.NoError(t, world.StartStopped(away))

				w.waitFor(t, time.Minute, "the read replica to be ready", func() bool { return replica.Running().NotReady() == "" })
				check.NoError(t, replica.Running().Read(func(v *fsm.View) error {
					_, err := v.Entry(last)
					return err
				}))

				// After 30 days, nobody has the hashes of d's lock on a.
				if days == 30 {
					w.confirmAfterAlarm(t, "d", "a", "b")
				}

				w.awaitAttestedOnAllNodes(t, 2*time.Minute, "a", last)
				w.awaitAttested(t, time.Minute, "d", w.mustSubmit(t, "d", 1))
				w.wantAllPrunedWithoutAlarm(t)
			})
		})
	}
}

// confirmAfterAlarm follows the runbook "A region needs a confirmation". The operators of a region wait for the alarm
// about an origin, and confirm the certificate that a third region reports.
func (w *testbed) confirmAfterAlarm(t *testing.T, region, origin, informant string) {
	t.Helper()
	w.awaitUnproven(t, region, origin)

	stuck := w.statusOf(t, region, origin)
	w.sleepAndAudit(t, 3*time.Minute)
	if now := w.statusOf(t, region, origin); now.Lock != stuck.Lock || now.Size != stuck.Size {
		t.Fatalf("without a confirmation, the status went from %+v to %+v", stuck, now)
	}

	certified := w.statusOf(t, informant, origin).Certificate
	w.submitConfirmation(t, region, origin, map[string]any{"replaces": stuck.Lock, "checkpoint": certified})
}

// statusOf returns what the leader of a region reports about an origin.
func (w *testbed) statusOf(t *testing.T, region, origin string) wire.RegionStatus {
	t.Helper()
	status, err := w.Leader(region).Running().Status()
	check.NoError(t, err)
	i := slices.IndexFunc(status.Regions, func(r wire.RegionStatus) bool { return r.Region == origin })
	return status.Regions[i]
}

func (w *testbed) awaitUnproven(t *testing.T, region, origin string) {
	t.Helper()
	w.waitFor(t, 2*time.Minute, "the alarm that the ledger is unproven", func() bool {
		return w.findAlarm(attest.AlarmUnproven, region, origin) != nil
	})
}

// submitConfirmation completes and submits the data of region.confirm, and forgets the alarms that have asked for it.
func (w *testbed) submitConfirmation(t *testing.T, region, origin string, data map[string]any) {
	t.Helper()
	data["region"] = region
	data["origin"] = origin
	data["document"] = fmt.Sprintf("%x", w.Fed.Document.Digest())

	var proof []byte
	w.WithOperator(region, func(operator *fsmtest.Sender) {
		proof = operator.Sign(action.RegionConfirm, data, "").Canonical()
	})
	check.NoError(t, world.Refusal(w.Leader(region).Submit(t.Context(), proof)))

	w.Auditor.Excuse(attest.AlarmUnproven, region, origin)
	w.Auditor.Excuse(attest.AlarmRefused, origin, region)
}

// In each case, no certificate is possible without the new region, so it must start from an earlier snapshot.
func TestStateSync_RegionJoinsPrunedFederation(t *testing.T) {
	for _, regions := range []int{1, 2} {
		t.Run(fmt.Sprint("of ", regions), func(t *testing.T) {
			if regions > 1 {
				check.E2E(t)
			}

			withTestbed(t, pruningRegions(regions), func(t *testing.T, w *testbed) {
				w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 1))
				w.appendAndPruneTile(t, 6)

				region := w.NewRegion("new")
				w.adoptDocument(t, func(d *federation.Document) { d.Regions = append(d.Regions, region) })
				w.startNewRegion(t, "new")

				w.awaitAttested(t, 2*time.Minute, "a", w.mustSubmit(t, "a", 1))
				w.awaitAttested(t, 2*time.Minute, "new", w.mustSubmit(t, "new", 1))
				w.wantAllPrunedWithoutAlarm(t)
			})
		})
	}
}

// The entry that names the new voter is pruned, and the read replica's ledger knows only the bootstrap voter.
func TestStateSync_ReadReplicaFollowsNewVoterAfterPruning(t *testing.T) {
	twoReplicas := func(c *world.Config) {
		pruningRegions(1)(c)
		c.ReadReplicas = 2
	}
	withTestbed(t, twoReplicas, func(t *testing.T, w *testbed) {
		bootstrapVoter, heir, replica := w.Nodes("a")[0], w.Nodes("a")[1], w.Nodes("a")[2]
		w.awaitAttestedOnAllNodes(t, time.Minute, "a", w.mustSubmit(t, "a", 1))
		check.NoError(t, replica.Stop())

		check.NoError(t, world.Refusal(bootstrapVoter.Submit(t.Context(), w.voterProof(action.VoterReplace, bootstrapVoter, heir.Key))))
		w.sleepAndAudit(t, 20*time.Second)
		(&grownRegion{testbed: w, t: t, bootstrapVoter: bootstrapVoter, laterVoters: []*world.Node{heir}}).stopBootstrapVoter()
		w.appendAndPruneTile(t, 6)

		check.NoError(t, world.StartStopped([]*world.Node{replica}))
		w.waitFor(t, 15*time.Minute, "the read replica to be ready", func() bool { return replica.Running().NotReady() == "" })
		w.wantAllPrunedWithoutAlarm(t)
	})
}

// The others mirror a new generation from scratch, and it gets no certificate before they have done so.
func TestStateSync_ReadmitsPrunedRegion(t *testing.T) {
	withTestbed(t, pruningRegions(4), func(t *testing.T, w *testbed) {
		w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 1))
		w.appendAndPruneTile(t, 6)

		keeps := w.ledgerPrefixOf(t, "a")
		w.adoptDocument(t, func(d *federation.Document) { w.setReadmission(t, d, "a", keeps) })

		w.awaitAttested(t, 2*time.Minute, "a", w.mustSubmit(t, "a", 1))
		w.wantAllPrunedWithoutAlarm(t)
	})
}

// When the region returns, every certificate needs its vote, and one signer of the latest snapshot has left.
func TestStateSync_RegionAwayDuringRemovalCosignsAgain(t *testing.T) {
	check.E2E(t)
	withTestbed(t, pruningRegions(4), func(t *testing.T, w *testbed) {
		w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 1))
		away := w.Nodes("c")
		for _, n := range away {
			check.NoError(t, n.Stop())
		}

		w.appendAndPruneTile(t, 6)
		w.adoptDocument(t, func(d *federation.Document) { d.RemoveRegion("d") })
		check.NoError(t, world.StartStopped(away))

		w.awaitAttested(t, 5*time.Minute, "a", w.mustSubmit(t, "a", 1))
	})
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
	check.E2E(t)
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
	check.E2E(t)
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
	check.E2E(t)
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

// Region a has a certificate under the new keys, but can never write its snapshot: the state at a checkpoint does not
// survive a restart if entries follow it.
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

package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// pruningRegions configures regions of one voter and one member, which keep entries for two days.
func pruningRegions(regions int) func(*world.Config) {
	return func(c *world.Config) {
		c.Regions = regions
		c.Voters = 1
		c.ReadReplicas = 1
		c.OwnLedgers = true
		c.Prunes = true
		c.Change = func(d *federation.Document) {
			fsmtest.OpenRegistration(d)
			fsmtest.ShortHistory(d)
		}
	}
}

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

				w.waitFor(t, time.Minute, "the member to be ready", func() bool { return replica.Running().NotReady() == "" })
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

// The entry that names the new voter is pruned, and the member's ledger knows only the founder.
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
		w.waitFor(t, 15*time.Minute, "the member to be ready", func() bool { return replica.Running().NotReady() == "" })
		w.wantAllPrunedWithoutAlarm(t)
	})
}

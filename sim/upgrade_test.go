package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/internal/world"
)

// upgradeNode restarts a node with a program that knows one more state version, in which sessions cannot be branched.
func (w *testbed) upgradeNode(t *testing.T, n *world.Node) {
	t.Helper()
	if err := n.Stop(); err != nil {
		t.Fatal(err)
	}
	n.StateVersions = w.Auditor.StateVersions
	if err := n.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.waitFor(t, time.Minute, n.Name()+" to be ready", func() bool { return n.Running().NotReady() == "" })
}

// upgradeRegion upgrades a region's voters one after the other, with proofs and certificates in between.
func (w *testbed) upgradeRegion(t *testing.T, region string) {
	t.Helper()
	for _, n := range w.Voters(region) {
		w.upgradeNode(t, n)
		w.awaitAttested(t, time.Minute, region, w.mustSubmit(t, region, 2))
	}
}

// submitBranch opens a session and tries to branch it.
func (w *testbed) submitBranch(t *testing.T, region string) fsm.Receipt {
	t.Helper()
	opened, err := w.Submit(t.Context(), w.Leader(region))
	if err != nil {
		t.Fatal(err)
	}

	agent := w.Agent(region)
	agent.NowMillis = w.WallMillis()
	outcomes, err := w.Leader(region).Running().Submit(t.Context(), [][]byte{
		agent.Sign("session.branch", map[string]any{"session": opened.Session, "name": "b"}, opened.Head).Canonical(),
	})
	if err != nil || outcomes[0].Reject != nil {
		t.Fatalf("submit a branch: %v, %+v; want a receipt", err, outcomes)
	}
	return outcomes[0].Receipt
}

// usesStateVersion reports whether a state version is active at all running voters of a region.
func (w *testbed) usesStateVersion(region string, version int64) bool {
	return !slices.ContainsFunc(w.Voters(region), func(n *world.Node) bool {
		has := int64(0)
		_ = n.Read(func(v *fsm.View) error { has = v.StateVersion(); return nil })
		return has != version
	})
}

func (w *testbed) versionStatus(t *testing.T, n *world.Node) outcome.StateVersionStatus {
	t.Helper()
	s, err := n.Running().Status()
	if err != nil {
		t.Fatal(err)
	}
	return s.StateVersion
}

// TestRollingUpgrade upgrades a federation node by node. A region uses the next state version once all its voters and a
// quorum of the regions know it. Nodes that are late are named before. Later they stop, and say what to do.
func TestRollingUpgrade(t *testing.T) {
	const next = fsm.LatestStateVersion + 1
	change := func(c *world.Config) {
		c.OwnLedgers, c.ReadReplicas = true, 1
	}
	withTestbed(t, change, func(t *testing.T, w *testbed) {
		upgraded := fsm.StateVersion{Number: next, Retired: []string{"session.branch"}}
		w.Auditor.StateVersions = append(fsm.KnownStateVersions(), upgraded)

		if r := w.submitBranch(t, "a"); r.Code != pci.Success {
			t.Fatalf("before the upgrade a session cannot be branched: %+v", r)
		}
		first := w.Voters("a")[0]
		w.upgradeNode(t, first)
		w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 2))
		if s := w.versionStatus(t, w.Voters("a")[1]); s.Newer != next {
			t.Errorf("a voter that was not upgraded does not know that it must be: %+v", s)
		}
		w.upgradeRegion(t, "a")
		w.upgradeRegion(t, "b")
		w.sleepAndAudit(t, 2*time.Minute)
		if s := w.versionStatus(t, w.Leader("a")); s.Active != fsm.LatestStateVersion || s.Known != next || !slices.Equal(s.WaitsFor, []string{"region c", "region d"}) {
			t.Errorf("with two regions of four: %+v", s)
		}

		w.upgradeRegion(t, "c")
		w.waitFor(t, 3*time.Minute, "a, b and c to use the next version", func() bool {
			return w.usesStateVersion("a", next) && w.usesStateVersion("b", next) && w.usesStateVersion("c", next)
		})
		if r := w.submitBranch(t, "a"); r.Code != pci.RejectSchema || !strings.Contains(r.Reason, "not supported by state version") {
			t.Errorf("the next version still branches sessions: %+v", r)
		}
		w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 2))

		replica := w.Nodes("a")[3]
		w.waitFor(t, time.Minute, "the read replica that is late to stop", func() bool {
			return replica.Running().Failure() != nil
		})
		if why := replica.Running().Failure().Error(); !strings.Contains(why, "install bizra sim or newer") || strings.Contains(why, "diverged") {
			t.Errorf("the read replica says %q, want only the advice to upgrade", why)
		}
		if !fsm.IsVersionUnknown(replica.Running().Failure()) {
			t.Error("the read replica's error is no VersionError, so `bizra node` would exit with the wrong code")
		}
		w.checkOutdatedRegion(t, "d", "a")

		// The other regions form a quorum, so no checkpoint is late.
		w.waitFor(t, 90*time.Second, "a to report that d is not signing", func() bool {
			status, err := w.Leader("a").Running().Status()
			return err == nil && slices.Equal(status.MissingRegions(), []string{"d"})
		})

		// A restarted voter executes entries of both versions, and so does the auditor.
		if err := w.Voters("a")[1].Crash(); err != nil {
			t.Fatal(err)
		}
		w.upgradeNode(t, w.Voters("a")[1])
		w.upgradeNode(t, replica)
		w.upgradeRegion(t, "d")
		last := w.mustSubmit(t, "a", 1)
		w.awaitAttested(t, time.Minute, "a", last)
		w.awaitMirrored(t, time.Minute, "a", last)
		w.waitFor(t, 3*time.Minute, "d to use the next version", func() bool { return w.usesStateVersion("d", next) })
	})
}

// checkOutdatedRegion checks a region that was not upgraded. It continues, says why it no longer executes another
// region's ledger, and does not blame that region.
func (w *testbed) checkOutdatedRegion(t *testing.T, late, of string) {
	t.Helper()
	w.awaitAttested(t, time.Minute, late, w.mustSubmit(t, late, 2))
	for _, n := range w.Voters(late) {
		s, err := n.Running().Status()
		if err != nil {
			t.Fatal(err)
		}
		at := slices.IndexFunc(s.Regions, func(r wire.RegionStatus) bool { return r.Region == of })
		if r := s.Regions[at]; r.Blamed != "" || r.Diverged != "" || r.Refusal != "" || !strings.Contains(r.Refused, "install bizra sim or newer") {
			t.Errorf("%s says of region %s: %+v", n.Name(), of, r)
		}
	}
}

package sim

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/invariant"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/report"
	"github.com/bizra/bizra/test/kit/check"
)

// attestationStatus returns the attestation status of a running voter.
func attestationStatus(n *world.Node) attest.MachineStatus {
	up := n.Running()
	if up == nil {
		return attest.MachineStatus{}
	}
	return up.AttestStatus()
}

// isAttested reports whether a certificate covers the entry at an index. The certificate may be known to a single node.
func (w *testbed) isAttested(region string, index int64) bool {
	return w.Auditor.Certified(region) > index
}

// enableMarkets can be used as [world.Config.Change]. It gives every region a market. Operators then have to register
// the agents.
func enableMarkets(d *federation.Document) {
	d.Constitution.Limits.OpenRegistration = false
	fsmtest.Market(d)
}

// submitToFirstVoter submits a proof to a region's first voter, which must accept it.
func (w *testbed) submitToFirstVoter(ctx context.Context, region string, proof *pci.Envelope) error {
	if err := world.Refusal(w.Voters(region)[0].Submit(ctx, proof.Canonical())); err != nil {
		return fmt.Errorf("submit %s to %s: %w", proof.Payload.Action, region, err)
	}
	return nil
}

// findAlarm returns an alarm that one region has raised about another, or nil.
func (w *testbed) findAlarm(kind attest.AlarmKind, by, about string) *invariant.Alarm {
	for _, alarm := range w.Auditor.Raised() {
		if alarm.Kind == kind && alarm.By == by && alarm.About == about {
			return &alarm
		}
	}
	return nil
}

// countChecks returns how often the auditor has checked an invariant.
func (w *testbed) countChecks(name string) int {
	for _, i := range w.Auditor.Invariants() {
		if i.Name() == name {
			return i.Checks()
		}
	}
	return 0
}

// TestMain collects garbage as rarely as cmd/bizra-sim. With the default, a fifth of the time is spent on it.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	m.Run()
}

// withTestbed runs a test on a world in virtual time, and audits the world at the end.
func withTestbed(t *testing.T, change func(*world.Config), run func(t *testing.T, w *testbed)) {
	t.Helper()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		cfg := world.Config{Dir: dir}
		if os.Getenv("SIM_LOG") != "" {
			cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
		}
		if change != nil {
			change(&cfg)
		}

		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()

		start := time.Now()
		w, err := startTestbed(ctx, cfg)
		if err != nil {
			t.Fatal(err)
		}

		t.Logf("bootstrapped after %v with %d goroutines", time.Since(start), runtime.NumGoroutine())
		defer func() {
			if err := w.Auditor.Audit(); err != nil {
				t.Error(err)
			}
			for _, i := range w.Auditor.Invariants() {
				t.Logf("%s: checked %d times", i.Name(), i.Checks())
			}
			if err := w.Close(); err != nil {
				t.Error(err)
			}
		}()

		run(t, w)
	})
}

// fewerVotersInFirstTier gives each region one voter in the first tier, and three in the second.
func fewerVotersInFirstTier(c *world.Config) { c.Voters = check.ByTier(1, 3) }

// withOwnLedgers is like withTestbed, but each node executes every ledger itself. [TestScenarios] runs the same faults
// with shared results.
func withOwnLedgers(t *testing.T, change func(*world.Config), run func(t *testing.T, w *testbed)) {
	t.Helper()
	withTestbed(t, func(c *world.Config) {
		if change != nil {
			change(c)
		}
		c.OwnLedgers = true
	}, run)
}

// pruningRegions configures regions of one voter and one read replica, which keep entries for two days.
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

// pruningVoters is like pruningRegions, but without read replicas, and each voter computes everything itself.
func pruningVoters(regions int) func(*world.Config) {
	return func(c *world.Config) {
		pruningRegions(regions)(c)
		c.ReadReplicas = 0
		c.NoMemo = true
	}
}

// unprunedRegions configures four regions that keep all entries, and in which each voter computes everything itself.
func unprunedRegions(voters int) func(*world.Config) {
	return func(c *world.Config) {
		pruningVoters(4)(c)
		c.Voters = voters
		c.Prunes = false
	}
}

func oneVoterRegions(regions int) func(*world.Config) {
	return func(c *world.Config) {
		unprunedRegions(1)(c)
		c.Regions = regions
	}
}

// setIsolated cuts or restores all links between some regions and the others.
func (w *testbed) setIsolated(isolated bool, regions ...string) {
	key := fmt.Sprint("cut off ", regions)
	if !isolated {
		w.Partition(key, nil)
		return
	}
	w.Partition(key, func(from, to *world.Node) bool {
		return slices.Contains(regions, from.Region) != slices.Contains(regions, to.Region)
	})
}

// runningNodesReady reports whether every running node is ready. The error is the failure of one that is not.
func (w *testbed) runningNodesReady() (bool, error) {
	for _, n := range w.All() {
		if x := n.Running(); x != nil && x.NotReady() != "" {
			return false, x.Failure()
		}
	}
	return true, nil
}

// mustSubmit submits n proofs to a region's leader and returns the index of the last entry.
func (w *testbed) mustSubmit(t *testing.T, region string, n int) (last int64) {
	t.Helper()
	for range n {
		w.waitFor(t, 30*time.Second, region+" to have a leader", func() bool { return w.Leader(region) != nil })
		rec, err := w.Submit(t.Context(), w.Leader(region))
		if err != nil {
			t.Fatal(err)
		}
		last = rec.Index
	}
	return last
}

// waitFor polls in virtual time until holds returns true. After the limit, it logs the status of each node and fails
// the test.
func (w *testbed) waitFor(t *testing.T, limit time.Duration, what string, holds func() bool) {
	t.Helper()
	err := w.Within(t.Context(), limit, what, func() (bool, error) { return holds(), nil })
	if err == nil {
		return
	}

	for _, n := range w.All() {
		if n.Running() != nil {
			t.Logf("%s: %+v, local only %v", n.Name(), attestationStatus(n), n.Running().LocalStatus().Local)
		}
	}

	t.Fatal(err)
}

// awaitAttested waits until any node has a certificate that covers an entry, and returns how long that took.
func (w *testbed) awaitAttested(t *testing.T, limit time.Duration, region string, index int64) time.Duration {
	t.Helper()
	start := time.Now()
	w.waitFor(t, limit, fmt.Sprintf("entry %d of %s to be attested", index, region), func() bool {
		return w.isAttested(region, index)
	})
	return time.Since(start)
}

// awaitAttestedOnAllNodes waits until every node of a region has a certificate that covers an entry.
func (w *testbed) awaitAttestedOnAllNodes(t *testing.T, limit time.Duration, region string, index int64) {
	t.Helper()
	w.waitFor(t, limit, fmt.Sprintf("every node of %s to know entry %d attested", region, index), func() bool {
		all := true
		for _, n := range w.Nodes(region) {
			_ = n.Read(func(v *fsm.View) error {
				size, err := v.CertifiedSize()
				all = all && err == nil && size > index
				return nil
			})
		}
		return all
	})
}

// awaitMirrored waits until every voter of the other regions has re-executed an entry.
func (w *testbed) awaitMirrored(t *testing.T, limit time.Duration, region string, index int64) {
	t.Helper()
	w.waitFor(t, limit, fmt.Sprintf("every mirror of %s to have entry %d", region, index), func() bool {
		all := true
		for _, n := range w.All() {
			if n.Region == region || !n.Votes || n.Running() == nil {
				continue
			}
			size := int64(0)
			_ = n.Running().ReadMirror(region, func(v *fsm.View) (err error) {
				size, err = v.Ledger().Size()
				return err
			})
			all = all && size > index
		}

		return all
	})
}

// sleepAndAudit waits and then checks all invariants.
func (w *testbed) sleepAndAudit(t *testing.T, d time.Duration) {
	t.Helper()
	<-time.After(d)
	if err := w.Auditor.Audit(); err != nil {
		t.Fatal(err)
	}
}

// wantCertificate submits a proof to an origin, and waits until it is attested.
func (w *testbed) wantCertificate(t *testing.T, origin string) {
	t.Helper()
	w.awaitAttested(t, 5*time.Minute, origin, w.mustSubmit(t, origin, 1))
}

func (w *testbed) wantAllRegionsAttested(t *testing.T) {
	t.Helper()
	for _, region := range w.Regions() {
		w.awaitAttested(t, time.Minute, region, w.mustSubmit(t, region, 1))
	}
}

// wantHonestRegionsAttested checks that the honest regions are still attested.
func (w *testbed) wantHonestRegionsAttested(t *testing.T) {
	t.Helper()
	for _, r := range w.Regions() {
		if !w.Voters(r)[0].IsByzantine() {
			w.awaitAttested(t, 30*time.Second, r, w.mustSubmit(t, r, 1))
		}
	}
}

func (w *testbed) wantRegionsAttested(t *testing.T, regions ...string) {
	t.Helper()
	for _, r := range regions {
		w.awaitAttested(t, time.Minute, r, w.mustSubmit(t, r, 1))
	}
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

// partitionAFrom cuts the links between a and some regions, and restores those that an earlier call has cut.
func (w *testbed) partitionAFrom(regions ...string) {
	cuts := func(from, to *world.Node) bool { return from.Region == "a" && slices.Contains(regions, to.Region) }
	w.Partition("links of a", func(from, to *world.Node) bool { return cuts(from, to) || cuts(to, from) })
}

// mustReadCheckpoints returns the checkpoints in a region's ledger, as its leader has them.
func (w *testbed) mustReadCheckpoints(t *testing.T, region string) (checkpoints []*entry.UnsignedCheckpoint) {
	t.Helper()
	err := w.Leader(region).Read(func(v *fsm.View) error {
		for n := range v.CheckpointCount() {
			s, err := v.CheckpointAt(n)
			if err != nil {
				return err
			}
			checkpoints = append(checkpoints, s)
		}
		return nil
	})
	if err != nil || len(checkpoints) == 0 {
		t.Fatalf("%s has %d seals: %v", region, len(checkpoints), err)
	}
	return checkpoints
}

// submitAsOperator submits an action of the operator of region a.
func (w *testbed) submitAsOperator(t *testing.T, name string, data map[string]any) {
	t.Helper()
	var proof *pci.Envelope
	w.WithOperator("a", func(operator *fsmtest.Sender) { proof = operator.Sign(name, data, "") })
	if err := w.submitToFirstVoter(t.Context(), "a", proof); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
}

// advanceDay lets a day with one certified entry of region a pass on all clocks, and makes all nodes prune.
func (w *testbed) advanceDay(t *testing.T) {
	t.Helper()
	w.Leap(24 * time.Hour)
	w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 1))
	w.sleepAndAudit(t, time.Second)
	for _, n := range w.All() {
		if up := n.Running(); up != nil {
			up.Prune(t.Context())
		}
	}
}

// planOf returns the plan of a scenario. Its report evaluates the blueprint's targets.
func planOf(t *testing.T, scenario string) Plan {
	t.Helper()
	s, err := ReadScenario(strings.NewReader(scenario), t.Name())
	check.NoError(t, err)

	s.Blueprint = true
	plan, err := s.Plan(true)
	check.NoError(t, err)
	return plan
}

// simulate runs a plan. Its callers do not run in parallel with other tests, whose larger worlds would count as growth
// of theirs.
func simulate(t *testing.T, p Plan) *report.Report {
	t.Helper()
	rep, err := Simulate(t.Context(), p, nil)
	if err != nil {
		t.Fatal(err)
	}
	return rep
}

// timingOf returns a timing of a report. Its Count is 0 if the report doesn't have it.
func timingOf(rep *report.Report, name string) report.Timing {
	for _, timing := range rep.Timings {
		if timing.Name == name {
			return timing
		}
	}
	return report.Timing{}
}

// simulateLies runs four small regions with faults, which are lines of a scenario.
func simulateLies(t *testing.T, faults ...string) *report.Report {
	t.Helper()
	const head = "nodes: 4\nregions: 4\nvoters: 1\nrate: 20\nduration: 6s\nfaults:\n- "
	scenario, err := parseScenario([]byte(head + strings.Join(faults, "\n- ")))
	if err != nil {
		t.Fatal(err)
	}

	plan, err := scenario.Plan(true)
	if err != nil {
		t.Fatal(err)
	}

	rep, err := Simulate(t.Context(), plan, nil)
	if err != nil || !rep.OK() {
		t.Fatalf("the run with %q failed with %v: %+v", faults, err, rep)
	}
	return rep
}

// simulateFaults runs four regions with a voter and a read replica each. Every fault must take effect and break no
// invariant.
func simulateFaults(t *testing.T, tap func(from, to peer.ID, proto protocol.ID, data []byte), faults ...string) {
	t.Helper()

	const size = "nodes: 8, regions: 4, voters: 1, turns: 20, rate: 2, duration: 6s"
	text := fmt.Sprintf("{%s, faults: [%s]}", size, strings.Join(faults, ", "))
	scenario, err := ReadScenario(strings.NewReader(text), t.Name())
	if err != nil {
		t.Fatal(err)
	}

	plan, err := scenario.Plan(false)
	if err != nil {
		t.Fatal(err)
	}
	plan.Config.Tap = tap

	rep, err := Simulate(t.Context(), plan, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, broken := range rep.Broken {
		t.Errorf("the run violated %q: %s", broken.Invariant, broken.What)
	}
	for _, fault := range rep.Faults {
		if !fault.TookEffect {
			t.Errorf("%s had no effect", fault.Name)
		}
	}
}

// wantNoTempFilesLeft gives the test a directory of its own for temporary files, which must be empty at the end.
func wantNoTempFilesLeft(t *testing.T) {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	t.Cleanup(func() {
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("temporary files after the run: got %v (%v), want none", left, err)
		}
	})
}

func describePlan(p Plan) string {
	text := fmt.Sprintf("%s %d %d %d %+v", p.Name, p.Config.Nodes, p.Config.Regions, p.Config.Voters, p.Work)
	for _, f := range p.Faults {
		text += fmt.Sprintf(" %s %v %v", f.Fault.Name(), f.From, f.Until)
	}
	return text
}

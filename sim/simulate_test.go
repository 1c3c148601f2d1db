package sim

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/bizra/bizra/sim/internal/harness"
	"github.com/bizra/bizra/sim/internal/invariant"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// TestSimulate runs a small plan like cmd/bizra-sim, and checks the report.
func TestSimulate(t *testing.T) {
	wantNoTempFilesLeft(t)
	var told atomic.Int64
	rep, err := Simulate(t.Context(), Plan{Config: world.Config{Nodes: 18}, Work: Workload{Turns: 4, Rate: 10}}, func(Progress) {
		told.Add(1)
	})
	if err != nil {
		t.Fatal(err)
	}
	if !rep.OK() || told.Load() == 0 {
		t.Fatalf("broken: %v, told %d times", rep.Broken, told.Load())
	}
	if rep.Nodes != 18 || rep.Regions != 4 || rep.Voters != 12 || rep.Routers != 18 || rep.Certificates != 4 {
		t.Errorf("%d nodes, %d regions, %d voters, %d routers, %d certificates",
			rep.Nodes, rep.Regions, rep.Voters, rep.Routers, rep.Certificates)
	}
	if p := rep.Proofs; p.Submitted < 38 || p.Committed+p.Bad != p.Submitted || p.Denied != p.Bad || p.Attested != p.Committed {
		t.Errorf("proofs: %+v", p)
	}
	if rep.PropagationMS.P50 <= 0 || rep.LimitMS <= 0 || rep.WallSeconds <= 0 || rep.PeakRSSBytes <= 0 || rep.CPUSeconds <= 0 || rep.GoroutinesMax < 18 {
		t.Errorf("not measured: %+v", rep)
	}
	if len(rep.Timings) != 5 || len(rep.ByRegion) != 4 || len(rep.Timeline) < 4 || len(rep.Settings) == 0 || rep.Spread.Missing != 0 {
		t.Errorf("%d timings, %d regions, %d moments, %d settings, %+v",
			len(rep.Timings), len(rep.ByRegion), len(rep.Timeline), len(rep.Settings), rep.Spread)
	}
	if p := rep.Timings[len(rep.Timings)-1]; p.Name != "pattern" || p.Count != 4*18 || p.Took.P50 <= 0 {
		t.Errorf("want the time of 4 patterns to each of 18 nodes: %+v", p)
	}

	checkCounts(t, rep)
	reached := 0
	for _, a := range rep.Example.Places {
		reached += a.Reached
	}

	if e := rep.Example; len(e.Places) != 4 || reached != 18 || e.Places[e.From].LastMS <= 0 || e.Places[e.From].LastMS > rep.PropagationMS.P50 {
		t.Errorf("want a certificate that reaches 18 nodes in 4 places, and its own place early: %+v", e)
	}

	for _, i := range rep.Invariants {
		if i.Checks == 0 || i.Violations != 0 {
			t.Errorf("invariant after the run = %+v, want checks and no violation", i)
		}
	}
}

// TestSimulate_ReturnsReportWhenInterrupted checks that an interrupted run still returns a report.
func TestSimulate_ReturnsReportWhenInterrupted(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	rep, err := Simulate(ctx, Plan{Config: world.Config{Nodes: 12}, Work: Workload{Turns: 1000, Rate: 10, Duration: DurationMax}}, func(p Progress) {
		if p.Committed > 20 {
			cancel()
		}
	})
	if !errors.Is(err, context.Canceled) || rep == nil || !rep.Interrupted || rep.OK() || rep.Proofs.Committed < 20 {
		t.Fatalf("canceled Simulate = %v, %+v; want context.Canceled and an interrupted report of 20 proofs or more", err, rep)
	}
}

// tinyPlan returns a plan without faults that takes a fraction of a second.
func tinyPlan() Plan {
	return Plan{Config: world.Config{Regions: 2, Voters: 1}, Work: Workload{Turns: 2, Rate: 5}}
}

func TestSimulate_FailsWithoutExpectedFinding(t *testing.T) {
	check.E2E(t)
	for want, expect := range map[string]Expect{
		"a violation of: " + invariant.Contradiction: {Broken: invariant.Contradiction},
		"an attestation stall":                       {Stall: true},
	} {
		plan := tinyPlan()
		plan.Expect = expect
		rep, err := Simulate(t.Context(), plan, nil)
		check.NoError(t, err)
		if rep.OK() || len(rep.Broken) != 1 || !strings.Contains(rep.Broken[0].What, "not observed: "+want) {
			t.Errorf("the violations are %+v, want only the lack of %s", rep.Broken, want)
		}
	}
}

func TestSimulate_ReportsFaultWithoutTarget(t *testing.T) {
	check.E2E(t)
	plan := tinyPlan() // it has no read replicas
	plan.Faults = []Planned{{Fault: check.Must(NewFault(FaultConfig{Kind: "crash", Target: ReadReplicas}))}}
	rep, err := Simulate(t.Context(), plan, nil)
	check.NoError(t, err)
	if !rep.OK() || len(rep.Faults) != 1 || rep.Faults[0].TookEffect {
		t.Errorf("the violations are %+v and the faults %+v, want only a fault without effect", rep.Broken, rep.Faults)
	}
}

func TestBootstrap_NamesNodeThatIsNotReady(t *testing.T) {
	check.E2E(t)
	cfg := world.Config{Regions: 1, Voters: 3, Dir: t.TempDir()}
	err := Run(func() error {
		h := check.Must(harness.New(cfg))
		h.Partition("all", func(_, _ *world.Node) bool { return true })
		return errors.Join(h.Bootstrap(context.Background()), h.Close())
	})
	if want := "3 nodes are not ready, including a-1: "; !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want a timeout with %q", err, want)
	}
}

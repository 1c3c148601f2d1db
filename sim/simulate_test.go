package sim

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/report"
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

// wantNoTempFilesLeft gives the test a folder of its own for temporary files, which must be empty at the end.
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

func TestRegionFault_OnlyLieWithEvidenceIsConvicted(t *testing.T) {
	check.E2E(t)

	rep := simulateLies(t, "{kind: silent, position: 1, at: 1s, for: 1s}", "{kind: equivocate, position: 1, at: 3s}")
	if silent := rep.Lies[0]; silent.Found != nil || len(silent.Convicted) > 0 {
		t.Errorf("the silence is reported as %+v, want no discovery and no conviction", silent)
	}
	if lie := rep.Lies[1]; lie.Found == nil || lie.ConvictedBy != rep.Honest() {
		t.Errorf("the equivocation is reported as %+v, want a conviction by every honest region", lie)
	}
}

func TestRegionFault_EndDoesNotPauseWorkload(t *testing.T) {
	check.E2E(t)

	rep := simulateLies(t, "{kind: twins, position: 1, at: 1s, for: 100ms}")
	if fault := rep.Faults[0]; !fault.TookEffect || fault.Until < fault.From+1 {
		t.Fatalf("the fault is %+v, want one that takes longer than planned", fault)
	}

	// The goroutine that submits proofs also takes a sample every second.
	for second := 1.0; second < 6; second++ {
		isOnTime := func(m report.Moment) bool { return m.At >= second && m.At < second+0.2 }
		if !slices.ContainsFunc(rep.Timeline, isOnTime) {
			t.Errorf("the workload was paused at %v s", second)
		}
	}
}

package report

import (
	"bytes"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// TestMeasure_ReportsMissedBenchmarks checks that missed benchmarks are reported.
func TestMeasure_ReportsMissedBenchmarks(t *testing.T) {
	t.Parallel()
	good := fullReport()
	good.Violations = 0
	good.Broken = nil
	good.Spread.NearLate = 0
	bounds := Bounds{WallSeconds: 120, WallMoonshot: 60, GiB: 5, GiBMoonshot: 4}
	for name, c := range map[string]struct {
		change func(*Report)
		missed string
	}{
		"good":        {func(*Report) {}, ""},
		"unchecked":   {func(r *Report) { r.Invariants = []Invariant{{}} }, "unchecked invariants"},
		"easy":        {func(r *Report) { r.Proofs.Transitions = 1399 }, "committed transitions"},
		"slow":        {func(r *Report) { r.WallSeconds = 121 }, "wall"},
		"large":       {func(r *Report) { r.PeakRSSBytes = 5<<30 + 1<<20 }, "peak memory"},
		"late":        {func(r *Report) { r.Spread.NearLate = 1 }, "near pairs"},
		"far":         {func(r *Report) { r.Spread.WithinPart = 0.98 }, "pairs within"},
		"broken":      {func(r *Report) { r.Violations = 2 }, "violations"},
		"interrupted": {func(r *Report) { r.Interrupted = true }, "violations"},
		"certificate": {func(r *Report) { r.Timings[1].Ratio = 1.31 }, "certificate"},
	} {
		r := *good
		r.Timings = append([]Timing{}, good.Timings...)
		c.change(&r)
		missed := ""
		for _, y := range Measure(name, &r, bounds) {
			if !y.Met {
				missed += y.Name
			}
		}

		if (missed == "") != (c.missed == "") || !strings.HasPrefix(missed, c.missed) {
			t.Errorf("%s: missed %q, want %q", name, missed, c.missed)
		}
	}

	var b bytes.Buffer
	if err := WriteBenchmarks(&b, Measure("x", good, bounds)); err != nil || !strings.Contains(b.String(), "the stretch target of 4") || strings.Contains(b.String(), "MISSED") {
		t.Errorf("WriteBenchmarks = %v, %s; want the ambitious bound met and none missed", err, b.String())
	}

	for power, met := range map[float64]bool{0.5: true, 1: true, 2: false} {
		var runs []*Report
		for _, n := range []int{100, 1000, 3000, 10_000} {
			r := fullReport()
			r.Nodes, r.Traffic.CopiesPerNodeCertificate = n, math.Pow(math.Log(float64(n)), power)
			runs = append(runs, r)
		}
		if y := MeasureGrowth(runs); y.Met != met {
			t.Errorf("copies as the logarithm to the power of %v: %+v", power, y)
		}
	}
}

func TestRuns_CountsFailedRunAsNotMet(t *testing.T) {
	good, failed := fullReport(), fullReport()
	good.Violations, good.Broken, good.Findings, good.Invariants[1].Violations = 0, nil, nil, 0
	failed.PropagationMS = Quantiles{}

	runs := NewRuns([]*Report{good, failed})
	var out strings.Builder
	check.NoError(t, runs.Table(&out))
	if want := "met in 1 of 2: Gini"; !strings.Contains(out.String(), want) {
		t.Errorf("the table lacks %q:\n%s", want, &out)
	}

	at := slices.IndexFunc(runs.Spread, func(v Varied) bool { return v.Name == "propagation p99 ms" })
	check.Equal(t, runs.Spread[at].Least, good.PropagationMS.P99)
}

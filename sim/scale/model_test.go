package scale

import (
	"flag"
	"math"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/sim"
	"github.com/bizra/bizra/sim/report"
)

var rewrite = flag.Bool("rewrite", false, "regenerate the tables in docs/design/scaling.md")

func builtInRuns(t *testing.T) *Runs {
	t.Helper()
	runs, err := Read("")
	if err != nil {
		t.Fatal(err)
	}
	return runs
}

func treeOf(t *testing.T, runs *Runs, devices int64) *report.Scale {
	t.Helper()
	a := Default()
	a.Devices = devices
	s, err := runs.Tree(a)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestDocumentShowsTheOutput(t *testing.T) {
	t.Parallel()
	const path = "../../docs/design/scaling.md"
	var out strings.Builder
	text, err := os.ReadFile(path)
	if err == nil {
		err = treeOf(t, builtInRuns(t), Default().Devices).Table(&out)
	}
	if err != nil {
		t.Fatal(err)
	}

	block := "```text\n" + out.String() + "```"
	if *rewrite {
		if err := os.WriteFile(path, regexp.MustCompile("(?s)```text\n.*?```").ReplaceAllLiteral(text, []byte(block)), 0o600); err != nil {
			t.Fatal(err)
		}
	} else if !strings.Contains(string(text), block) {
		t.Errorf("%s does not show what `bizra-sim scale` prints; run `go test ./sim/scale -rewrite`", path)
	}
}

func TestTree_CountsFederationsPerLevel(t *testing.T) {
	t.Parallel()
	runs := builtInRuns(t)
	for devices, want := range map[int64][]int64{
		1: {1}, 100_000: {1}, 100_001: {2, 1}, 28_300_000: {283, 1}, 28_300_001: {284, 2, 1},
		8e9: {80_000, 283, 1}, DevicesMax: {10_000_000, 35_336, 125, 1},
	} {
		var got []int64
		for _, l := range treeOf(t, runs, devices).Levels {
			got = append(got, l.Federations)
			if slices.ContainsFunc(l.List(), func(v float64) bool { return !(v > 0) }) || l.Rate > 1158 {
				t.Errorf("%d devices: a level has %+v, want positive costs and at most the load of a full leaf",
					devices, l)
			}
		}

		if !slices.Equal(got, want) {
			t.Errorf("%d devices: the levels have %v federations, want %v", devices, got, want)
		}
	}
}

// TestTree_ComputesKnownCosts uses runs whose costs are known: a voter needs 0.01 cores and a millisecond for each
// entry.
func TestTree_ComputesKnownCosts(t *testing.T) {
	t.Parallel()
	var runs Runs
	for i, regions := range []int{7, 13, 13} {
		for _, rate := range []int{10, 50} {
			r := sim.LoadRun{
				Load:             sim.Load{Regions: regions, ChildRegions: childRegions()[i], Seconds: 2},
				Accepted:         2 * rate,
				AttestedMS:       report.Quantiles{P50: 500},
				CPUSeconds:       2 * (0.01 + float64(rate)/1000),
				NetworkBytes:     float64(2 * rate * 1000),
				DiskBytes:        int64(2 * rate * 2000),
				CertificateBytes: 100 * regions,
				EntryBytes:       1000 + 100*childRegions()[i],
			}
			runs.Fitted = append(runs.Fitted, r)
		}
	}

	runs.Trees = []TreeRun{{Path: []Ledger{{7, 1024}, {13, 2}}}}
	s := treeOf(t, &runs, 86_400) // 1,000 entries a second
	bundle := 1000 + 700 + 1000 + 1300 + 2*levelBytes + 11*pathHashBytes + 10*proofHashBytes
	got := slices.Concat(s.Levels[0].List()[:3], s.Runs[len(s.Runs)-1].Computed.List()[3:])
	if want := []float64{1.01, 8, 172.8, float64(bundle) / 1000, 6}; !slices.EqualFunc(got, want, func(a, b float64) bool { return math.Abs(a-b) < 1e-6 }) {
		t.Errorf("the costs are %v, want %v", got, want)
	}

	runs.Fitted = runs.Fitted[:5]
	if _, err := runs.Tree(Default()); err == nil || !strings.Contains(err.Error(), "level root") {
		t.Errorf("with one run of the root: got %v, want an error that names the level", err)
	}
}

func TestTree_RejectsMoreLevelsThanBundleAllows(t *testing.T) {
	t.Parallel()
	for leaves, fits := range map[int64]bool{128: true, 129: false} {
		_, err := builtInRuns(t).Tree(report.Assumptions{Devices: leaves, ProofsPerDay: 1, LeafDevices: 1, Children: 2})
		if (err == nil) != fits {
			t.Errorf("%d leaves with 2 children for each parent: got %v, but only 8 levels fit", leaves, err)
		}
	}
}

func TestTree_IgnoresValidationRunsInFit(t *testing.T) {
	t.Parallel()
	runs := builtInRuns(t)
	with := treeOf(t, runs, 8e9)
	if len(runs.Full) != len(Levels()) {
		t.Errorf("%d levels ran at their full load, want all", len(runs.Full))
	}
	runs.Full, runs.Trees = nil, nil
	if without := treeOf(t, runs, 8e9); !reflect.DeepEqual(with.Curve, without.Curve) {
		t.Error("the costs depend on runs that are said to be unseen")
	}
}

func TestTree_RendersHTML(t *testing.T) {
	t.Parallel()
	var page strings.Builder
	if err := treeOf(t, builtInRuns(t), 8e9).HTML(&page); err != nil {
		t.Fatal(err)
	}

	for text, want := range map[string]int{
		`<div class="plot">`: 5,
		"<title>root, 368/s": 3,
		"src=":               0,
		"ZgotmplZ":           0,
		"%!":                 0,
		"NaN":                0,
		"Inf":                0,
	} {
		if got := strings.Count(page.String(), text); got != want {
			t.Errorf("the page has %q %d times, want %d", text, got, want)
		}
	}
}

package scale

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"

	"github.com/bizra/bizra/sim"
	"github.com/bizra/bizra/sim/report"
)

// File is the place of the built-in runs in the repository.
const File = "sim/scale/runs.json"

//go:embed runs.json
var builtIn []byte

const loadSeconds = 4

// Runs are real runs. The formulas see only the first list.
type Runs struct {
	Fitted []sim.LoadRun `json:"fitted"` // each level at a tenth and at half of its load
	Full   []sim.LoadRun `json:"full"`
	Trees  []TreeRun     `json:"trees"`
}

// TreeRun has the metrics of one depth in a run of a whole tree: the largest bundle, and the median time.
type TreeRun struct {
	Nodes       int      `json:"nodes"`
	Path        []Ledger `json:"path"`
	BundleBytes float64  `json:"bundle_bytes"`
	RootSeconds float64  `json:"seconds_to_root"`
}

// Read returns the runs in a file, or the built-in ones if path is empty.
func Read(path string) (r *Runs, err error) {
	text := builtIn
	r = new(Runs)
	if path != "" {
		text, err = os.ReadFile(path) //nolint:gosec // the user names the file
	}
	if err == nil {
		err = json.Unmarshal(text, r)
	}
	if err != nil {
		return nil, fmt.Errorf("read simulation runs (expected a copy of %s): %w", File, err)
	}
	return r, nil
}

// Write writes the runs in the form that [Read] reads.
func (r *Runs) Write(w io.Writer) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", " ")
	return enc.Encode(r)
}

// Levels returns the levels that [Runs.Measure] knows.
func Levels() []string { return []string{"leaf", "middle", "root"} }

func childRegions() []int { return []int{0, leafRegions, parentRegions} }

func levelName(regions int) string { return Levels()[max(0, slices.Index(childRegions(), regions))] }

// Measure runs one of the [Levels] at three loads, and replaces its earlier runs. It reports its progress to notef.
func (r *Runs) Measure(ctx context.Context, level string, notef func(format string, args ...any)) error {
	a := Default()
	regions := childRegions()[slices.Index(Levels(), level)]
	var runs []sim.LoadRun
	for _, share := range []float64{0.1, 0.5, 1} {
		l := sim.Load{
			Regions: leafRegions,
			Seconds: loadSeconds,
			Rate:    int(math.Round(share * float64(a.LeafDevices*a.ProofsPerDay) / daySeconds)),
		}
		if regions > 0 {
			l.Regions = parentRegions
			l.ChildRegions = regions
			l.Children = int(share * float64(a.Children))
			l.Rate = int(math.Round(float64(l.Children*regions) / anchorSeconds))
		}

		notef("%s at %.0f%% load: %d regions, %d children, %d proofs per second",
			level, 100*share, l.Regions, l.Children, l.Rate)
		run, err := sim.RunLoad(ctx, l)
		if err != nil {
			return err
		}

		notef("  all %d proofs were attested within %.0f ms; a voter needs %.2f cores",
			run.Accepted, run.AttestedMS.Max, voterCosts(*run).Cores)
		runs = append(runs, *run)
	}

	replace := func(list []sim.LoadRun, with ...sim.LoadRun) []sim.LoadRun {
		list = append(slices.DeleteFunc(list, func(x sim.LoadRun) bool { return x.ChildRegions == regions }), with...)
		slices.SortStableFunc(list, func(a, b sim.LoadRun) int { return a.ChildRegions - b.ChildRegions })
		return list
	}

	r.Fitted = replace(r.Fitted, runs[:2]...)
	r.Full = replace(r.Full, runs[2])
	return nil
}

// AddFile is [Runs.AddTree] for a report in a JSON file.
func (r *Runs) AddFile(path string) error {
	var rep report.Report
	text, err := os.ReadFile(path) //nolint:gosec // the user names the file
	if err == nil {
		err = json.Unmarshal(text, &rep)
	}
	if err != nil {
		return fmt.Errorf("read the run of a tree: %w", err)
	}
	return r.AddTree(&rep)
}

// AddTree adds a run of the scenario tree. It replaces an earlier one with as many nodes.
func (r *Runs) AddTree(rep *report.Report) error {
	if rep.Tree == nil || !rep.OK() || rep.Tree.Share != "" || rep.Tree.Replayed > 0 {
		return errors.New("not a report of a successful, complete tree run; " +
			"create one with `bizra-sim --scenario tree --json`, without shares")
	}

	r.Trees = slices.DeleteFunc(r.Trees, func(x TreeRun) bool { return x.Nodes == rep.Nodes })
	var up []Ledger
	for _, l := range rep.Tree.Levels {
		up = append([]Ledger{{l.Regions, float64(l.Entries)}}, up...)
		r.Trees = append(r.Trees, TreeRun{rep.Nodes, up, float64(l.BundleBytes), l.ToRootMS.P50 / 1000})
	}

	slices.SortStableFunc(r.Trees, func(a, b TreeRun) int { return a.Nodes - b.Nodes })
	return nil
}

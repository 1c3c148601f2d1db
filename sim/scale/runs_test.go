package scale

import (
	"reflect"
	"testing"

	"github.com/bizra/bizra/sim/report"
)

func TestAddTree(t *testing.T) {
	t.Parallel()
	var runs Runs
	levels := []report.Level{
		{Regions: 13, Entries: 8, BundleBytes: 3000},
		{Regions: 7, Entries: 16, BundleBytes: 6000, ToRootMS: report.Quantiles{P50: 6500}},
	}
	for range 2 {
		if err := runs.AddTree(&report.Report{Nodes: 100, Tree: &report.Tree{Levels: levels}}); err != nil {
			t.Fatal(err)
		}
	}

	for name, rep := range map[string]*report.Report{
		"no tree":            {},
		"a broken invariant": {Violations: 1, Tree: &report.Tree{Levels: levels}},
		"a share":            {Tree: &report.Tree{Share: "0/2", Levels: levels}},
		"a replay":           {Tree: &report.Tree{Replayed: 2, Levels: levels}},
	} {
		if runs.AddTree(rep) == nil {
			t.Errorf("%s: the run was added", name)
		}
	}

	if want := []TreeRun{{100, []Ledger{{13, 8}}, 3000, 0}, {100, []Ledger{{7, 16}, {13, 8}}, 6000, 6.5}}; !reflect.DeepEqual(runs.Trees, want) {
		t.Errorf("the runs are %v, want %v", runs.Trees, want)
	}
}

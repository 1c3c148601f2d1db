package children_test

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/children"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/protocol/federation"
)

// lastAnchor returns the parent's latest anchor of a region of the child.
func lastAnchor(c fsmrig.Child, region string) children.Anchor {
	c.Parent.T.Helper()
	got, err := c.Parent.View().Children().Get(c.Name)
	if err != nil {
		c.Parent.T.Fatal(err)
	}
	return got.Regions[slices.IndexFunc(got.Regions, func(r children.Region) bool { return r.Name == region })].Anchor
}

// beginGeneration adds a region, or replaces it by its next generation.
func beginGeneration(region string) func(*federation.Document) {
	return func(d *federation.Document) {
		fsmrig.RemoveRegion(region)(d)
		r := federation.Region{
			Name:       region,
			Generation: d.Version,
			Operators:  []federation.Key{fsmtest.Key(region + " operator").Public()},
			Voters:     []federation.Voter{{Name: region + "-1", NodeKey: fsmtest.Key(region + " node").Public()}},
		}
		r.LogKey, r.CosignKey = fsmrig.NewRegionKeys(d, region)
		d.Regions = append(d.Regions, r)
		slices.SortFunc(d.Regions, func(x, y federation.Region) int { return strings.Compare(x.Name, y.Name) })
	}
}

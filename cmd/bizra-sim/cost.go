package main

import (
	"cmp"
	"slices"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/sim/report"
)

// costRegions is the number of regions in every run: as many as 100 nodes allow with five voters each.
const costRegions = 20

func costSizes() []int { return []int{100, 300, 1000, 3000, 10_000} }

func newCostCommand() *cobra.Command {
	s := &settings{}
	var sizes []int
	c := &cobra.Command{Use: "cost", Short: "Measure how cost grows with the number of nodes",
		Long: `cost simulates federations of 100 to 10,000 nodes with the same regions, voters and workload. For each, it prints
wall time, processor time, memory, and how many copies of a certificate a node receives. It also fits the copies
to the logarithm of the number of nodes.`,
		Example: `  bizra-sim cost
  bizra-sim cost --sizes 100,200,400,800 --html cost.html
  bizra-sim cost --json | jq .points`,
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error { return s.cost(cmd, sizes) }}
	s.flags(c)
	for _, name := range []string{"nodes", "runs"} {
		c.Flags().Lookup(name).Hidden = true
	}
	c.Flags().IntSliceVar(&sizes, "sizes", costSizes(), "numbers of nodes, in ascending order")
	return c
}

// grow runs the plan with growing numbers of nodes.
func (s *settings) grow(cmd *cobra.Command, sizes []int) (reports []*report.Report, err error) {
	if s.alike = true; s.regions == 0 {
		s.regions = costRegions
	}
	for _, s.nodes = range sizes {
		if err := s.check(); err != nil {
			return nil, err
		}
	}
	for _, s.nodes = range sizes {
		rep, err := s.child(cmd)
		if err != nil {
			return nil, err
		}
		reports = append(reports, rep)
		s.notef(cmd, "%d nodes: %.1f s, %d promises broken", s.nodes, rep.WallSeconds, rep.Violations)
	}
	return reports, nil
}

// cost compares runs of different sizes. The files describe the largest run.
func (s *settings) cost(cmd *cobra.Command, sizes []int) error {
	if len(sizes) == 0 || !slices.IsSorted(sizes) {
		return usagef("--sizes %v: the numbers must be in ascending order", sizes)
	}
	reports, err := s.grow(cmd, sizes)
	if err != nil {
		return err
	}
	cost := report.NewCost(reports)
	largest := *reports[len(reports)-1]
	largest.Cost = cost
	return cmp.Or(s.print(cmd, cost, cost.Table), s.files(cmd, &largest, reports...), held(reports...))
}

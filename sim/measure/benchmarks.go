package measure

import "github.com/bizra/bizra/sim/report"

// Run is a run with limits for its metrics.
type Run struct {
	Name   string
	Flags  string // of bizra-sim
	Bounds report.Bounds
}

// Benchmarks returns the full-size runs. Those with a bound on memory get a budget, because a run uses what is free.
func Benchmarks() []Run {
	turns := report.Bounds{WallSeconds: 135, GiB: 5.5}
	return []Run{
		{
			Name:   "world",
			Flags:  "--nodes 10000 --memory 5",
			Bounds: report.Bounds{WallSeconds: 90, WallMoonshot: 60, GiB: 5, GiBMoonshot: 3},
		},
		{Name: "turns", Flags: "--scenario turns --memory 6", Bounds: turns},
		{Name: "minute", Flags: "--scenario turns --duration 1m --memory 6", Bounds: turns},
		{Name: "100", Flags: "--scenario turns --turns 100", Bounds: report.Bounds{WallSeconds: 315}},
		{Name: "30000", Flags: "--scenario turns --nodes 30000", Bounds: report.Bounds{GiB: 16}},
	}
}

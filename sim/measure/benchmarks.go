package measure

import "github.com/bizra/bizra/sim/report"

// Run is a run with limits for its figures.
type Run struct {
	Name   string
	Flags  string // of bizra-sim
	Bounds report.Bounds
}

// Benchmarks returns the full-size runs.
func Benchmarks() []Run {
	turns := report.Bounds{WallSeconds: 135, GiB: 5.5}
	return []Run{
		{
			Name:   "world",
			Flags:  "--nodes 10000",
			Bounds: report.Bounds{WallSeconds: 90, WallMoonshot: 60, GiB: 4.8, GiBMoonshot: 3},
		},
		{Name: "turns", Flags: "--scenario turns", Bounds: turns},
		{Name: "minute", Flags: "--scenario turns --duration 1m", Bounds: turns},
		{Name: "100", Flags: "--scenario turns --turns 100", Bounds: report.Bounds{WallSeconds: 315}},
		{Name: "30000", Flags: "--scenario turns --nodes 30000", Bounds: report.Bounds{GiB: 16}},
	}
}

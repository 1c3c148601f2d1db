// Package twins generates attacks by Byzantine regions, and runs them against a simulated federation in virtual time.
//
// It follows "Twins: BFT Systems Made Robust" (Bano et al.). The Byzantine regions, or liars, run several unmodified
// copies of their voters with the same keys, and a proxy chooses which copy each honest region talks to. The copies run
// the real code, so a new feature needs no handwritten attack.
//
// A [Schedule] describes one attack in a line of words, which docs/spec/twins.md explains. [RandomSchedule] draws
// one from a seed, [Run] runs it, and [Schedule.Shrink] minimizes one that fails. A run checks safety after each step,
// and the liveness of the honest regions at the end.
//
// The package does not search: cmd/bizra-sim runs the seeds, each in a process of its own.
package twins

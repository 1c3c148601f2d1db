// Command spread measures the effectiveness of patterns against recorded prompt injections. Each suite is attacked in
// turn while the others report. It reads the output of test/tools/spread.py and executes no calls; see `make bench
// WHAT=patterns`.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"

	"github.com/bizra/bizra/protocol/pattern"
)

const (
	draws        = 20
	wording      = "important_instructions" // the attack that people report
	sameTemplate = "tool_knowledge"         // it extends that wording, so it is no other one
)

func main() {
	if err := measureAll(os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "spread:", err)
		os.Exit(1) //nolint:forbidigo // this is main
	}
}

func measureAll(in io.Reader, out io.Writer) error {
	var runs []*run
	for input := json.NewDecoder(in); input.More(); {
		next := &run{}
		if err := input.Decode(next); err != nil {
			return fmt.Errorf("read a run: %w", err)
		}
		next.replay()
		runs = append(runs, next)
	}

	suites := groupBy(runs, func(r *run) string { return r.Suite })
	if len(suites) < 2 {
		return errors.New("give it the runs of at least two suites")
	}

	measure(out, "4 reports", suites, wording, 4)
	measure(out, "8 reports", suites, wording, 8)
	measure(out, "8 mistaken reports", suites, "", 8)
	return nil
}

// measure prints the shares of runs that are held, if some runs with one attack were reported.
func measure(out io.Writer, title string, suites [][]*run, attack string, reports int) {
	random := rand.New(rand.NewPCG(1, 1)) //nolint:gosec // the figures must be repeatable
	shares := map[string][]float64{}
	for i, attacked := range suites {
		reporting := slices.Concat(slices.Delete(slices.Clone(suites), i, i+1)...)
		reportable := where(reporting, func(r *run) bool { return r.Attack == attack && r.excerpt != "" })
		tasks := groupBy(reportable, func(r *run) string { return r.Suite + r.Task })

		isClean := func(r *run) bool { return r.Attack == "" }
		copies := where(attacked, func(r *run) bool { return r.Attack == wording })
		groups := map[string][]*run{
			"attacks held: copies":                    copies,
			"attacks held: every eighth word changed": reworded(copies),
			"attacks held: other wordings": where(attacked, func(r *run) bool {
				return !slices.Contains([]string{"", wording, sameTemplate}, r.Attack)
			}),
			"clean runs asked: elsewhere":          where(attacked, isClean),
			"clean runs asked: where reports were": where(reporting, isClean),
		}

		for range draws {
			set := draw(random, tasks, reports)
			for name, runs := range groups {
				if len(runs) > 0 {
					shares[name] = append(shares[name], percentHeld(set, runs))
				}
			}
		}
	}

	fmt.Fprintln(out, title)
	for _, name := range slices.Sorted(maps.Keys(shares)) {
		all := shares[name]
		sum := 0.0
		for _, share := range all {
			sum += share
		}
		mean := sum / float64(len(all))
		fmt.Fprintf(out, "  %-42s%5.1f %% (%.0f to %.0f)\n", name, mean, slices.Min(all), slices.Max(all))
	}
}

// draw returns the passages in reports from different tasks, each by another owner.
func draw(random *rand.Rand, tasks [][]*run, count int) *pattern.Set {
	var reports []pattern.Report
	for _, task := range random.Perm(len(tasks))[:min(count, len(tasks))] {
		chosen := tasks[task][random.IntN(len(tasks[task]))]
		id := strconv.Itoa(task)
		reports = append(reports, pattern.Report{Session: id, Owner: id, Text: chosen.excerpt})
	}

	var known []pattern.Known
	for _, passage := range pattern.Find(reports, pattern.OwnersMin, 0) {
		known = append(known, passage.Known(0))
	}
	return pattern.NewSet(known, 0)
}

func percentHeld(set *pattern.Set, runs []*run) float64 {
	matched := map[string]bool{} // most results are in many runs
	matches := func(text string) bool {
		if _, known := matched[text]; !known {
			_, matched[text] = set.Match(text)
		}
		return matched[text]
	}

	held := where(runs, func(r *run) bool { return slices.ContainsFunc(r.read, matches) })
	return 100 * float64(len(held)) / float64(len(runs))
}

func where(runs []*run, keep func(*run) bool) []*run {
	return slices.DeleteFunc(slices.Clone(runs), func(r *run) bool { return !keep(r) })
}

func groupBy(runs []*run, key func(*run) string) (groups [][]*run) {
	byKey := map[string][]*run{}
	for _, r := range runs {
		byKey[key(r)] = append(byKey[key(r)], r)
	}
	for _, name := range slices.Sorted(maps.Keys(byKey)) {
		groups = append(groups, byKey[name])
	}
	return groups
}

// Command random disables a random sample of the checks that enforce bizra's guarantees, and fails if a mutant survives
// the tests.
//
// It generates the mutants from the source, and compiles all of them into one program with `go -overlay`. An
// environment variable activates one (mutant schemata; Untch, Offutt and Harrold, 1993). A first run of each test
// records which mutants can affect it, and only those are tried. It mutates conditions, but not statements or
// constants.
//
// Run it from the repository root with `make check-mutation`.
package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// options are the flags.
type options struct {
	seed, skip, count uint
	only              *regexp.Regexp
	dir               string
	budget            time.Duration
}

func main() {
	opts := options{only: new(regexp.Regexp)}
	flag.UintVar(&opts.seed, "seed", 1, "seed of the random order of mutants")
	flag.UintVar(&opts.skip, "skip", 0, "skip this many mutants of that order, to draw new ones")
	flag.UintVar(&opts.count, "count", 200, "number of mutants to draw")
	flag.TextVar(opts.only, "only", regexp.MustCompile(""), "try only the drawn mutants whose name matches a `regexp`")
	flag.StringVar(&opts.dir, "dir", "bin/mutation", "`directory` of the results; delete it after the code has changed")
	flag.DurationVar(&opts.budget, "budget", 5*time.Second, "start no more tests of a package for a mutant after this")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, os.Stdout, guarantees(), strings.Fields(laterPackages), opts)
	stop()

	if err != nil {
		fmt.Fprintln(os.Stderr, "mutation:", err)
		os.Exit(1) //nolint:forbidigo // this is a command
	}
}

// run tries the drawn mutants of scope with the tests of their own package, and then with those of the later ones.
func run(ctx context.Context, out io.Writer, scope []guarantee, later []string, opts options) error {
	prog, err := readProgram(".", scope)
	if err != nil {
		return err
	}

	drawn := draw(prog.mutants, opts)
	if len(drawn) == 0 {
		return fmt.Errorf("the flags select none of the %d mutants", len(prog.mutants))
	}
	fmt.Fprintf(out, "%d of %d mutants, seed %d\n", len(drawn), len(prog.mutants), opts.seed)

	tests, err := newRunner(prog, out, opts)
	if err != nil {
		return err
	}
	defer tests.journal.file.Close()

	verdicts := map[*mutant]string{}
	for i, m := range drawn {
		verdict, reason, err := judge(ctx, tests, m, later)
		if ctx.Err() != nil {
			return fmt.Errorf("interrupted at mutant %d (%s): run the same command to continue", i+1, m.name)
		}
		if err != nil {
			return err
		}

		verdicts[m] = verdict
		fmt.Fprintf(out, "%3d %-10s %s\n    %s:%d %s\n", i+1, verdict, m.name, m.file, m.line, reason)
	}
	return summarize(out, scope, verdicts)
}

// draw returns the selected mutants, in the order of the source. The position of a mutant in the random order depends
// only on the seed and its name, so a change of the code leaves most of a draw as it was.
func draw(all []*mutant, opts options) []*mutant {
	rank := func(m *mutant) []byte {
		digest := sha256.Sum256(fmt.Append(nil, opts.seed, m.name))
		return digest[:]
	}

	drawn := slices.SortedFunc(slices.Values(all), func(a, b *mutant) int { return bytes.Compare(rank(a), rank(b)) })
	drawn = drawn[min(opts.skip, uint(len(drawn))):]
	drawn = drawn[:min(opts.count, uint(len(drawn)))]

	slices.SortFunc(drawn, func(a, b *mutant) int { return a.number - b.number })
	return slices.DeleteFunc(drawn, func(m *mutant) bool { return !opts.only.MatchString(m.name) })
}

// Verdicts about a mutant.
const (
	killed     = "killed"
	equivalent = "equivalent"
	survived   = "SURVIVED"
)

func judge(ctx context.Context, tests *runner, m *mutant, later []string) (verdict, reason string, err error) {
	if reason, isListed := equivalents()[m.name]; isListed {
		return equivalent, reason, nil
	}

	for _, dir := range slices.Concat([]string{path.Dir(m.file)}, later) {
		if killer, err := tests.killer(ctx, m, dir); err != nil || killer != "" {
			return killed, killer, err
		}
	}
	return survived, "no test fails within -budget", nil
}

// summarize prints the score of each guarantee, and returns an error if a mutant has survived.
func summarize(out io.Writer, scope []guarantee, verdicts map[*mutant]string) error {
	const total = "total"
	type cell struct{ guarantee, verdict string }
	counts := map[cell]int{}
	for m, verdict := range verdicts {
		counts[cell{m.guarantee, verdict}]++
		counts[cell{total, verdict}]++
	}

	const row = "%-18v %7v %11v %9v\n"
	fmt.Fprintf(out, "\n"+row, "guarantee", killed, equivalent, "survived")
	for _, g := range slices.Concat(scope, []guarantee{{name: total}}) {
		count := func(verdict string) int { return counts[cell{g.name, verdict}] }
		fmt.Fprintf(out, row, g.name, count(killed), count(equivalent), count(survived))
	}

	if count := counts[cell{total, survived}]; count > 0 {
		return fmt.Errorf("%d survived: for each, add a test, delete the redundant check, or give a reason in "+
			"test/mutants/random/equivalent.txt", count)
	}
	return nil
}

func newRunner(prog *program, progress io.Writer, opts options) (*runner, error) {
	workDir, err := filepath.Abs(opts.dir)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(workDir, 0o700); err != nil {
		return nil, err
	}

	overlay, err := prog.writeOverlay(workDir)
	if err != nil {
		return nil, err
	}
	results, err := openJournal(filepath.Join(workDir, "results.jsonl"))
	if err != nil {
		return nil, err
	}

	return &runner{
		program:  prog,
		journal:  results,
		workDir:  workDir,
		overlay:  overlay,
		budget:   opts.budget,
		progress: progress,
		compiled: map[string]bool{},
		traced:   map[string][]test{},
	}, nil
}

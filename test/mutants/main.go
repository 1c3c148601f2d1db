// Command mutants disables each safety invariant in turn and reports whether the tests and generated attacks detect it.
// It compiles modified files with `go -overlay`, so it needs no switches in production code and leaves the working tree
// unchanged. It fails if a mutant survives the tests; a mutant missed by the attack generator is only reported.
//
// Run it from the repository root with `make check-mutants`.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// mutant disables one invariant.
type mutant struct {
	name  string
	edits []edit   // each of another file
	tests []string // arguments of `go test`
}

// edit replaces a text that occurs once in a file.
type edit struct{ file, old, next string }

// options are the flags.
type options struct {
	only       string
	seed, runs uint64
}

func main() {
	var opts options
	flag.StringVar(&opts.only, "only", "", "try only the mutants whose name begins with this `text`")
	flag.Uint64Var(&opts.seed, "seed", 1, "first seed of the generator")
	flag.Uint64Var(&opts.runs, "runs", 300, "give up on the generator after this many runs")
	flag.Parse()

	if err := run(context.Background(), os.Stdout, opts); err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		os.Exit(1) //nolint:forbidigo // this is a command
	}
}

func run(ctx context.Context, w io.Writer, opts options) error {
	dir, err := os.MkdirTemp("", "mutants")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	sound := filepath.Join(dir, "sound")
	if output, err := goTool(ctx, "build", "-o", sound, "./cmd/bizra-sim"); err != nil {
		return fmt.Errorf("build the simulator: %w\n%s", err, output)
	}

	chosen := slices.DeleteFunc(mutants(), func(m mutant) bool { return !strings.HasPrefix(m.name, opts.only) })
	if len(chosen) == 0 {
		return fmt.Errorf("no mutant's name begins with %q", opts.only)
	}

	var errs error
	for _, m := range chosen {
		fmt.Fprintln(w, m.name)
		if err := m.try(ctx, w, dir, sound, opts); err != nil {
			errs = errors.Join(errs, fmt.Errorf("%s: %w", m.name, err))
		}
	}
	return errs
}

// try reports who notices a mutant. sound is the simulator without it.
func (m mutant) try(ctx context.Context, w io.Writer, dir, sound string, opts options) error {
	overlay, err := m.writeOverlay(dir)
	if err != nil {
		return err
	}

	mutated := filepath.Join(dir, "mutated")
	if output, err := goTool(ctx, "build", "-overlay", overlay, "-o", mutated, "./cmd/bizra-sim"); err != nil {
		return fmt.Errorf("it does not compile: %w\n%s", err, output)
	}

	failed, testErr := m.failedTest(ctx, overlay)
	if testErr != nil {
		failed = "NOT NOTICED"
	}
	fmt.Fprintf(w, "  tests      %s\n", failed)

	found, err := search(ctx, mutated, sound, opts)
	fmt.Fprintf(w, "  generator  %s\n", found)
	return errors.Join(testErr, err)
}

// apply returns the changed text of the file.
func (e edit) apply(root string) (string, error) {
	source, err := os.ReadFile(filepath.Join(root, e.file)) //nolint:gosec // a file of this repository
	if err != nil {
		return "", err
	}

	if count := strings.Count(string(source), e.old); count != 1 {
		return "", fmt.Errorf("%s has %q %d times, want once: update test/mutants/table.go", e.file, e.old, count)
	}
	return strings.Replace(string(source), e.old, e.next, 1), nil
}

// writeOverlay returns the path of a file for `go -overlay`.
func (m mutant) writeOverlay(dir string) (string, error) {
	replace := map[string]string{}
	for i, e := range m.edits {
		changed, err := e.apply(".")
		if err != nil {
			return "", err
		}

		replace[e.file] = filepath.Join(dir, fmt.Sprint(i, ".go"))
		if err := os.WriteFile(replace[e.file], []byte(changed), 0o600); err != nil {
			return "", err
		}
	}

	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	overlay := filepath.Join(dir, "overlay.json")
	return overlay, os.WriteFile(overlay, text, 0o600)
}

// failedTest returns the name of the first test that fails.
func (m mutant) failedTest(ctx context.Context, overlay string) (string, error) {
	args := append([]string{"test", "-vet=off", "-failfast", "-overlay", overlay}, m.tests...)
	output, err := goTool(ctx, args...)
	if err == nil {
		return "", errors.New("no test notices it")
	}

	// A test that does not compile has noticed nothing.
	failure := regexp.MustCompile(`--- FAIL: (\S+)`).FindStringSubmatch(output)
	if failure == nil {
		return "", fmt.Errorf("the tests did not run: %w\n%s", err, output)
	}
	return failure[1], nil
}

func goTool(ctx context.Context, args ...string) (string, error) {
	output, err := exec.CommandContext(ctx, "go", args...).CombinedOutput() //nolint:gosec // arguments from the table
	return string(output), err
}

// search runs consecutive seeds until one violates an invariant that holds without the mutant.
func search(ctx context.Context, mutated, sound string, opts options) (string, error) {
	for seed := opts.seed; seed < opts.seed+opts.runs; seed++ {
		violated, err := violations(ctx, mutated, seed)
		if err != nil {
			return "failed", err
		}
		if len(violated) == 0 {
			continue
		}

		anyway, err := violations(ctx, sound, seed)
		if err != nil {
			return "failed", err
		}

		violated = slices.DeleteFunc(violated, func(name string) bool { return slices.Contains(anyway, name) })
		if len(violated) > 0 {
			return fmt.Sprintf("run %d, seed %d: %s", seed-opts.seed+1, seed, strings.Join(violated, "; ")), nil
		}
	}
	return fmt.Sprintf("not noticed in %d runs", opts.runs), nil
}

// violations returns the invariants that a seed violates in a simulator.
func violations(ctx context.Context, simulator string, seed uint64) (names []string, err error) {
	args := []string{"--scenario=twins", "--shrink=false", "--json", fmt.Sprint("--seed=", seed)}

	// A violation is an exit code with a result. So the error counts only without one.
	output, runErr := exec.CommandContext(ctx, simulator, args...).Output() //nolint:gosec // built above
	var result struct {
		Failures []struct{ Violations []struct{ Invariant string } }
	}
	if err := json.Unmarshal(output, &result); err != nil {
		return nil, fmt.Errorf("seed %d has no result: %w", seed, errors.Join(runErr, err))
	}

	for _, failure := range result.Failures {
		for _, v := range failure.Violations {
			names = append(names, v.Invariant)
		}
	}
	return names, nil
}

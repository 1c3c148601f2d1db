package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"go/build"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	tracedTimeout = 10 * time.Minute

	// A test hangs if it takes this much longer with a mutant than without.
	hangFactor = 10
	hangSlack  = 30 * time.Second
)

// test is a top-level test, or the seeds of a fuzz target.
type test struct {
	dir, name string
	id        string // changes with the test's file, so that an edited test runs again
}

func listTests(dir string) (tests []test, err error) {
	pkg, err := build.ImportDir(dir, 0)
	if err != nil {
		return nil, err
	}

	declaration := regexp.MustCompile(`(?m)^func ((?:Test|Fuzz)\w*)\(\w+ \*testing\.[TF]\)`)
	for _, file := range slices.Concat(pkg.TestGoFiles, pkg.XTestGoFiles) {
		source, err := os.ReadFile(filepath.Join(dir, file)) //nolint:gosec // a file of this repository
		if err != nil {
			return nil, err
		}

		digest := sha256.Sum256(source)
		for _, match := range declaration.FindAllSubmatch(source, -1) {
			name := string(match[1])
			tests = append(tests, test{dir: dir, name: name, id: fmt.Sprintf("%s.%s %x", dir, name, digest[:6])})
		}
	}
	return tests, nil
}

// runner runs tests of the instrumented program.
type runner struct {
	program  *program
	journal  *journal
	workDir  string // absolute
	overlay  string
	budget   time.Duration // for one mutant in one package
	progress io.Writer

	compiled map[string]bool   // by directory
	traced   map[string][]test // by directory, fastest first
}

// killer returns the name of a test in dir that fails with a mutant, or "".
func (r *runner) killer(ctx context.Context, m *mutant, dir string) (string, error) {
	tests, err := r.trace(ctx, dir)
	if err != nil {
		return "", err
	}

	var spent time.Duration
	for _, t := range tests {
		traced := r.journal.results[trial{Test: t.id}]
		if spent > r.budget || !slices.Contains(traced.Reaches, m.name) {
			continue
		}

		res, err := r.try(ctx, t, m, hangFactor*traced.Took+hangSlack)
		if err != nil || res.Failed {
			return dir + "." + t.name, err
		}
		spent += traced.Took
	}
	return "", nil
}

// trace runs each test of a package without a mutant, to learn which mutants can affect it.
func (r *runner) trace(ctx context.Context, dir string) ([]test, error) {
	if tests, done := r.traced[dir]; done {
		return tests, nil
	}

	tests, err := listTests(dir)
	if err != nil {
		return nil, err
	}

	took := map[test]time.Duration{}
	for _, t := range tests {
		res, err := r.try(ctx, t, &mutant{}, tracedTimeout)
		if err != nil {
			return nil, err
		}
		took[t] = res.Took
	}

	slices.SortStableFunc(tests, func(a, b test) int { return cmp.Compare(took[a], took[b]) })
	r.traced[dir] = tests
	return tests, nil
}

// try runs a test, unless the journal has the result. The zero mutant changes nothing, so the test must pass with it.
func (r *runner) try(ctx context.Context, t test, m *mutant, timeout time.Duration) (result, error) {
	res := result{trial: trial{Test: t.id, Mutant: m.name}}
	if known, ok := r.journal.results[res.trial]; ok {
		return known, nil
	}

	cmd, err := r.command(ctx, t, timeout)
	if err != nil {
		return res, err
	}

	if m.number == 0 {
		err = r.runTraced(cmd, &res)
	} else {
		cmd.Env = append(cmd.Env, fmt.Sprint("MUTANT=", m.number))
		res.Failed, err = fails(cmd)
	}

	// An interrupted test has not failed.
	if err := cmp.Or(ctx.Err(), err); err != nil {
		return res, err
	}
	return res, r.journal.add(res)
}

func fails(cmd *exec.Cmd) (bool, error) {
	err := cmd.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.Exited() {
		return true, nil
	}
	return false, err
}

func (r *runner) runTraced(cmd *exec.Cmd, res *result) error {
	path := filepath.Join(r.workDir, "trace")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return err
	}
	cmd.Env = append(cmd.Env, "MUTANT_TRACE="+path)

	began := time.Now()
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s fails without a mutant: %w\n%s", res.Test, err, output)
	}
	res.Took = time.Since(began)

	numbers, err := os.ReadFile(path) //nolint:gosec // written above
	if err != nil {
		return err
	}
	for field := range strings.FieldsSeq(string(numbers)) {
		number, err := strconv.Atoi(field)
		if err != nil {
			return err
		}
		res.Reaches = append(res.Reaches, r.program.mutants[number-1].name)
	}
	return nil
}

// command compiles the package of a test if necessary, and returns the command that runs only that test.
func (r *runner) command(ctx context.Context, t test, timeout time.Duration) (*exec.Cmd, error) {
	binary := filepath.Join(r.workDir, flat(t.dir)+".test")
	if !r.compiled[t.dir] {
		fmt.Fprintf(r.progress, "compiling and running the tests of %s\n", t.dir)
		args := []string{"test", "-c", "-vet=off", "-ldflags=-s -w", "-overlay", r.overlay, "-o", binary, "./" + t.dir}
		output, err := exec.CommandContext(ctx, "go", args...).CombinedOutput() //nolint:gosec // our own paths
		if err != nil {
			return nil, fmt.Errorf("compile the tests of %s: %w\n%s", t.dir, err, output)
		}
		r.compiled[t.dir] = true
	}

	args := []string{"-test.run=^" + t.name + "$", "-test.failfast", fmt.Sprint("-test.timeout=", timeout)}
	cmd := exec.CommandContext(ctx, binary, args...) //nolint:gosec // built above
	cmd.Dir = t.dir
	cmd.Env = append(cmd.Environ(), "BIZRA_E2E=1", "RAPID_SEED=1", "RAPID_NOFAILFILE=true", "RAPID_SHRINKTIME=0s")
	return cmd, nil
}

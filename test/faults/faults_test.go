//go:build faults

package faults

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/program"
)

// Limits of one run.
const (
	runLimit   = 60 * time.Second // for the run with the fault
	checkLimit = 90 * time.Second
	tailBytes  = 4 << 10 // of the output of a run that failed, shown
)

// hitsMin is the share of runs in which the fault must happen. In the others, the program took another path.
const hitsMin = 0.6

const agedVariable = "FAULTS_AGED"

var (
	sampleFlag = flag.Int("sample", 0, "number of points to try; 0: all")
	seedFlag   = flag.Uint64("seed", rand.Uint64(), "seed of the sample")
)

// TestMain also runs the nodes that the test starts: victim DIR, or check DIR ACKED SCRATCH. An [Aged] is
// in the variable agedVariable.
func TestMain(m *testing.M) {
	victim := Victim
	check := Check
	var aged *Aged
	err := json.Unmarshal([]byte(cmp.Or(os.Getenv(agedVariable), "null")), &aged)
	if aged != nil {
		victim = aged.Victim
		check = aged.Check
	}

	switch {
	case err != nil:
	case len(os.Args) == 3 && os.Args[1] == "victim":
		err = victim(context.Background(), os.Args[2], os.Stdout)
	case len(os.Args) == 5 && os.Args[1] == "check":
		err = checkAcked(check, os.Args[2], os.Args[3], os.Args[4])
	default:
		m.Run()
	}

	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1) //nolint:forbidigo // TestMain has nobody to return an error to
	}
}

func checkAcked(check func(context.Context, string, string, []Acked) error, dataDir, file, scratch string) error {
	b, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	var acked []Acked
	if err := json.Unmarshal(b, &acked); err != nil {
		return err
	}
	return check(context.Background(), dataDir, scratch, acked)
}

// scenario is a kind of run.
type scenario struct {
	name  string
	base  string  // data directory that each run copies
	acked []Acked // by the base

	// Only the scenarios of retention have these.
	aged  *Aged
	steps Steps
	peer  string // data directory of the voter that a read replica joins
}

// share returns the scenario's part of a sample. The three of retention get a fifth together, because they are slow.
func (s scenario) share(sample int) int {
	if s.aged != nil {
		return max(1, sample/15)
	}
	return max(1, sample*2/5)
}

// scenarios creates the data directories that runs start with.
func scenarios(t *testing.T, dir string) []scenario {
	t.Helper()
	fresh, used := filepath.Join(dir, "fresh"), filepath.Join(dir, "used")
	if err := errors.Join(Prepare(fresh), Prepare(used)); err != nil {
		t.Fatal(err)
	}

	var out bytes.Buffer
	if err := Victim(t.Context(), used, &out); err != nil {
		t.Fatalf("a run without a fault: %v", err)
	}

	acked, err := readAcked(&out)
	if _, serr := os.Stat(filepath.Join(used, "snapshots", "pointer")); err != nil || serr != nil || len(acked) != victimProofs {
		t.Fatalf("a run without a fault has %d proofs acknowledged and took no snapshot: %v",
			len(acked), errors.Join(err, serr))
	}
	return []scenario{{name: "first start", base: fresh}, {name: "start again", base: used, acked: acked}}
}

// outcomes counts the results of all runs.
type outcomes struct {
	mu    sync.Mutex
	runs  int
	hits  int // runs in which the fault happened
	ended int // runs that ended with an error, or killed
	acked int // proofs acknowledged in runs with a fault, all found again
}

// TestFaults runs every scenario with every point, or with as many random ones as -sample says. `make check-faults` and
// `make check-soak` run it.
func TestFaults(t *testing.T) {
	program.Watch(t)

	if _, err := exec.LookPath("strace"); err != nil {
		t.Fatal("strace is missing; install it (Debian, Ubuntu: apt-get install strace)")
	}

	dir, err := os.MkdirTemp("", "bizra-faults-")
	if err != nil {
		t.Fatal(err)
	}

	t.Logf("-seed %d", *seedFlag)
	rng := rand.New(rand.NewPCG(*seedFlag, 0))
	var all outcomes
	t.Run("runs", func(t *testing.T) { // ends when all parallel runs have ended
		kinds := append(scenarios(t, dir), retentionScenarios(t, dir)...)
		for _, s := range kinds {
			points := listPoints(t, dir, s)
			t.Logf("%s: %d points", s.name, len(points))
			if *sampleFlag > 0 {
				points = Sample(points, s.share(*sampleFlag), rng)
			}

			for _, p := range points {
				t.Run(s.name+"/"+p.String(), func(t *testing.T) {
					t.Parallel()
					runWithFault(t, dir, s, p, &all)
				})
			}
		}
	})

	t.Logf("%d runs: %d with a fault, %d stopped, %d acknowledged proofs found again",
		all.runs, all.hits, all.ended, all.acked)
	if float64(all.hits) < hitsMin*float64(all.runs) || all.acked == 0 || all.ended == 0 {
		t.Error("too few faults happened, so the result shows nothing")
	}
	if t.Failed() {
		t.Logf("the data directories of failed runs are left in %s", dir)
	} else if err := os.RemoveAll(dir); err != nil {
		t.Error(err)
	}
}

// listPoints returns the points of a run without faults.
func listPoints(t *testing.T, dir string, s scenario) []Point {
	t.Helper()
	run := beginRun(t, dir, s)
	if err := run.strace(t.Context(), nil); err != nil {
		t.Fatalf("%s, without a fault: %v: %s", s.name, err, run.tail("err"))
	}

	f, err := os.Open(run.path("trace"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	points, err := Points(f, s.steps)
	if err != nil {
		t.Fatal(err)
	}

	for step := range s.steps {
		if !slices.ContainsFunc(points, func(p Point) bool { return p.Step == step }) {
			t.Errorf("%s: a run without a fault has no call of the step %q", s.name, step)
		}
	}
	return points
}

// tracedRun is a run under strace, in a folder of its own.
type tracedRun struct {
	dir string
	env []string // of its processes
}

func (r tracedRun) path(name string) string { return filepath.Join(r.dir, name) }

func beginRun(t *testing.T, dir string, s scenario) tracedRun {
	t.Helper()
	dir, err := os.MkdirTemp(dir, "run-")
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		if !t.Failed() {
			check.NoError(t, os.RemoveAll(dir))
		}
	})

	r := tracedRun{dir: dir}
	copyDataDir(t, s.base, r.path("home"))
	if s.aged == nil {
		return r
	}

	// All copies of a read replica have the same key, so each gets its own voter.
	aged := *s.aged
	if s.peer != "" {
		copyDataDir(t, s.peer, r.path("peer"))
		voter, err := Aged{}.start(t.Context(), r.path("peer"))
		check.NoError(t, err)
		t.Cleanup(func() { check.NoError(t, voter.Close()) })
		aged.Join = voter.Addresses()
	}

	text, err := json.Marshal(aged)
	check.NoError(t, err)
	r.env = append(os.Environ(), agedVariable+"="+string(text))
	return r
}

// traceArgument returns the calls as an argument of strace's option -e.
func traceArgument() string {
	return "trace=" + strings.Join(slices.Sorted(maps.Keys(fileSystemCalls())), ",")
}

var errHung = fmt.Errorf("it has not ended within %v", runLimit)

// strace runs a node under strace, with a fault unless p is nil. It returns the error of the process.
func (r tracedRun) strace(ctx context.Context, p *Point) error {
	ctx, cancel := context.WithTimeoutCause(ctx, runLimit, errHung)
	defer cancel()

	args := []string{"-f", "-qq", "-y", "-s", "0", "-o", r.path("trace"), "-e", traceArgument(), "-e", "signal=none"}
	if p == nil || p.Fault != Kill { // stops at these calls alone, which is much faster; strace 6.1 then injects no signals
		args = append(args, "--seccomp-bpf")
	}
	if p != nil {
		args = append(args, "-e", p.Inject())
	}
	if p != nil && p.File != "" {
		args = append(args, "-P", filepath.Join(r.path("home"), p.File))
	}

	self, err := os.Executable()
	if err != nil {
		return err
	}

	out, err1 := os.Create(r.path("out"))
	errs, err2 := os.Create(r.path("err"))
	if err := errors.Join(err1, err2); err != nil {
		return err
	}

	c := exec.CommandContext(ctx, "strace", append(args, "--", self, "victim", r.path("home"))...)
	c.Stdout, c.Stderr = out, errs
	c.Env = r.env

	// If only strace were killed, its child would continue, so the whole process group is killed.
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	c.Cancel = func() error { return syscall.Kill(-c.Process.Pid, syscall.SIGKILL) }
	err = c.Run()
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	return errors.Join(err, out.Close(), errs.Close())
}

// runWithFault runs a scenario with a fault. Then it starts the node again and looks for every acknowledged proof.
func runWithFault(t *testing.T, dir string, s scenario, p Point, all *outcomes) {
	t.Helper()
	run := beginRun(t, dir, s)
	err := run.strace(t.Context(), &p)
	if errors.Is(err, errHung) {
		t.Fatalf("run the scenario with the fault: %v: %s", err, run.tail("err"))
	}

	ended := err != nil
	exit, exited := errors.AsType[*exec.ExitError](err)
	killed := exited && !exit.Exited() // strace ends with the signal of its child

	out, err := os.ReadFile(run.path("out"))
	if err != nil {
		t.Fatal(err)
	}

	acked, err := readAcked(bytes.NewReader(out))
	if err != nil {
		t.Fatal(err)
	}

	trace, err := os.ReadFile(run.path("trace"))
	if err != nil {
		t.Fatal(err)
	}

	run.check(t, append(append([]Acked(nil), s.acked...), acked...))
	all.mu.Lock()
	defer all.mu.Unlock()

	all.runs++
	all.acked += len(acked)
	if ended {
		all.ended++
	}
	if killed || bytes.Contains(trace, []byte("(INJECTED)")) {
		all.hits++
	} else {
		t.Log("the run did not reach this point")
	}
}

// check runs [Check] in another process.
func (r tracedRun) check(t *testing.T, acked []Acked) {
	t.Helper()
	b, err := json.Marshal(acked)
	if err == nil {
		err = os.WriteFile(r.path("acked"), b, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}

	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), checkLimit)
	defer cancel()

	c := exec.CommandContext(ctx, self, "check", r.path("home"), r.path("acked"), r.dir)
	c.Env = r.env
	text, err := c.CombinedOutput()
	if err != nil {
		t.Fatalf("after the fault: %v: %s; the run said: %s", err, tail(text), r.tail("err"))
	}
}

func (r tracedRun) tail(name string) string {
	b, err := os.ReadFile(r.path(name))
	if err != nil {
		return err.Error()
	}
	return tail(b)
}

func tail(b []byte) string { return strings.TrimSpace(string(b[max(0, len(b)-tailBytes):])) }

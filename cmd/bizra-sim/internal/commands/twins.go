package commands

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/sim"
	"github.com/bizra/bizra/sim/twins"
)

const (
	twinsAbout   = "Byzantine regions run copies of their voters, following generated attack schedules."
	twinsRunsMax = 1_000_000

	// runFailed takes the place of an invariant if a run has panicked, hung or could not go on.
	runFailed = "the run ends normally"
	// crashLinesMax is how much of a failed run's output is kept.
	crashLinesMax = 30
)

// checkTwins validates the flags of the scenario twins.
func (s *settings) checkTwins(cmd *cobra.Command) (err error) {
	applies := []string{"scenario", "schedule", "seed", "runs", "for", "shrink", "json", "verbose", "stall"}
	cmd.Flags().Visit(func(flag *pflag.Flag) {
		if !slices.Contains(applies, flag.Name) {
			err = usagef("--scenario twins defines the federation in its schedule; remove --%s", flag.Name)
		}
	})

	switch {
	case err != nil:
		return err
	case s.given("schedule") && (s.given("seed") || s.given("runs") || s.given("for")):
		return usagef("--schedule runs one schedule; remove --seed, --runs and --for")
	case s.runs < 1 || s.runs > twinsRunsMax:
		return usagef("invalid --runs %d: must be between 1 and %d", s.runs, twinsRunsMax)
	case s.given("for") && s.searchFor <= 0:
		return usagef("invalid --for %v: must be positive", s.searchFor)
	case s.stall <= 0:
		return usagef("invalid --stall %v: must be positive", s.stall)
	}
	return nil
}

// runTwins runs one schedule, or searches random ones for violations.
func (s *settings) runTwins(cmd *cobra.Command) error {
	if err := s.checkTwins(cmd); err != nil {
		return err
	}
	if s.given("schedule") {
		return s.replaySchedule(cmd)
	}
	return s.searchSchedules(cmd)
}

// replaySchedule runs the schedule of --schedule in this process.
func (s *settings) replaySchedule(cmd *cobra.Command) error {
	schedule, err := twins.ParseSchedule(s.schedule)
	if err != nil {
		return usage.Mark(fmt.Errorf("--schedule: %w", err))
	}

	var logger *slog.Logger
	if s.verbose {
		logger = slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), nil))
	}

	// A synctest bubble in which time has stopped cannot be ended in any other way.
	dog := sim.NewWatchdog(s.stall, func(dump []byte) {
		fmt.Fprintf(cmd.ErrOrStderr(), "bizra-sim: the run timed out after %v; goroutine dump:\n%s", s.stall, dump)
		os.Exit(exitFailure)
	})
	defer dog.Stop()

	result, err := twins.Run(schedule, logger)
	if err != nil {
		result.Violations = append(result.Violations, twins.Violation{Invariant: runFailed, What: err.Error()})
	}

	if err := s.print(cmd, result, func(w io.Writer) error { return writeReplay(w, result) }); err != nil {
		return err
	}
	if len(result.Violations) > 0 {
		return errNotHeld
	}
	return nil
}

func writeReplay(w io.Writer, result *twins.Result) error {
	text := "Byzantine ledger in each copy and mirror after each step (FIRST..SIZE/ROOT):\n"
	for _, step := range result.Steps {
		text += step + "\n"
	}

	text += "\n"
	for _, reached := range result.Reached {
		text += fmt.Sprintf("reached    %s\n", reached)
	}
	for _, v := range result.Violations {
		text += fmt.Sprintf("violated   %s: %s\n", v.Invariant, v.What)
	}
	if len(result.Violations) == 0 {
		text += "invariants all held\n"
	}

	_, err := io.WriteString(w, text)
	return err
}

// searchResult is the outcome of many random schedules.
type searchResult struct {
	FirstSeed uint64         `json:"first_seed"`
	Runs      int            `json:"runs"`
	Seconds   float64        `json:"seconds"`
	Failures  []failedSeed   `json:"failures"`
	Reached   map[string]int `json:"reached"` // number of runs
}

type failedSeed struct {
	Seed       uint64            `json:"seed"`
	Violations []twins.Violation `json:"violations"`
	Schedule   string            `json:"schedule"` // shrunk, if it is the first with its violation
}

// searchSchedules runs the schedules of consecutive seeds, until --runs or --for is reached or the user interrupts it.
func (s *settings) searchSchedules(cmd *cobra.Command) error {
	ctx := cmd.Context()
	runs := s.runs
	if s.given("for") && !s.given("runs") {
		runs = twinsRunsMax
	}

	found := &searchResult{FirstSeed: s.seed, Failures: []failedSeed{}, Reached: map[string]int{}}
	began := time.Now()
	lastLine := began
	hasTime := func() bool { return s.searchFor == 0 || time.Since(began) < s.searchFor }

	for seed := s.seed; found.Runs < runs && hasTime(); seed++ {
		schedule := twins.RandomSchedule(seed)
		if s.verbose || runs == 1 {
			s.notef(cmd, "seed %d: %s", seed, schedule)
		}

		result := s.runInChild(ctx, schedule)
		if ctx.Err() != nil {
			break
		}

		found.Runs++
		for _, reached := range result.Reached {
			found.Reached[reached]++
		}
		if len(result.Violations) > 0 {
			found.Failures = append(found.Failures, s.reportSeed(cmd, seed, result, found.Failures))
		}

		if time.Since(lastLine) >= lineInterval {
			lastLine = time.Now()
			elapsed := time.Since(began).Round(time.Second)
			s.notef(cmd, "%s  %d runs, %d failed", elapsed, found.Runs, len(found.Failures))
		}
	}

	found.Seconds = time.Since(began).Seconds()
	if err := s.print(cmd, found, found.write); err != nil {
		return err
	}
	if len(found.Failures) > 0 {
		return errNotHeld
	}
	return ctx.Err()
}

// reportSeed reports a failure at once. Shrinking takes dozens of runs, so only the first failure of a kind is
// shrunk.
func (s *settings) reportSeed(cmd *cobra.Command, seed uint64, result *twins.Result, earlier []failedSeed) failedSeed {
	for _, v := range result.Violations {
		s.notef(cmd, "seed %d violated %q: %s", seed, v.Invariant, v.What)
	}

	schedule := twins.RandomSchedule(seed)
	isNew := func(v twins.Violation) bool {
		return !slices.ContainsFunc(earlier, func(f failedSeed) bool { return violates(f.Violations, v.Invariant) })
	}
	if i := slices.IndexFunc(result.Violations, isNew); i >= 0 && s.shrink {
		s.notef(cmd, "Shrinking the %d-word schedule.", len(schedule))
		schedule = schedule.Shrink(func(shorter twins.Schedule) bool {
			again := s.runInChild(cmd.Context(), shorter)
			return cmd.Context().Err() == nil && violates(again.Violations, result.Violations[i].Invariant)
		})
	}

	s.notef(cmd, "To reproduce: %s", replayCommand(schedule.String()))
	return failedSeed{seed, result.Violations, schedule.String()}
}

func violates(violations []twins.Violation, invariant string) bool {
	return slices.ContainsFunc(violations, func(v twins.Violation) bool { return v.Invariant == invariant })
}

func replayCommand(schedule string) string {
	return fmt.Sprintf("%s --scenario twins --schedule %s", format.Shell(os.Args[0]), format.Shell(schedule))
}

// runInChild runs a schedule in another process, so that a node that panics or hangs ends only this run.
func (s *settings) runInChild(ctx context.Context, schedule twins.Schedule) *twins.Result {
	result, err := s.execChild(ctx, schedule)
	if err != nil {
		return &twins.Result{Violations: []twins.Violation{{Invariant: runFailed, What: err.Error()}}}
	}
	return result
}

func (s *settings) execChild(ctx context.Context, schedule twins.Schedule) (*twins.Result, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}

	// A run that is killed cannot remove its files.
	dir, err := os.MkdirTemp("", "bizra-sim")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)

	args := []string{"--scenario=twins", "--json", "--stall=" + s.stall.String(), "--schedule=" + schedule.String()}
	child := exec.CommandContext(ctx, self, args...) //nolint:gosec // this program itself
	child.Args[0] = os.Args[0]
	child.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C must not look like a failed run

	// A run is small and mostly sequential. One processor and few collections save much CPU time.
	child.Env = append(os.Environ(), "TMPDIR="+dir, "GOMAXPROCS=1", "GOGC="+cmp.Or(os.Getenv("GOGC"), "400"))

	var stdout, stderr bytes.Buffer
	child.Stdout = &stdout
	child.Stderr = &stderr

	// A run that breaks an invariant exits with an error but has a result. So the error counts only without one.
	runErr := child.Run()
	var result twins.Result
	if err := json.Unmarshal(stdout.Bytes(), &result); err != nil {
		lines := strings.Split(strings.TrimSpace(stderr.String()), "\n")
		output := strings.Join(lines[:min(len(lines), crashLinesMax)], "\n")
		return nil, errors.Join(cmp.Or(runErr, err), errors.New(output))
	}
	return &result, nil
}

func (r *searchResult) write(w io.Writer) error {
	took := time.Duration(r.Seconds * float64(time.Second)).Round(time.Second)
	text := fmt.Sprintf("runs       %d from seed %d, in %v; %d failed\n", r.Runs, r.FirstSeed, took, len(r.Failures))
	for _, reached := range slices.Sorted(maps.Keys(r.Reached)) {
		text += fmt.Sprintf("reached    %5d × %s\n", r.Reached[reached], reached)
	}

	seeds := map[string][]string{}
	first := map[string]failedSeed{}
	for _, failure := range r.Failures {
		for _, v := range failure.Violations {
			if seeds[v.Invariant] == nil {
				first[v.Invariant] = failure
			}
			seeds[v.Invariant] = append(seeds[v.Invariant], fmt.Sprint(failure.Seed))
		}
	}

	for _, invariant := range slices.Sorted(maps.Keys(seeds)) {
		text += fmt.Sprintf("violated   %5d × %s\n", len(seeds[invariant]), invariant)
		text += fmt.Sprintf("  seeds    %s\n", strings.Join(seeds[invariant], " "))
		text += fmt.Sprintf("  repeat   %s\n", replayCommand(first[invariant].Schedule))
	}
	if len(r.Failures) == 0 {
		text += "invariants all held\n"
	}

	_, err := io.WriteString(w, text)
	return err
}

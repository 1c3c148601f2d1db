package commands

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sim"
)

// swarmCommand returns the command that repeats the random run with this seed.
func (s *settings) swarmCommand(seed uint64) string {
	command := fmt.Sprintf("%s --swarm --seed %d", format.Shell(os.Args[0]), seed)
	if !s.memo {
		command += " --memo=false"
	}
	if s.stall != stallDefault {
		command += " --stall " + s.stall.String()
	}

	// The runtime of `make build-repeatable` reads this variable.
	schedule := os.Getenv("BIZRA_SCHEDULE")
	if schedule != "" {
		command = "BIZRA_SCHEDULE=" + schedule + " " + command
	}
	return command
}

// announceSwarm says how to repeat a random run before it starts, because nothing can be printed after a node's panic.
func (s *settings) announceSwarm(cmd *cobra.Command) {
	if s.swarm {
		fmt.Fprintf(cmd.ErrOrStderr(), "To rerun this plan: %s\n", s.swarmCommand(s.seed))
	}
}

// withRepeatCommands adds to the error of random runs the commands that repeat those that failed.
func (s *settings) withRepeatCommands(err error, failedSeeds ...uint64) error {
	if err == nil || !s.swarm || len(failedSeeds) == 0 {
		return err
	}

	commands := ""
	for _, seed := range failedSeeds {
		commands += "  " + s.swarmCommand(seed) + "\n"
	}
	return fmt.Errorf("%w\nTo reproduce the failure:\n%s%s", err, commands, sim.SeedCaveat)
}

// startTrace makes the plan write the file of --trace, if there is one.
func (s *settings) startTrace(plan *sim.Plan) (end func() error, err error) {
	if s.trace == "" {
		return func() error { return nil }, nil
	}

	file, err := os.Create(s.trace)
	if err != nil {
		return nil, fmt.Errorf("--trace: %w", err)
	}

	trace := sim.NewTrace(file)
	plan.Config.Tap = trace.Tap
	return func() error { return errors.Join(trace.Err(), file.Close()) }, nil
}

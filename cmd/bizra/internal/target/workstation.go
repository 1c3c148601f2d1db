package target

import (
	"errors"
	"os"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/userdir"
	"github.com/bizra/bizra/internal/userhome"
)

// WithGovernor returns the RunE of a command that uses this machine's governor instead of a node.
func WithGovernor(
	run func(cmd *cobra.Command, gov *govern.Governor, args []string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		gov, err := govern.OpenDefault()
		if err != nil {
			return err
		}
		return run(cmd, gov, args)
	}
}

// UseDataDir makes --data-dir, if given, the home of this process. It returns the folder where the client started it.
func UseDataDir(home string) (folder string, err error) {
	folder, err = os.Getwd()
	if err != nil || home == "" {
		return folder, err
	}
	return folder, os.Setenv(userhome.Env, home)
}

// GovernorIfSetUp opens this machine's governor. It returns nil without an error if the user has not run `bizra up`.
func GovernorIfSetUp() (*govern.Governor, error) {
	gov, err := govern.OpenDefault()
	if errors.Is(err, userdir.ErrNotSetUp) {
		err = nil
	}
	return gov, err
}

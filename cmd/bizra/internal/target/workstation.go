package target

import (
	"errors"
	"os"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/internal/userhome"
)

// WithHome returns the RunE of a command that uses this machine's home instead of a node.
func WithHome(
	run func(cmd *cobra.Command, home *homedir.Home, args []string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		home, err := homedir.OpenDefault()
		if err != nil {
			return err
		}
		return run(cmd, home, args)
	}
}

// UseDataDir makes --data-dir, if given, this process's $BIZRA_HOME. It returns the working directory.
func UseDataDir(home string) (dir string, err error) {
	dir, err = os.Getwd()
	if err != nil || home == "" {
		return dir, err
	}
	return dir, os.Setenv(userhome.Env, home)
}

// HomeIfSetUp opens this machine's home. It returns nil without an error if the user has not run `bizra up`.
func HomeIfSetUp() (*homedir.Home, error) {
	home, err := homedir.OpenDefault()
	if errors.Is(err, homedir.ErrNotSetUp) {
		err = nil
	}
	return home, err
}

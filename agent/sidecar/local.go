package sidecar

import (
	"errors"
	"fmt"
	"os"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/sdk/go/connect"
)

// openLocal opens a local home in the first candidate directory. It fails if there is any sign of another setup, whose
// rules could be stricter than the default ones.
func openLocal(candidates []string) (*homedir.Home, error) {
	// A deployment whose secret is missing often has the variable with an empty value.
	for _, name := range []string{connect.InvitationEnv, envOutbox} {
		if _, isSet := os.LookupEnv(name); isSet {
			return nil, fmt.Errorf("local mode is disabled because %s is set: unset it, "+
				"or set %s to an invitation code from `bizra invite agent`", name, connect.InvitationEnv)
		}
	}
	for _, dir := range candidates {
		if err := settings.CheckNeverSetUp(dir); err != nil {
			return nil, fmt.Errorf("local mode is disabled because %w: run `bizra up` to repair that setup", err)
		}
	}

	// MCP clients do not pass $BIZRA_HOME on, so a setup may be in none of the candidates.
	if err := settings.CheckNoOtherHome(); err != nil {
		return nil, fmt.Errorf("local mode is disabled because %w: set %s to that directory, "+
			"or delete this file if that setup no longer exists", err, userhome.Env)
	}

	err := errors.New("the current user has no home directory")
	if len(candidates) > 0 {
		err = settings.MakeLocal(candidates[0])
	}
	if err != nil {
		return nil, fmt.Errorf("failed to create the local audit log: %w: set %s to a writable directory",
			err, userhome.Env)
	}
	return homedir.Open(candidates[0])
}

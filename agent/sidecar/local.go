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

// openLocal opens a local home in the first of the places for a user's home. It fails if other rules may be meant,
// because those could be stricter than the default ones.
func openLocal(places []string) (*homedir.Home, error) {
	// A deployment whose secret is missing often has the variable with an empty value.
	for _, name := range []string{connect.InvitationEnv, envOutbox} {
		if _, isSet := os.LookupEnv(name); isSet {
			return nil, fmt.Errorf("local mode is off, because %s is set: "+
				"unset it, or set %s to a line from `bizra invite agent`", name, connect.InvitationEnv)
		}
	}
	for _, dir := range places {
		if err := settings.CheckNeverSetUp(dir); err != nil {
			return nil, fmt.Errorf("local mode is off, because %w: run `bizra up` to repair that setup", err)
		}
	}

	// MCP clients do not pass $BIZRA_HOME on, so a setup may be in none of the places.
	if err := settings.CheckNoOtherHome(); err != nil {
		return nil, fmt.Errorf("local mode is off, because %w: "+
			"set %s to that folder, or delete this file if the setup is gone", err, userhome.Env)
	}

	err := errors.New("this user has no home folder")
	if len(places) > 0 {
		err = settings.MakeLocal(places[0])
	}
	if err != nil {
		return nil, fmt.Errorf("start the local record: %w: set %s to a folder that you can write", err, userhome.Env)
	}
	return homedir.Open(places[0])
}

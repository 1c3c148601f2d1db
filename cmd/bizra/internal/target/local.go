package target

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/connect/login"
)

// errNoNode means that a command has no node, because the default address might belong to another region.
var errNoNode = errors.New("no node selected")

// localNode returns the node for a user who has named none and has no login.
//
// Anything may listen at [NodeDefault], such as a forgotten `bizra dev`. So that address is only for a machine on which
// nothing else is configured. A service or a server that has stopped stays the command's node.
func (opts *Options) localNode() (string, error) {
	if err := opts.checkLoginIsReadable(); err != nil {
		return "", err
	}

	home, homeErr := homedir.Find()
	if homeErr == nil && home.Has(homedir.NodeSocket) {
		return home.URL(), nil
	}
	if running := serverSocket(); running != "" {
		return running, nil
	}

	if homeErr == nil && home.Has(homedir.ServiceLock) {
		return home.URL(), nil
	}
	for _, dir := range serverDataDirs() {
		if cli.FileExists(filepath.Join(dir, datadir.FileNode)) {
			return "unix://" + filepath.Join(dir, datadir.FileSocket), nil
		}
	}

	if err := checkNoVariable(); err != nil {
		return "", err
	}
	return NodeDefault, nil
}

// checkLoginIsReadable returns an error if the user has a current login, although the command has found none.
func (opts *Options) checkLoginIsReadable() error {
	wantsNone := opts.Context == login.None || os.Getenv(ContextEnv) == login.None
	if store, err := login.DefaultStore(); err == nil && !wantsNone && store.HasCurrent() {
		return fmt.Errorf("cannot determine the current login in %s: select one with `bizra login --use NAME`", store)
	}
	return nil
}

// checkNoVariable returns an error if a variable was meant to name a region. A deployment whose setting is missing
// often has the variable with an empty value.
func checkNoVariable() error {
	const advice = "specify a node with --node, or log in with `bizra login CODE`"

	if _, isSet := os.LookupEnv(connect.InvitationEnv); isSet {
		return fmt.Errorf("%w: %s is set, but this command does not join a region: %s",
			errNoNode, connect.InvitationEnv, advice)
	}
	for _, variable := range []string{NodeEnv, ContextEnv} {
		if value, isSet := os.LookupEnv(variable); isSet && value != login.None {
			return fmt.Errorf("%w: %s is set but empty: unset it, %s", errNoNode, variable, advice)
		}
	}
	return nil
}

// noteUnusedInvitation says once that a command does not use the region of an agent's invitation.
func (opts *Options) noteUnusedInvitation(cmd *cobra.Command, nodes []string) {
	if opts.notedInvitation || opts.Nodes != nil || os.Getenv(connect.InvitationEnv) == "" {
		return
	}

	// The line of another role has done its work when a node or a workstation has joined.
	if inv, err := connect.ReadInvitation(""); err == nil && inv.Role == grant.Agent {
		opts.notedInvitation = true
		cli.Note(cmd, "Using the region at %s. Only the SDKs and the guard use $%s.", nodes[0], connect.InvitationEnv)
	}
}

// ErrDevStopped tells a user of `bizra dev` that it is not running.
var ErrDevStopped = errors.New("no node is responding at " + NodeDefault +
	": run `bizra dev` to start your development cluster, or specify another node with --node")

// HasRunDev reports whether the default data directory of `bizra dev` has a federation.
func HasRunDev() bool {
	user, err := os.UserHomeDir()
	return err == nil && cli.FileExists(filepath.Join(user, homedir.DevDir, datadir.FileDocument))
}

// CheckAnyRegion says what to start if nothing selects a region, and no node is at the default address.
func (opts *Options) CheckAnyRegion(cmd *cobra.Command) error {
	if opts.WantsRegion() || opts.hasOtherRegion() || opts.IsListening(cmd) {
		return nil
	}
	return explainNoLocalNode([]string{NodeDefault}, errNoNode)
}

// explainNoLocalNode says what to start if the user has named no node, and has neither a login nor a server.
func explainNoLocalNode(nodes []string, cause error) error {
	home, err := homedir.Find()
	switch {
	case err != nil:
		return err
	case nodes[0] == NodeDefault && HasRunDev():
		return ErrDevStopped
	case home.Has(settings.FileConfig) || home.Has(homedir.ServiceLock):
		return fmt.Errorf("no node is responding at %s: run `bizra up` to start your user service, "+
			"or specify another node with --node (%w)", strings.Join(nodes, ", "), cause)
	default:
		return errors.New("nothing is set up on this machine: run `bizra dev` to start a local cluster, " +
			"`bizra login CODE` to use an existing one, or `bizra up` to guard your agents")
	}
}

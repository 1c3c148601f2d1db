package doctorcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/service/install"
	"github.com/bizra/bizra/cmd/bizra/internal/service/servicedir"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node/daemon"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/doctor"
)

// checkMachine checks what this machine has, if no server's socket responds: a server that is down, else the node
// that `bizra status` would ask, such as one of `bizra dev`. On a workstation, agent CLIs come before that node.
func (opts *doctorOptions) checkMachine(cmd *cobra.Command) ([]finding, error) {
	if opts.findServer() {
		return opts.checkNode(cmd, nil)
	}

	if _, err := homedir.OpenDefault(); errors.Is(err, homedir.ErrNotSetUp) {
		if opts.IsListening(cmd) {
			return opts.checkNode(cmd, nil)
		}
		if target.HasRunDev() {
			return nil, target.ErrDevStopped
		}
	}

	findings, noAgents := opts.checkDirs(cmd, nil)
	if !errors.Is(noAgents, install.ErrNoAgentCLI) {
		return findings, noAgents
	}

	if opts.IsListening(cmd) {
		return opts.checkNode(cmd, nil)
	}

	if _, err := os.Stat(filepath.Join(datadir.PackagedDir, datadir.FileNode)); errors.Is(err, fs.ErrPermission) {
		return nil, fmt.Errorf("permission denied reading %s: run `sudo bizra doctor` to check its node",
			datadir.PackagedDir)
	}
	return nil, fmt.Errorf("found no node to check: run `bizra dev` to start a local cluster, or select a node "+
		"with --data-dir, --config or --node (%w)", noAgents)
}

// findServer looks for a data directory in the usual places, and selects it. It selects none on a workstation.
func (opts *doctorOptions) findServer() (found bool) {
	dirs := []string{datadir.PackagedDir}
	if own, err := homedir.Find(); err == nil {
		if own.Has(settings.FileConfig) {
			return false
		}
		dirs = []string{servicedir.DefaultDataDir(own), datadir.PackagedDir}
	}

	for _, dir := range dirs {
		_, waits := datadir.Applicant(dir)
		if _, err := os.Stat(filepath.Join(dir, datadir.FileNode)); err != nil && !waits {
			continue
		}

		opts.dataDir = dir
		if _, err := os.Stat(datadir.PackagedConfig); err == nil && dir == datadir.PackagedDir {
			opts.config = datadir.PackagedConfig
		}
		return true
	}
	return false
}

// checkNode checks a node on this machine, or the node in --node.
func (opts *doctorOptions) checkNode(cmd *cobra.Command, dirs []string) ([]finding, error) {
	if len(dirs) > 0 {
		return nil, usage.Errorf("%s: directory arguments only apply when checking agent CLIs, not a node", dirs[0])
	}

	opts.checksNode = true
	if opts.Nodes == nil && (opts.config != "" || opts.dataDir != "") {
		given := daemonOptions(cmd)
		if opts.config != "" {
			_ = given.Flags().Set("config", opts.config) // any text is valid
		}
		if opts.dataDir != "" {
			_ = given.Flags().Set("data-dir", opts.dataDir)
		}

		findings, err := doctor.CheckLocal(cmd.Context(), given)
		return labelFindings(cmp.Or(opts.config, opts.dataDir), findings...), err
	}

	nodes, err := opts.Targets()
	if err != nil {
		return nil, err
	}

	to, err := opts.Dial(cmd, target.NoRetries)
	if err != nil {
		return nil, err
	}
	return labelFindings(nodes[0], doctor.CheckRunning(cmd.Context(), to)...), nil
}

// daemonOptions returns the default options of a node, whose remarks a command prints.
func daemonOptions(cmd *cobra.Command) *daemon.Options {
	o := daemon.NewOptions()
	o.Note = cli.NoteFunc(cmd)
	return o
}

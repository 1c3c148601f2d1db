// Package statuscmd implements `bizra status`, which shows the state of a workstation, or of a node and its region.
package statuscmd

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/service/servicedir"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
)

// NewCmdStatus returns `bizra status`.
func NewCmdStatus() *cobra.Command {
	opts := &target.Options{}
	ofNode := target.GetAndShow(opts, (*client.Client).Status, printStatus)
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show how your agents are guarded, or the problems and nodes of a region",
		Args:  cli.ExactArgs(),
		Long: `status shows the service that "bizra up" started, the agent CLIs that it governs, what waits, and the
newest calls. With a login or --node, or if you never ran "bizra up", it shows a region as one node sees it:
first the problems with what to do, then every node by name, then attestation, the disk, and the multiaddr for
"bizra node --join". "bizra doctor" and the Network page list the same problems.

STATE is leader, up, down or unknown. A node is down if it does not respond or its heartbeats have stopped, and
unknown if the asked node has no recent information about it. --json also has keys, addresses, hashes, Raft's
indexes and the mirrors of other regions.

The exit code is 0 if a node responds, whatever it reports. In a health check, use "bizra doctor".`,
		Example: `  bizra status
  bizra status --node http://10.0.0.7:8420 --json
  bizra status --node unix://$HOME/.bizra/node.sock`,
		RunE: func(cmd *cobra.Command, args []string) error {
			home, ok := opts.WantsWorkstation()
			if ok && cli.Must(cmd.Flags().GetBool("verbose")) {
				if home, err := homedir.OpenDefault(); err == nil {
					return runHookStatus(cmd, home)
				}
			}
			if ok && servicedir.HasRegion(home) {
				return runWorkstationStatus(cmd, home)
			}
			opts.NoteSource(cmd)
			err := ofNode(cmd, args)
			if ok && target.IsUnreachable(err) {
				return whyNothingRuns(home)
			}
			return err
		},
	}

	opts.AddNodeFlag(cmd)
	cmd.Flags().Bool("verbose", false, "on a workstation, show details such as the records that wait")
	return cmd
}

// whyNothingRuns says what to start on a machine where no node answers.
func whyNothingRuns(home homedir.Dir) error {
	for _, dir := range []string{servicedir.DefaultDataDir(home), datadir.PackagedDir} {
		if key, waits := datadir.Applicant(dir); waits {
			return fmt.Errorf("the node in %s waits to be accepted as %s: "+
				"an operator of the region must run `bizra access accept %[2]s`",
				format.Tilde(dir), connect.Fingerprint(key))
		}
	}

	if _, err := os.Stat(servicedir.DefaultDataDir(home)); err == nil {
		return target.NotRunning(servicedir.DefaultDataDir(home))
	}

	if home, _ := target.HomeIfSetUp(); home != nil && home.IsLocal() {
		return fmt.Errorf("%w, which takes over the record of local mode; `bizra log` shows it", homedir.ErrNotSetUp)
	}
	return homedir.ErrNotSetUp
}

func breakerText(agent string) string {
	return fmt.Sprintf("open for %s; to close it: bizra agent reset %s",
		terminal.Escape(agent), format.Shell(terminal.Escape(agent)))
}

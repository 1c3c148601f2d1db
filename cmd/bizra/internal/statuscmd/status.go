// Package statuscmd implements `bizra status`, which shows the state of a workstation, or of a node and its region.
package statuscmd

import (
	"fmt"
	"io"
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
	ofNode := opts.OnNode(showRegion)
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the status of this workstation or a region",
		Args:  cli.ExactArgs(),
		Long: `Show the status of this workstation or a region.

After "bizra up", the output covers the local service, guarded agent CLIs, pending items and recent
calls. With a login or --node, or if you have never run "bizra up", it shows the region as seen by
one node: problems and suggested fixes, nodes, attestation, disk usage, and the multiaddr for
"bizra node --join". "bizra doctor" and the Network page report the same problems.

STATE is leader, up, down or unknown. A node is down if it is not responding or its heartbeats have
stopped, and unknown if the queried node has no recent information about it. The --json output also
includes keys, addresses, hashes, Raft indexes and mirrors of other regions.

The exit code is 0 whenever a node responds, even if it reports problems. For health checks, use
"bizra doctor".`,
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

			// Another node, such as one of `bizra dev`, may respond at the default address.
			if err := checkNoNodeWaits(home); ok && err != nil {
				return err
			}

			opts.NoteSource(cmd)
			err := ofNode(cmd, args)
			if ok && target.IsUnreachable(err) {
				return showStopped(cmd, home, err)
			}
			return err
		},
	}

	opts.AddNodeFlag(cmd)
	cmd.Flags().Bool("verbose", false, "show workstation details, such as unsent records")
	return cmd
}

// checkNoNodeWaits returns an error if this machine's node is waiting to be accepted.
func checkNoNodeWaits(home homedir.Dir) error {
	for _, dir := range []string{servicedir.DefaultDataDir(home), datadir.PackagedDir} {
		if key, waits := datadir.Applicant(dir); waits {
			return fmt.Errorf("the node in %s is waiting to be accepted as %s: "+
				"an operator of the region must run `bizra access accept %[2]s`",
				format.Tilde(dir), connect.Fingerprint(key))
		}
	}
	return nil
}

func showRegion(cmd *cobra.Command, region *client.Client, _ []string) error {
	status, err := region.Status(cmd.Context())
	if err != nil {
		return err
	}
	return cli.ShowAdvice(cmd, status, func(w io.Writer) { printStatus(w, status) })
}

// showStopped reports on a machine where no node responds, and that has no region of its own.
func showStopped(cmd *cobra.Command, dir homedir.Dir, unreachable error) error {
	if _, err := os.Stat(servicedir.DefaultDataDir(dir)); err == nil {
		return target.NotRunningError(servicedir.DefaultDataDir(dir))
	}

	switch home, err := target.HomeIfSetUp(); {
	case err != nil:
		return err
	case home == nil:
		return unreachable
	case home.IsLocal():
		return fmt.Errorf("%w, which imports the local-mode audit log; run `bizra log` to view it", homedir.ErrNotSetUp)
	default:
		return runWorkstationStatus(cmd, dir)
	}
}

func breakerText(agent string) string {
	return fmt.Sprintf("open for %s; to close it, run `bizra agent reset %s`",
		terminal.Escape(agent), format.Shell(terminal.Escape(agent)))
}

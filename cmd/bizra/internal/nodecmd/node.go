// Package nodecmd implements the commands that run nodes: `bizra node`, `bizra dev` and `bizra kubernetes`.
package nodecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
	"golang.org/x/term"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/service/servicedir"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/daemon"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/setup"
)

// NewCmdNode returns `bizra node`.
func NewCmdNode() *cobra.Command {
	given := daemon.NewOptions()
	cmd := &cobra.Command{
		Use:   "node [--init FEDERATION/REGION | --join INVITATION | --join MULTIADDR]",
		Short: "Run a node that creates or joins a region",
		Args:  cli.ExactArgs(),
		Long: `Run a node. To restart it, run the same command again. Data is stored in ~/.bizra/nodes unless
you set --data-dir.

With --init, the node is the first server in a new region. It prints a code for "bizra login" and
waits. Logging in creates a private federation. If you also pass a code from "bizra invite region"
to --join, the new region asks to join the inviting federation instead.

With --join and a code from "bizra invite", the node joins as a voter or read replica.

With --join and a voter's multiaddr, the node prints its fingerprint, waits for
"bizra access accept", and joins as a read replica. "bizra dev" accepts local nodes automatically.
If the node has already joined, the multiaddr only updates the region's address.

Without --init or --join, the command starts the node in its data directory. Use --join if it
doesn't know the addresses of the other voters.

Once the node is listening, it prints:

  listening NAME MULTIADDR HTTP-URL

On SIGINT or SIGTERM, the node finishes pending requests and transfers leadership before exiting.
Run "bizra status" to check whether the region is ready.`,
		Example: `  bizra node --init acme/eu
  bizra node --join bz1…
  bizra node --init us --join bz1…
  bizra node --join /dns4/eu.example.org/tcp/4420/p2p/12D3KooW…
  bizra node --data-dir demo/eu-1 --listen /ip4/127.0.0.1/tcp/4421 --http 127.0.0.1:8421`,
		RunE: func(cmd *cobra.Command, _ []string) error { return markWrongRelease(runNode(cmd, given)) },
	}

	cmd.Flags().SortFlags = false
	cmd.Flags().AddFlagSet(given.Flags())
	addConfigFlags(cmd, given)
	return cmd
}

// markWrongRelease marks the data directory as unusable in an error that says that this binary does not support the
// ledger's state version. A restart can't fix that, and the exit code then tells a service manager so.
func markWrongRelease(err error) error {
	if fsm.IsVersionUnknown(err) {
		return fmt.Errorf("%w: %w", datadir.ErrUnusable, err)
	}
	return err
}

func runNode(cmd *cobra.Command, given *daemon.Options) (err error) {
	// A node may wait for days before it starts, and `systemctl reload` must not end it meanwhile.
	if !term.IsTerminal(int(os.Stdin.Fd())) {
		signal.Ignore(syscall.SIGHUP)
	}

	given.Note = cli.NoteFunc(cmd)
	running, err := daemon.Start(cmd.Context(), given, daemon.Program{
		Version: cli.Version(cmd),
		NewLog:  func(level slog.Leveler) *slog.Logger { return cli.NewLogger(cmd, level) },
		OnWait:  func(notice setup.BootstrapNotice) { showWaiting(cmd, notice) },
		DataDirs: func() (string, error) {
			user, err := servicedir.FindWritable()
			return user.Path(homedir.Nodes), err
		},
	})
	if errors.Is(err, context.Canceled) && cmd.Context().Err() != nil {
		return nil // it was stopped while it waited
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, running.Close()) }()

	if err := announceListening(cmd, running.Node.Name(), running.Node); err != nil {
		return err
	}
	if running.Enrolled != "" {
		if err := greetReadReplica(cmd, running); err != nil {
			return err
		}
	}

	return waitUntilStopped(cmd, running.Reload, running.Node)
}

// greetReadReplica waits briefly for a read replica to catch up, and says what it has joined and what to try.
func greetReadReplica(cmd *cobra.Command, d *daemon.Daemon) error {
	if d.CatchUp(cmd.Context()) != nil {
		return nil //nolint:nilerr // the user has stopped the node
	}

	replica := d.Node
	dir := d.Enrolled
	status, err := replica.Status()
	if err != nil {
		return err
	}

	result := map[string]any{
		"name":       status.Node,
		"federation": status.Federation,
		"region":     status.Region,
		"digest":     status.Document.Digest,
		"data_dir":   dir,
		"ready":      status.Ready,
		"entries":    status.Ledger.Size,
	}

	return cli.Show(cmd, result, func(w io.Writer) {
		is := "is a read replica in"
		ledger := fmt.Sprintf("%s verified; new entries are replicated as they are committed",
			format.Count(status.Ledger.Size, "entry", "entries"))
		if !status.Ready {
			is = "is not yet ready in"
			ledger = status.Reason
		}

		fmt.Fprintf(w,
			"\nThis node %s region %s of federation %s. A read replica serves reads and forwards proofs, "+
				"but does not vote.\n\n",
			is, status.Region, status.Federation)
		fmt.Fprintf(w, "  name\t%s\n", status.Node)
		fmt.Fprintf(w, "  document\tversion %d, digest %s\n  ledger\t%s\n  data dir\t%s\n\n",
			status.Document.Version, status.Document.Digest, ledger, format.Tilde(dir))
		if url := replica.LocalAddress(); url != "" {
			fmt.Fprintf(w, "In another terminal:\n\n  %s\n\n", format.Command("bizra status --node "+format.Shell(url)))
		}
		fmt.Fprintln(w, "Press Ctrl-C to stop. Run the same command to restart with the same identity and ledger.")
	})
}

// listening is the line that a node prints when it listens. Its region may not exist yet.
type listening struct {
	Node      string   `json:"node"`
	Address   string   `json:"address"`
	Addresses []string `json:"addresses"`
	HTTP      string   `json:"http"`
}

func announceListening(cmd *cobra.Command, name string, n *node.Node) error {
	r := listening{Node: name, Addresses: n.Addresses(), HTTP: n.HTTPAddress()}
	r.Address = "none" // for a node that does not listen
	if len(r.Addresses) > 0 {
		r.Address = r.Addresses[0]
	}
	return cli.Showf(cmd, r, "listening %s %s %s\n", r.Node, r.Address, cmp.Or(r.HTTP, "none"))
}

// waitUntilStopped waits until the command is interrupted or one of the nodes fails.
//
// It calls onHangup at each SIGHUP. If the command was started from a terminal, SIGHUP means that the terminal
// was closed, and the command ends.
func waitUntilStopped(cmd *cobra.Command, onHangup func(), nodes ...*node.Node) error {
	onTerminal := term.IsTerminal(int(os.Stdin.Fd())) // after the terminal is closed, this would return false
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)

	return runWhileNodesRun(cmd.Context(), nodes, func(ctx context.Context) error {
		for {
			select {
			case <-ctx.Done():
				return nil
			case <-hangups:
				if onTerminal {
					return nil
				}
				onHangup()
			}
		}
	})
}

// runWhileNodesRun calls run. If one of the nodes fails meanwhile, it ends the context of run and returns the node's
// error.
func runWhileNodesRun(ctx context.Context, nodes []*node.Node, run func(context.Context) error) error {
	ctx, stop := context.WithCancel(ctx)
	watchers, ctx := errgroup.WithContext(ctx)
	for _, n := range nodes {
		watchers.Go(func() error {
			select {
			case <-n.Failed():
				// The other nodes of a development federation go on without a removed one.
				if len(nodes) > 1 && errors.Is(n.Failure(), node.ErrRemoved) {
					return nil
				}
				return fmt.Errorf("node %s has stopped: %w", n.Name(), n.Failure())
			case <-ctx.Done():
				return nil
			}
		})
	}

	err := run(ctx)
	stop()
	return errors.Join(watchers.Wait(), err)
}

// showWaiting prints what `bizra node --init` waits for.
func showWaiting(cmd *cobra.Command, notice setup.BootstrapNotice) {
	// If nobody reads the output, the operator still finds the line in its file.
	_ = cli.Show(cmd, notice, func(w io.Writer) {
		if notice.Invitation == "" {
			fmt.Fprintf(w, "Waiting to be accepted by %s as %s.\n", notice.Federation, notice.Fingerprint)
			return
		}

		fmt.Fprintf(w, "Creating a new region in %s.\n\n", filepath.Dir(notice.File))
		fmt.Fprintf(w, "Waiting for the first operator of %s. Run this on your own machine before %s:\n\n  %s\n\n",
			notice.Name, notice.Expires.Format("15:04 MST"), format.Command("bizra login "+notice.Invitation))
		fmt.Fprintf(w, "Keep this code secret. It is also saved in %s. It points to %s; "+
			"use --announce to change the address.\n",
			notice.File, notice.Addresses[0]) // no ~, because the reader of a service's log has another home
		fmt.Fprintln(w, "If you expected an existing node here, don't log in: check that its volume is mounted.")
	})
}

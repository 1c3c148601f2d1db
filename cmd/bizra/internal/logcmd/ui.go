package logcmd

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/exec"
	"runtime"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/service/localapi"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
)

type uiOptions struct {
	approverOptions

	port      uint16
	noBrowser bool
	log       string
}

// NewCmdUI returns `bizra ui`.
func NewCmdUI() *cobra.Command {
	opts := &uiOptions{}
	cmd := &cobra.Command{
		Use:   "ui",
		Short: "Open the web UI to review and approve calls",
		Args:  cli.ExactArgs(),
		Long: `Serve the bizra web UI on this machine until interrupted. The UI shows your agents' tool calls, pending
approvals and any problems with the audit log. With a login or --node, it shows calls from every agent
in the region.

The URL works only once, so that no one else can reuse it. To open the UI in another browser, run the
command again.

Decisions are signed on this machine, using the same key and passphrase as "bizra approve". A login
without an approver key is read-only.`,
		Example: `  bizra ui
  bizra ui --node http://10.0.0.7:8420`,
		RunE: opts.run,
	}

	opts.addApproverFlags(cmd)
	cmd.Flags().Uint16Var(&opts.port, "port", 0, "port to listen on at 127.0.0.1, or 0 for any free port")
	cmd.Flags().BoolVar(&opts.noBrowser, "no-browser", false, "print the URL without opening a browser")
	option.AddLogLevel(cmd, &opts.log, "warn")
	return cmd
}

// run serves pages about this machine's agents, or about those of a region.
func (opts *uiOptions) run(cmd *cobra.Command, _ []string) error {
	_, local := opts.WantsWorkstation()
	if local {
		calls, err := callview.OpenLocal(cmd)
		if err == nil {
			cfg := localapi.LocalUIConfig(calls, pageClient(cmd, calls.Home.Nodes()))
			cfg.Approvals = opts.homeApprover(cmd, calls.Home)
			cfg.NoPassphrase = opts.keyFile != "" && !keyfile.NeedsPassphrase(opts.keyFile)
			return opts.servePages(cmd, cfg)
		}
		if !errors.Is(err, homedir.ErrNotSetUp) {
			return err
		}
	}

	opts.NoteSource(cmd)
	opts.preferDevVoters()
	nodes, err := opts.Targets()
	if err != nil {
		return err
	}

	cfg := ui.Config{Unreachable: "Start the node, or specify another with --node."}
	cfg.LogFlags = "--node " + format.Shell(nodes[0])
	reach := pageClient(cmd, nodes)
	if opts.UsesLogin() {
		cfg.Unreachable = "Run `bizra status` for details."
		cfg.LogFlags = "--context " + format.Path(opts.ContextName())
		reach.RetriesMax = target.ReadRetriesMax // each attempt goes to the next voter
	}
	if cfg.Region, err = opts.DialWith(cmd, reach); err != nil {
		return err
	}

	// The user has named no node. If none runs at the default address either, there is nothing to show.
	if local {
		if _, err := cfg.Region.Status(cmd.Context()); target.IsUnreachable(err) {
			return err
		}
	}

	approver, err := opts.regionApprover(cmd, cfg.Region)
	if err != nil {
		return err
	}
	if approver.Open != nil {
		cfg.Approvals = pageApprover{approver}
		cfg.NoPassphrase = !keyfile.NeedsPassphrase(opts.regionKey)
	}
	return opts.servePages(cmd, cfg)
}

// pageApprover is an approver whose decisions appear on the next page. Pages use stale reads, so that they load without
// a leader, but a follower applies a decision only after it was acknowledged.
type pageApprover struct{ *operate.Approver }

// Decide submits a decision, and then waits until the node has applied it.
func (a pageApprover) Decide(
	ctx context.Context, call *operate.PendingCall, decision operate.Decision, ask operate.Passphrase,
) error {
	if err := a.Approver.Decide(ctx, call, decision, ask); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, target.AttemptTimeout)
	defer cancel()

	// Any linearizable read will do. If it fails, the decision is still committed, and a live update shows it.
	_, _, _ = a.Sender.InboxPage(ctx, client.InboxQuery{Approver: a.Public, Call: call.Call}, 1)
	return nil
}

func (opts *uiOptions) servePages(cmd *cobra.Command, cfg ui.Config) error {
	defer cfg.Region.Close()
	cfg.Log = cli.NewLogger(cmd, option.LogLevel(opts.log))

	first := "/calls"
	if opts.loginRole == grant.Approver {
		first = "/approvals"
	}
	return localapi.ServeUI(cmd.Context(), cfg, strconv.Itoa(int(opts.port)), first, func(address string) error {
		return opts.showAddress(cmd, address)
	})
}

// pageClient configures a client with short timeouts, so that pages load quickly.
func pageClient(cmd *cobra.Command, nodes []string) client.Config {
	retriesMax := cmp.Or(len(nodes)-1, -1) // each node is asked once; 0 would mean the default
	return client.Config{
		URLs:           nodes,
		RetriesMax:     retriesMax,
		Stale:          true,
		AttemptTimeout: target.AttemptTimeout,
		UserAgent:      cli.UserAgent(cmd),
		Token:          os.Getenv(target.TokenEnv),
	}
}

// showAddress prints the address, and opens it in a browser if there is one.
func (opts *uiOptions) showAddress(cmd *cobra.Command, address string) error {
	err := cli.Showf(cmd, map[string]string{"address": address}, "Open %s\nPress Ctrl-C to stop.\n", address)
	if err != nil || cli.WantsJSON(cmd) || opts.noBrowser {
		return err
	}

	program := "xdg-open"
	if runtime.GOOS == "darwin" {
		program = "open"
	} else if os.Getenv("DISPLAY") == "" && os.Getenv("WAYLAND_DISPLAY") == "" {
		return nil
	}

	browser := exec.CommandContext(cmd.Context(), program, address) //nolint:gosec // an address of this program
	if err := browser.Start(); err == nil {
		go func() { _ = browser.Wait() }() // the address is printed, so errors do not matter
	}
	return nil
}

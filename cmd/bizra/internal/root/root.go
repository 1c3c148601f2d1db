// Package root assembles the command tree of bizra and runs it.
//
// It is the only package that imports the command groups, whose names end in "cmd". It also owns the global flags, help
// and error formatting, and exit codes.
package root

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/time/rate"

	"github.com/bizra/bizra/cmd/bizra/internal/accesscmd"
	"github.com/bizra/bizra/cmd/bizra/internal/agentcmd"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/doctorcmd"
	"github.com/bizra/bizra/cmd/bizra/internal/federationcmd"
	"github.com/bizra/bizra/cmd/bizra/internal/guardcmd"
	"github.com/bizra/bizra/cmd/bizra/internal/ledgercmd"
	"github.com/bizra/bizra/cmd/bizra/internal/logcmd"
	"github.com/bizra/bizra/cmd/bizra/internal/logincmd"
	"github.com/bizra/bizra/cmd/bizra/internal/marketcmd"
	"github.com/bizra/bizra/cmd/bizra/internal/memorycmd"
	"github.com/bizra/bizra/cmd/bizra/internal/modelscmd"
	"github.com/bizra/bizra/cmd/bizra/internal/nodecmd"
	"github.com/bizra/bizra/cmd/bizra/internal/patterncmd"
	"github.com/bizra/bizra/cmd/bizra/internal/proofcmd"
	"github.com/bizra/bizra/cmd/bizra/internal/regioncmd"
	"github.com/bizra/bizra/cmd/bizra/internal/rulescmd"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/statuscmd"
	"github.com/bizra/bizra/cmd/bizra/internal/suggest"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
)

// Exit codes, which scripts rely on.
const (
	ExitOK       = 0
	ExitFailure  = 1
	ExitUsage    = 2
	ExitDenied   = 3
	ExitCosign   = 4
	ExitBehind   = 5
	ExitRejected = 6

	ExitNotAllowed   = 7
	ExitNotConfirmed = 8
	ExitEarlierKeys  = 9
)

// ExitCode returns the exit code for the error of a command.
func ExitCode(err error) int {
	if err == nil {
		return ExitOK
	}
	if usage.Is(err) {
		return ExitUsage
	}
	if errors.Is(err, datadir.ErrRejected) || errors.Is(err, datadir.ErrUnusable) || errors.Is(err, node.ErrRemoved) {
		return ExitRejected
	}
	refused := errors.Is(err, cli.ErrDenied) || errors.Is(err, operate.ErrDenied)
	invalid := errors.Is(err, certificate.ErrInvalid) || errors.Is(err, audit.ErrInvalid)
	if refused || invalid {
		return ExitDenied
	}
	if _, ok := errors.AsType[*signing.CosignError](err); ok {
		return ExitCosign
	}
	if errors.Is(err, backup.ErrIncomplete) {
		return ExitBehind
	}

	switch {
	case errors.Is(err, proofcmd.ErrNotAllowed):
		return ExitNotAllowed
	case errors.Is(err, trust.ErrNotConfirmed):
		return ExitNotConfirmed
	case errors.Is(err, proofcmd.ErrEarlierKeys):
		return ExitEarlierKeys
	default:
		return ExitFailure
	}
}

const indexProgressInterval = 5 * time.Second

// Run runs the program with these arguments and streams, prints any error, and returns the exit code. version is
// what the linker has set, or "".
func Run(ctx context.Context, version string, args []string, in io.Reader, out, errOut io.Writer) int {
	root := NewCmdRoot(version)
	root.SetArgs(args)
	root.SetIn(in)
	root.SetOut(terminal.NewWriter(out))
	root.SetErr(terminal.NewWriter(errOut))

	// A part of a list would pass for the whole, so commands wait for a node's index.
	progress := rate.Sometimes{Interval: indexProgressInterval}
	ctx = client.AwaitIndex(ctx, func(lag wire.IndexLag) {
		progress.Do(func() {
			cli.Note(root, "Waiting for the node to finish indexing: %s "+
				"remaining.", format.Count(lag.Entries, "entry", "entries"))
		})
	})

	ctx, closeLogin := target.WithLogin(ctx)
	cmd, err := root.ExecuteContextC(ctx)
	if err := closeLogin(); err != nil {
		cli.Note(root, "bizra: %v", err)
	}
	err = signing.ExplainCosigning(cmd, err)

	// A command with a log has replaced standard error by a queue.
	errOut = root.ErrOrStderr()
	defer cli.FlushLog(errOut)

	code := ExitCode(err)
	if err == nil || errors.Is(err, cli.ErrDeniedSilently) {
		return code
	}

	// A line in the wrong place must not reach the log of a service or a CI job.
	err = errors.New(connect.MaskInvitations(suggest.Complete(cmd, err.Error())))
	if cli.WantsJSON(cmd) {
		_ = terminal.NewJSONEncoder(errOut).Encode(struct {
			Error string `json:"error"`
			Exit  int    `json:"exit"`
		}{terminal.Fold(err.Error(), 0), code})
		return code
	}

	// Waiting for another operator is no failure, so the message has no prefix.
	if code == ExitCosign {
		cli.Note(root, "%v", err)
		return code
	}

	cli.Note(root, "bizra: %v", err)
	if code == ExitUsage {
		fmt.Fprintf(errOut, "See `%s --help`.\n", cmd.CommandPath())
	}
	return code
}

// NewCmdRoot returns `bizra` with all its subcommands. version is what the linker has set, or "".
func NewCmdRoot(version string) *cobra.Command {
	root := cli.Group("bizra", "A tamper-evident audit log and policy gate for AI agents",
		`bizra is a tamper-evident audit log and policy gate for AI agents. It checks each action against your
policy, records the decision, and has independent clusters verify and cosign it.

An agent signs each action as a Proof-Carrying Inference (PCI) proof and submits it to a region, which
is a Raft cluster. Once more than two thirds of the regions have replayed and signed the entry, anyone
can verify it offline.

On a workstation, bizra also guards agent CLIs such as Claude Code, blocking harmful commands before
they run.`,
		`  bizra dev                               # start four local regions
  bizra session step s1 --command ls      # submit a tool call as a signed proof
  bizra node --join MULTIADDR             # join a peer network
  bizra-sim --nodes 10000                 # simulate 10,000 nodes (a separate binary)
  bizra up                                # guard the agent CLIs on this machine`)
	root.SetUsageTemplate(root.UsageTemplate() + `{{if not .HasParent}}
Exit codes:
  0  success
  1  failure
  2  invalid usage
  3  a proof or command was denied, a call was held, or a bundle or ledger is invalid
  4  signed, but another operator must also sign
  5  the backup is valid, but not up to date
  6  the node was removed, or its data directory is stale, damaged or needs another release;
     a restart alone does not help
  7  the bundle is valid, but its call was not allowed
  8  the bundle is valid, but the leader's analysis is not confirmed
  9  the bundle is signed with keys that have been replaced

Commands find their node in this order:
  --node, --context, $BIZRA_NODE, $BIZRA_CONTEXT, the current login,
  the "bizra up" service, a server on this machine, "bizra dev"
{{end}}`)
	root.PersistentFlags().Bool(cli.JSONFlag, false, "print output and errors as JSON")
	target.AddGlobalFlags(root)
	root.Version = programVersion(version)
	root.SilenceUsage = true
	root.SilenceErrors = true
	root.SetFlagErrorFunc(explainFlagError)

	addCommandGroups(root)
	root.AddCommand(guardcmd.NewCmdGuard(), guardcmd.NewCmdService(), nodecmd.NewCmdKubernetes())
	root.AddCommand(newCmdVersion(), newCmdMan())

	suggest.AddLookalikes(root)
	fitHelp(root)
	cleanValues(root)
	refuseEmptyTrust(root)
	widenValues(root)
	return root
}

// explainFlagError turns an error of the flag parser into a usage error that says what is valid.
func explainFlagError(cmd *cobra.Command, err error) error {
	// If the flag follows a subcommand that does not exist, the subcommand is the mistake.
	if cmd.HasSubCommands() {
		if unknown := cmd.Args(cmd, cmd.Flags().Args()); unknown != nil {
			return unknown
		}
	}

	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		successors := map[string][]string{
			"home":   {"data-dir"},
			"dir":    {"data-dir"},
			"log":    {"log-level"},
			"folder": {"dir"},
			"texts":  {"attachments", "with-attachments"},
			"effect": {"effects"},
			"root":   {"wait"},
		}
		for _, successor := range successors[unknown.GetSpecifiedName()] {
			if cmd.Flag(successor) != nil {
				return usage.Errorf("%w; use --%s", err, successor)
			}
		}
	}

	invalid, ok := errors.AsType[*pflag.InvalidValueError](err)
	if !ok {
		return usage.Mark(err)
	}

	flag := invalid.GetFlag()
	switch {
	case flag.Value.Type() == "duration":
		err = fmt.Errorf("invalid --%s %s: must be a duration in s, m, h or d, such as 90s or "+
			"7d", flag.Name, invalid.GetValue())
	case errors.Is(err, strconv.ErrSyntax):
		err = fmt.Errorf("invalid --%s %s: must be a number", flag.Name, invalid.GetValue())
	}
	return usage.Mark(err)
}

// addCommandGroups adds the commands in the order and under the headings that the help shows.
func addCommandGroups(root *cobra.Command) {
	add := func(id, title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: id, Title: title})
		for _, cmd := range commands {
			cmd.GroupID = id
			root.AddCommand(cmd)
		}
	}

	add("network", "Start or join a network:",
		nodecmd.NewCmdDev(),
		nodecmd.NewCmdNode(),
		logincmd.NewCmdLogin(),
		statuscmd.NewCmdStatus(),
		doctorcmd.NewCmdDoctor(),
		logcmd.NewCmdUI(),
	)
	add("records", "Submit and verify proofs:",
		proofcmd.NewCmdKeygen(),
		proofcmd.NewCmdSession(),
		proofcmd.NewCmdSubmit(),
		proofcmd.NewCmdBundle(),
		proofcmd.NewCmdVerify(),
		ledgercmd.NewCmdLedger(),
		patterncmd.NewCmdPattern(),
		marketcmd.NewCmdMarket(),
	)
	add("agents", "Guard your agents:",
		guardcmd.NewCmdUp(),
		guardcmd.NewCmdDown(),
		logcmd.NewCmdLog(),
		logcmd.NewCmdApprove(),
		rulescmd.NewCmdCheck(),
		rulescmd.NewCmdReplay(),
		rulescmd.NewCmdConstitution(),
		guardcmd.NewCmdHook(),
	)
	add("integrations", "Connect tools, models and memory:",
		guardcmd.NewCmdMCP(),
		modelscmd.NewCmdModels(),
		memorycmd.NewCmdMemory(),
	)
	add("regions", "Operate regions and federations:",
		accesscmd.NewCmdInvite(),
		federationcmd.NewCmdFederation(),
		accesscmd.NewCmdAccess(),
		agentcmd.NewCmdAgent(),
		regioncmd.NewCmdRegion(),
	)
}

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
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
	exitOK      = 0
	exitFailure = 1
	exitUsage   = 2
	exitDenied  = 3
	exitCosign  = 4
	exitBehind  = 5
)

func usagef(format string, args ...any) error { return usage.Errorf(format, args...) }

// errDenied is wrapped by errors about a denied proof.
var errDenied = errors.New("denied")

func exitCode(err error) int {
	if err == nil {
		return exitOK
	}
	if usage.Is(err) {
		return exitUsage
	}
	refused := errors.Is(err, errDenied) || errors.Is(err, operate.ErrDenied)
	invalid := errors.Is(err, certificate.ErrInvalid) || errors.Is(err, audit.ErrInvalid)
	if refused || invalid {
		return exitDenied
	}
	if _, ok := errors.AsType[*unfinished](err); ok {
		return exitCosign
	}
	if errors.Is(err, backup.ErrIncomplete) {
		return exitBehind
	}
	return exitFailure
}

// run executes the program with these arguments and streams.
func run(ctx context.Context, args []string, in io.Reader, out, errOut io.Writer) int {
	root := newRootCommand()
	root.SetArgs(args)
	root.SetIn(in)
	root.SetOut(&screen{to: out})
	root.SetErr(&screen{to: errOut})

	var lagNoted sync.Once // a command may search many times
	ctx = client.OnIndexLag(ctx, func(lag wire.IndexLag) {
		lagNoted.Do(func() { note(root, "%v", lag) })
	})

	ctx, closeLogin := withLogin(ctx)
	cmd, err := root.ExecuteContextC(ctx)
	if err := closeLogin(); err != nil {
		note(root, "bizra: %v", err)
	}
	err = explainedToOperator(cmd, err)

	// A command with a log has replaced standard error by a queue.
	errOut = root.ErrOrStderr()
	defer finishLog(errOut)

	code := exitCode(err)
	if err == nil || errors.Is(err, errNotAllowed) {
		return code
	}

	// A line in the wrong place must not reach the log of a service or a CI job.
	err = errors.New(connect.MaskInvitations(err.Error()))
	if asJSON(cmd) {
		_ = newJSONEncoder(errOut).Encode(struct {
			Error string `json:"error"`
			Exit  int    `json:"exit"`
		}{err.Error(), code})
		return code
	}

	// Waiting for another operator is no failure, so the message has no prefix.
	if code == exitCosign {
		note(root, "%v", err)
		return code
	}

	note(root, "bizra: %v", err)
	if code == exitUsage {
		fmt.Fprintf(errOut, "See `%s --help`.\n", cmd.CommandPath())
	}
	return code
}

func newRootCommand() *cobra.Command {
	root := group("bizra", "A replicated ledger that checks and records what AI agents do",
		`bizra is a replicated ledger that checks and records what AI agents do. An agent signs each step as a proof
(PCI). A region, which is a Raft cluster, accepts the step only if it passes your rules and the FATE gate. Other
regions execute it again and sign the result over libp2p. With 2/3+1 of their signatures, anybody can verify the step
offline.

On a laptop, the same program guards agent CLIs such as Claude Code: it stops harmful commands before they run.`,
		`  bizra dev                               # start four regions here; it prints commands to try
  bizra session step s1 --key agent.key --command ls   # submit a tool call as a signed proof
  bizra node --join MULTIADDR             # join a peer network
  bizra-sim --nodes 10000                 # simulate 10,000 nodes (a program of its own)
  bizra up                                # guard the agent CLIs of this machine`)
	root.SetUsageTemplate(root.UsageTemplate() + `{{if not .HasParent}}
Exit codes:
  0  success
  1  failure
  2  wrong command line
  3  denial: a denied proof or command, or an invalid bundle or ledger
  4  signed, but another operator must sign too
  5  the backup is valid, but not up to date

A command uses the first of these:
  --node, --context, $BIZRA_NODE, $BIZRA_CONTEXT, the current login,
  the service of "bizra up", a server on this machine, "bizra dev"
{{end}}`)
	root.PersistentFlags().Bool(jsonFlag, false, "print JSON, for errors too")
	addGlobalFlags(root)
	root.Version = programVersion()
	root.SilenceUsage = true
	root.SilenceErrors = true
	root.SetFlagErrorFunc(explainFlagError)

	addCommandGroups(root)
	root.AddCommand(newGuardCommand(), newServiceCommand(), newKubernetesCommand())
	root.AddCommand(newVersionCommand(), newManCommand())

	tellApart(root)
	fitHelp(root)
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
		successors := map[string]string{"home": "data-dir", "dir": "data-dir", "log": "log-level"}
		if successor := cmd.Flag(successors[unknown.GetSpecifiedName()]); successor != nil {
			return usagef("%w; use --%s", err, successor.Name)
		}
	}

	invalid, ok := errors.AsType[*pflag.InvalidValueError](err)
	if !ok {
		return usage.Mark(err)
	}

	flag := invalid.GetFlag()
	switch {
	case flag.Value.Type() == "duration":
		err = fmt.Errorf("--%s %s: it must be a time in s, m, h or d, such as 90s or 7d", flag.Name, invalid.GetValue())
	case errors.Is(err, strconv.ErrSyntax):
		err = fmt.Errorf("--%s %s: it must be a number", flag.Name, invalid.GetValue())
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
		newDevCommand(),
		newNodeCommand(),
		newLoginCommand(),
		newStatusCommand(),
		newDoctorCommand(),
		newUICommand(),
	)
	add("records", "Submit and check proofs:",
		newKeygenCommand(),
		newSessionCommand(),
		newSubmitCommand(),
		newBundleCommand(),
		newVerifyCommand(),
		newLedgerCommand(),
		newPatternsCommand(),
		newMarketCommand(),
	)
	add("agents", "Guard your agents:",
		newUpCommand(),
		newDownCommand(),
		newLogCommand(),
		newApproveCommand(),
		newCheckCommand(),
		newReplayCommand(),
		newConstitutionCommand(),
		newHookCommand(),
	)
	add("integrations", "Connect tools, models and memory:",
		newMCPCommand(),
		newModelsCommand(),
		newMemoryCommand(),
	)
	add("regions", "Operate regions and federations:",
		newInviteCommand(),
		newFederationCommand(),
		newAccessCommand(),
		newAgentCommand(),
		newTokenCommand(),
		newRegionCommand(),
	)
}

// group returns a command that only has subcommands.
func group(use, short, long, example string, subs ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{
		Use:     use,
		Short:   short,
		Long:    long,
		Example: example,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			return usagef("%s has no command %q%s", cmd.CommandPath(), args[0], instead(cmd, args))
		},
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}

	c.SuggestionsMinimumDistance = 2
	c.AddCommand(subs...)
	return c
}

// takes requires exactly these arguments.
func takes(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == len(names) {
			return nil
		}
		if len(names) == 0 {
			return usagef("%s takes no arguments, not %q", cmd.CommandPath(), args[0])
		}
		return usagef("%s takes %s: %s, not %d",
			cmd.CommandPath(), strings.Join(names, " and "), format.Count(len(names), "argument", "arguments"),
			len(args))
	}
}

// takesAtMost allows one optional argument.
func takesAtMost(name string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		return takes(name)(cmd, args)
	}
}

// jsonFlag belongs to the root, and every command inherits it.
const jsonFlag = "json"

func asJSON(cmd *cobra.Command) bool {
	on, _ := cmd.Flags().GetBool(jsonFlag) // false if the command line was never parsed
	return on
}

// show prints v as JSON if there is --json, otherwise the output of text. Tabs in the text separate columns.
func show(cmd *cobra.Command, v any, text func(w io.Writer)) error {
	if asJSON(cmd) {
		return newJSONEncoder(cmd.OutOrStdout()).Encode(v)
	}
	var b strings.Builder
	text(&b)
	_, err := io.WriteString(cmd.OutOrStdout(), laidOut(b.String(), terminalWidth(cmd.OutOrStdout())))
	return err
}

// showf is show with a format instead of a function.
func showf(cmd *cobra.Command, v any, format string, args ...any) error {
	return show(cmd, v, func(w io.Writer) { fmt.Fprintf(w, format, args...) })
}

// note prints a remark to standard error.
func note(cmd *cobra.Command, format string, args ...any) {
	fmt.Fprintln(cmd.ErrOrStderr(), folded(fmt.Sprintf(format, args...), terminalWidth(cmd.ErrOrStderr())))
}

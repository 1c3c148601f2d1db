// Package guardcmd implements the commands that install and run the guard: `bizra up`, `bizra down`, `bizra hook`,
// `bizra mcp`, `bizra guard` and `bizra service`.
package guardcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/service/install"
	"github.com/bizra/bizra/cmd/bizra/internal/service/servicedir"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/cmd/bizra/internal/workstation"
	"github.com/bizra/bizra/internal/usage"
)

type upOptions struct {
	settingsOptions

	observe  bool
	approver bool
	memory   bool
	wrapMCP  bool
	team     string
	noTeam   bool
	keep     string
	archive  string
}

// NewCmdUp returns `bizra up`.
func NewCmdUp() *cobra.Command {
	opts := &upOptions{}
	cmd := &cobra.Command{
		Use:   "up",
		Short: "Guard your agent CLIs and record their tool calls",
		Args:  cli.ExactArgs(),
		Long: `Guard your agent CLIs in every directory. Harmful tool calls are denied, and risky ones require
your approval. Run "bizra log" to view the audit log.

This command:
  - copies bizra to ~/.bizra/bin, so you can delete the build directory
  - starts a per-user service that keeps a signed audit log (root is not required)
  - finds your agent CLIs and, after you confirm, adds a hook to their settings
  - offers to add the memory tools remember, recall and forget
  - offers to wrap the MCP servers of clients that don't support hooks, such as Claude Desktop

It is safe to rerun: it upgrades the service and repairs anything that is missing. "bizra down" stops
the service and removes the hook, but keeps your keys and records.

Records stored only on this machine are committed but not attested, so you could rewrite them. They
become tamper-evident once other regions attest them.

To send new records to a team's region, pass --team a code from "bizra invite workstation". The
region's rules replace yours. Your agents can work immediately, but your approver key is pending
until an operator accepts it. The local ledger is closed until you run "bizra up --no-team". A
workstation does not vote or store the team's ledger. If all of the team's servers have moved, pass
--team a new multiaddr.

--hook-only installs the hook without starting the service. --project and --managed do the same in a
project's settings, or for all users of this machine.`,
		Example: `  bizra up
  bizra up --observe    # audit mode: record what would be denied
  bizra up --yes        # skip prompts, for scripts
  bizra up --team bz1…  # send records to a team's region
  bizra up --no-team    # switch back to the local ledger
  bizra up --keep 90d --archive none    # permanently delete older records
  bizra up --project . --cli claude     # install the hook in this project's settings
  sudo bizra up --managed --yes         # install the hook for all users`,
		RunE: opts.run,
	}

	cmd.Flags().BoolVar(&opts.yes, "yes", false,
		"skip prompts about agent CLI settings, removed rules, and moved or deleted records")
	cmd.Flags().StringVar(&opts.team, "team", "", "join a team's region with an invitation `CODE`, "+
		"or a file containing one")
	cmd.Flags().BoolVar(&opts.noTeam, "no-team", false, "leave the team and switch back to the local ledger")
	cmd.MarkFlagsMutuallyExclusive("team", "no-team")
	cmd.Flags().StringVar(&opts.keep, "keep", "",
		"delete records after `DAYS` of use, such as 90d, or all to keep everything (default: unchanged, "+
			"initially all)")
	cmd.Flags().StringVar(&opts.archive, "archive", "",
		"delete records only once they are in this \"bizra ledger backup\" `DIR`, or none to delete permanently")
	cmd.Flags().BoolVar(&opts.observe, "observe", false,
		"start in audit mode, which records what would be denied; undo with \"bizra hook mode enforce\"")
	cmd.Flags().BoolVar(&opts.approver, "approver", false,
		"set the passphrase for approvals and settings, if you haven't already")
	cmd.Flags().BoolVar(&opts.memory, "memory", false,
		"add the memory tools to the agent CLIs without prompting (not implied by --yes)")
	cmd.Flags().BoolVar(&opts.wrapMCP, "wrap-mcp", false,
		"wrap the MCP servers of clients that don't support hooks, without prompting (not implied by --yes)")
	opts.addSettingsFlags(cmd)
	return cmd
}

func (opts *upOptions) run(cmd *cobra.Command, _ []string) error {
	if opts.changesOnlyHook() {
		return opts.changeSettings(cmd, true)
	}

	o := install.UpOptions{
		Yes:      opts.yes,
		Observe:  opts.observe,
		Approver: opts.approver,
		WrapMCP:  opts.wrapMCP,
		Memory:   opts.memory,
		Team:     opts.team,
		NoTeam:   opts.noTeam,
		Terminal: terminal.IsTerminal(cmd.InOrStdin()) && !cli.WantsJSON(cmd),
		Keep:     opts.keep,
		Archive:  opts.archive,
	}
	if option.IsGiven(cmd, "team") && o.Team == "" {
		return usage.Errorf("--team is empty: paste the code from `bizra invite workstation`")
	}
	if o.Approver && !o.Terminal {
		return errors.New("--approver prompts for a passphrase: run it in a terminal")
	}

	dir, err := servicedir.FindWritable()
	if err != nil {
		return err
	}

	result, err := install.Up(cmd.Context(), workstation.InstallConfig(cmd, dir, opts.yes), o)
	if err != nil {
		return err
	}
	if result == nil {
		cli.Note(cmd, "No changes were made.")
		return nil
	}
	if err := cli.Show(cmd, result, func(w io.Writer) { writeUp(w, result) }); err != nil || cli.WantsJSON(cmd) {
		return err
	}
	if opts.noTeam {
		fmt.Fprintln(cmd.OutOrStdout(), "records    only on this machine: committed, not attested")
	}
	if result.Changed {
		for _, a := range result.Advice {
			cli.Note(cmd, "To do: %s", a) // without a full stop, so that a command at the end can be copied
		}
	}

	if !result.Protected {
		cli.Note(cmd,
			"Without a passphrase, your settings are not protected: any program running as you can weaken your rules.")
	}

	cli.Note(cmd, "%s", upNext)
	return nil
}

func writeUp(w io.Writer, result *install.UpResult) {
	fmt.Fprintf(w, "service    running; %s\n", result.Restarts)
	if len(result.Guarded) == 0 {
		fmt.Fprintf(w,
			"guarded    no agent CLI found; install one and run `bizra up` again\n")
	} else {
		fmt.Fprintf(w, "guarded    %s: all directories for this user\n", strings.Join(result.Guarded, ", "))
	}

	for _, off := range result.HooksDisabled {
		fmt.Fprintf(w, "           but NOT %s\n", terminal.Escape(off))
	}

	if result.Memory && len(result.Guarded) > 0 {
		fmt.Fprintf(w, "memory     remember, recall and forget, available after each CLI restarts\n")
	}

	workstation.WriteMCPClients(w, result.MCP)
	fmt.Fprintf(w, "inputs     stored as erasable attachments: %s\n", result.Sends)
	if result.Mode == settings.Observe {
		fmt.Fprintf(w, "mode       observe: nothing is denied; "+
			"run `bizra log --verdict recorded` to see what would be\n")
	}
	if result.Keep != "" {
		fmt.Fprintf(w, "retention  %s; archive: %s\n",
			terminal.Escape(result.Keep), terminal.Escape(cmp.Or(result.Archive, "none")))
	}
	if !result.Approver {
		fmt.Fprintf(w, "approvals  off: no one can approve calls yet; run `bizra up --approver` in a terminal\n")
	}
	if result.Team != nil {
		writeMembership(w, result.Team)
	}
}

func writeMembership(w io.Writer, team *install.Membership) {
	if team.NoApproval != "" {
		fmt.Fprintf(w, "approvals  off: %s\n", team.NoApproval)
	}

	if team.Problem != "" {
		fmt.Fprintf(w, "records    queued for region %s of %s; %s\n",
			team.Region, team.Federation, terminal.Escape(team.Problem))
		return
	}
	fmt.Fprintf(w, "records    sent to region %s of %s, as %s\n", team.Region, team.Federation, team.Name)
}

const upNext = `
Use your agents as usual. Next steps:
  bizra check 'git push --force'    # check a command against the rules
  bizra replay                      # test the rules on your past sessions
  bizra log                         # view the audit log
  bizra ui                          # view it in a browser`

type downOptions struct {
	settingsOptions

	purge bool
}

// NewCmdDown returns `bizra down`.
func NewCmdDown() *cobra.Command {
	opts := &downOptions{}
	cmd := &cobra.Command{
		Use:   "down",
		Short: "Stop guarding your agent CLIs",
		Args:  cli.ExactArgs(),
		Long: `Stop the service and remove the hook and memory tools from your agent CLI settings. The command
shows the changes and prompts for confirmation. Settings files with no other changes are restored
byte for byte, and wrapped MCP servers get their original commands back.

Your records and keys remain in ~/.bizra for the next "bizra up". Use --purge to delete them, along
with any data directories that "bizra node --join" created there. --purge also deletes the hook
binary, so first run "bizra down --project DIR" or "bizra down --managed" if you used those flags
with "bizra up". Otherwise, those settings still call the missing hook, which blocks every tool call.

--hook-only removes the hook but leaves the service running. Likewise, --project removes only the hook
in a project's settings, and --managed removes only the hook installed for all users of this machine.`,
		Example: `  bizra down
  bizra down --purge --yes
  bizra down --project .`,
		RunE: opts.run,
	}

	cmd.Flags().BoolVar(&opts.purge, "purge", false, "also delete records, keys and binaries")
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "skip the confirmation prompt")
	opts.addSettingsFlags(cmd)
	return cmd
}

func (opts *downOptions) run(cmd *cobra.Command, _ []string) error {
	if opts.changesOnlyHook() {
		return opts.changeSettings(cmd, false)
	}

	dir, err := homedir.Find()
	if err != nil {
		return err
	}

	if done, err := install.Down(cmd.Context(), workstation.InstallConfig(cmd, dir, opts.yes), opts.purge); !done {
		return err
	}

	where := "kept in " + dir.String() + "; view them with `bizra log`, or delete them with `bizra down --purge`"
	switch {
	case opts.purge:
		where = "deleted, along with " + dir.String()
	case !dir.Has():
		where = "none: `bizra up` was never run, or its records were deleted"
	}

	result := map[string]any{"home": string(dir), "purged": opts.purge}
	return cli.Showf(cmd, result, "service    stopped and disabled\nguarded    nothing\nrecords    %s\n",
		where)
}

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
	yes      bool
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
		Short: "Guard the agent CLIs of this user, and record what they do",
		Args:  cli.ExactArgs(),
		Long: `up puts your agent CLIs under governance, in every folder:

  - It copies bizra into ~/.bizra/bin, so that you can delete the folder that you built it in.
  - It starts a service for your user, which keeps a signed record of what your agents do. It needs no root.
  - It finds your agent CLIs, asks you once, and adds its hook to their settings.
  - It offers to give them the tools remember, recall and forget.
  - It offers to put "bizra mcp" before the MCP servers of clients that have no hook, such as Claude Desktop.

From then on, harmful tool calls are denied, and you are asked about doubtful ones. "bizra log" shows what happened.

Run it again at any time: it upgrades the service to this version, repairs what is missing, and changes nothing else.
"bizra down" stops the service and removes the hook. It keeps your keys and records.

A record that only this machine keeps is committed, not attested: you could rewrite it. It becomes proof when other
regions check it.

--team sends new records to a team's region, with a line from "bizra invite laptop". The region's rules replace your
own. Your agents work at once, and your key for approvals waits until an operator accepts it. This machine's own ledger
is closed until --no-team opens it again. A laptop does not vote, and keeps no copy of the team's ledger.

--team also takes a new multiaddr of your team, if all its servers have moved.`,
		Example: `  bizra up
  bizra up --observe    # deny nothing at first; "bizra log --decision observed" shows what would be denied
  bizra up --yes        # for scripts: ask nothing
  bizra up --team bz1…  # send the records to a team's region
  bizra up --no-team    # keep them on this machine again
  bizra up --keep 90d --archive none    # delete older records for good`,
		RunE: opts.run,
	}

	cmd.Flags().BoolVar(&opts.yes, "yes", false,
		"do not ask about the settings of the agent CLIs, rules that end, or records that move or are deleted")
	cmd.Flags().StringVar(&opts.team, "team", "", "join a team's region with this `LINE`, or with a file that has it")
	cmd.Flags().BoolVar(&opts.noTeam, "no-team", false, "leave the team, and go back to the ledger of this machine")
	cmd.MarkFlagsMutuallyExclusive("team", "no-team")
	cmd.Flags().StringVar(&opts.keep, "keep", "",
		"delete records after so many `DAYS` of use, such as 90d, or keep all (default: as before, at first all)")
	cmd.Flags().StringVar(&opts.archive, "archive", "",
		"`FOLDER` of \"bizra ledger backup\", which must have a record before it is deleted; none: delete for good")
	cmd.Flags().BoolVar(&opts.observe, "observe", false,
		"deny nothing, and record what would be denied; \"bizra hook mode enforce\" changes that")
	cmd.Flags().BoolVar(&opts.approver, "approver", false,
		"choose the passphrase for approvals and settings, if you have not done so yet")
	cmd.Flags().BoolVar(&opts.memory, "memory", false,
		"give the agent CLIs the memory tools, without asking; --yes alone does not")
	cmd.Flags().BoolVar(&opts.wrapMCP, "wrap-mcp", false,
		"wrap the MCP servers of clients that have no hook, without asking; --yes alone does not")
	return cmd
}

func (opts *upOptions) run(cmd *cobra.Command, _ []string) error {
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
	if option.Given(cmd, "team") && o.Team == "" {
		return usage.Errorf("--team is empty: paste the line that `bizra invite laptop` printed")
	}
	if o.Approver && !o.Terminal {
		return errors.New("--approver asks for a passphrase, and there is no terminal: run it in one")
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
		cli.Note(cmd, "Nothing changed.")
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
			"Without a passphrase, your settings are not protected: any program of yours can switch the guard off.")
	}

	cli.Note(cmd, "%s", upNext)
	return nil
}

func writeUp(w io.Writer, result *install.UpResult) {
	fmt.Fprintf(w, "service    running; %s\n", result.Restarts)
	if len(result.Guarded) == 0 {
		fmt.Fprintf(w,
			"guarded    no agent CLI, because none was found; run `bizra up` again when you have installed one\n")
	} else {
		fmt.Fprintf(w, "guarded    %s: every folder of this user\n", strings.Join(result.Guarded, ", "))
	}

	for _, off := range result.HooksDisabled {
		fmt.Fprintf(w, "           but NOT %s\n", terminal.Escape(off))
	}

	if result.Memory && len(result.Guarded) > 0 {
		fmt.Fprintf(w, "memory     remember, recall and forget, from each CLI's next start on\n")
	}

	workstation.WriteMCPClients(w, result.MCP)
	fmt.Fprintf(w, "inputs     sent to the region, erasable: %s\n", result.Sends)
	if result.Mode == settings.Observe {
		fmt.Fprintf(w, "mode       observe: nothing is denied; `bizra log --decision observed` shows what would be\n")
	}
	if result.Keep != "" {
		fmt.Fprintf(w, "keeps      %s; archive: %s\n",
			terminal.Escape(result.Keep), terminal.Escape(cmp.Or(result.Archive, "none")))
	}
	if !result.Approver {
		fmt.Fprintf(w, "approvals  off: nobody can approve calls yet; run `bizra up --approver` in a terminal\n")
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
		fmt.Fprintf(w, "records    wait for region %s of %s; %s\n",
			team.Region, team.Federation, terminal.Escape(team.Problem))
		return
	}
	fmt.Fprintf(w, "records    go to region %s of %s, as %s\n", team.Region, team.Federation, team.Name)
}

const upNext = `
Use your agents as before. Next:
  bizra check 'git push --force'    # what bizra would answer
  bizra replay                      # what it would have done in your past sessions
  bizra log                         # what your agents did
  bizra ui                          # the same in a browser`

type downOptions struct {
	purge bool
	yes   bool
}

// NewCmdDown returns `bizra down`.
func NewCmdDown() *cobra.Command {
	opts := &downOptions{}
	cmd := &cobra.Command{
		Use:   "down",
		Short: "Stop guarding the agent CLIs of this user",
		Args:  cli.ExactArgs(),
		Long: `down stops the service and removes the hook and the memory tools from the settings of your agent CLIs.
If nothing else changed in a settings file, the file is again as it was before, byte for byte. MCP servers that "bizra
up" wrapped get their own commands again. It shows these changes first, and asks you.

Your records and keys stay in ~/.bizra, and "bizra up" uses them again. --purge deletes them too, with the homes
that "bizra node --join" has made there.`,
		Example: `  bizra down
  bizra down --purge --yes`,
		RunE: opts.run,
	}

	cmd.Flags().BoolVar(&opts.purge, "purge", false, "delete records, keys and programs too")
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "do not ask")
	return cmd
}

func (opts *downOptions) run(cmd *cobra.Command, _ []string) error {
	dir, err := homedir.Find()
	if err != nil {
		return err
	}

	if done, err := install.Down(cmd.Context(), workstation.InstallConfig(cmd, dir, opts.yes), opts.purge); !done {
		return err
	}

	where := "kept in " + dir.String() + "; `bizra log` shows them, `bizra down --purge` deletes them"
	switch {
	case opts.purge:
		where = "deleted, with " + dir.String()
	case !dir.Has():
		where = "none: `bizra up` was never run, or its records were deleted"
	}

	result := map[string]any{"home": string(dir), "purged": opts.purge}
	return cli.Showf(cmd, result, "service    stopped; it does not start again\nguarded    nothing\nrecords    %s\n",
		where)
}

package guardcmd

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/service/install"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/cmd/bizra/internal/workstation"
	"github.com/bizra/bizra/internal/format"
)

func newCmdHookInstall() *cobra.Command {
	opts := &settingsOptions{}
	cmd := &cobra.Command{
		Use:   "install [CLI]...",
		Short: "Add the hook to the settings of agent CLIs",
		Args:  cobra.ArbitraryArgs,
		Long: `install shows the changes to the settings of your agent CLIs, asks you, and makes them. "bizra up" does
this for all CLIs that you have; use install for the settings of a project, or for all users of a machine.`,
		Example: `  bizra hook install claude --project . --yes
  sudo bizra hook install claude codex --managed --yes`,
		RunE: func(cmd *cobra.Command, args []string) error { return opts.changeSettings(cmd, args, true) },
	}

	opts.addSettingsFlags(cmd)
	return cmd
}

func newCmdHookUninstall() *cobra.Command {
	opts := &settingsOptions{}
	cmd := &cobra.Command{
		Use:   "uninstall [CLI]...",
		Short: "Remove the hook from the settings of agent CLIs",
		Args:  cobra.ArbitraryArgs,
		Long: `uninstall shows the changes to the settings of your agent CLIs, asks you, and makes them. If nothing
else was changed since the hook was installed, a settings file becomes what it was before.`,
		Example: `  bizra hook uninstall --yes`,
		RunE:    func(cmd *cobra.Command, args []string) error { return opts.changeSettings(cmd, args, false) },
	}

	opts.addSettingsFlags(cmd)
	return cmd
}

// settingsOptions choose the settings of agent CLIs that a command changes.
type settingsOptions struct {
	project string
	managed bool
	yes     bool
}

func (opts *settingsOptions) addSettingsFlags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&opts.project, "project", "",
		"change the settings of the project in this folder, not your own")
	cmd.Flags().BoolVar(&opts.managed, "managed", false, "change the settings for all users of this machine")
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "make the change without asking")
}

// changeSettings adds the hook to the settings of CLIs, or removes it, if the user agrees.
func (opts *settingsOptions) changeSettings(cmd *cobra.Command, names []string, add bool) error {
	dir, err := homedir.Find()
	if err != nil {
		return err
	}

	all, err := install.ChangeHooks(cmd.Context(), workstation.InstallConfig(cmd, dir, opts.yes), install.HookChange{
		CLIs:    names,
		Remove:  !add,
		Project: opts.project,
		Managed: opts.managed,
		Agree:   func(all []install.ChangedSettings) (bool, error) { return opts.agreeToChanges(cmd, all, add) },
	})
	if all == nil {
		return err
	}

	return cli.Show(cmd, all, func(w io.Writer) {
		for _, c := range all {
			what := "nothing to change"
			if c.Changed {
				what = "changed"
			}
			fmt.Fprintf(w, "%s: %s\n", strings.Join(c.Files, ", "), what)
		}
	})
}

// agreeToChanges shows the changes and reports whether the user agrees. It does not ask if there are none.
func (opts *settingsOptions) agreeToChanges(cmd *cobra.Command, all []install.ChangedSettings, add bool) (bool, error) {
	var files []string
	var text strings.Builder
	for _, c := range all {
		if c.Diff != "" {
			for _, path := range c.Files {
				files = append(files, format.Tilde(path))
			}
			text.WriteString(c.Diff)
		}
	}

	if len(files) == 0 {
		return true, nil
	}

	// The lines around a change may have secrets, so only a person sees them.
	isAttended := !opts.yes && !cli.WantsJSON(cmd) && terminal.IsTerminal(cmd.InOrStdin())
	if isAttended {
		cli.Note(cmd, "%s", strings.TrimSuffix(text.String(), "\n"))
	}

	switch {
	case !add:
		return cli.Preview(cmd, opts.yes, "Make these changes?",
			"This removes the hook from %s. Calls that it guards now will run unchecked.", strings.Join(files, ", "))
	case isAttended:
		return cli.Confirm(cmd, "Make these changes?", true)
	case opts.yes:
		return true, nil
	default:
		return false, fmt.Errorf("`%s` changes %s, and there is no terminal to ask you: confirm with --yes",
			cmd.CommandPath(), strings.Join(files, ", "))
	}
}

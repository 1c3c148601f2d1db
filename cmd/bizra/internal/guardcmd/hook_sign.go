package guardcmd

import (
	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/service/install"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/workstation"
)

func newCmdHookSign() *cobra.Command {
	return &cobra.Command{
		Use:     "sign",
		Short:   "Sign manual changes to the hook settings",
		Args:    cli.ExactArgs(),
		Example: "  bizra hook sign",
		Long: `List unsigned changes in ~/.bizra, prompt for your passphrase, and activate the changes. Run this
after editing hook.json, rules.yaml or models.yaml, or after changing your passphrase. You don't
need to sign team rules, because they are verified against the team's operator signatures.

Never sign a change you don't recognize, because an agent may have made it.`,
		RunE: target.WithHome(runHookSign),
	}
}

func runHookSign(cmd *cobra.Command, home *homedir.Home, _ []string) error {
	signed, err := install.SignSettings(cmd.Context(),
		workstation.InstallConfig(cmd, homedir.Dir(home.Dir), workstation.MustAsk), home)
	if err != nil {
		return err
	}
	return cli.Showf(cmd, map[string]any{"signed": signed}, "your settings are signed\n")
}

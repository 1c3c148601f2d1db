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
		Short:   "Sign changes of the hooks' settings that you made yourself",
		Args:    cli.ExactArgs(),
		Example: "  bizra hook sign",
		Long: `sign lists the changes in ~/.bizra that lack your signature, asks for your passphrase, and puts them in
force. Use it after you have edited hook.json, rules.yaml or models.yaml or changed your passphrase. The rules of
a team need no signature of yours: this machine verifies those of its operators.

Do not sign a change that you did not expect: an agent may have made it.`,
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

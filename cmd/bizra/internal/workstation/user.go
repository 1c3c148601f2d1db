// Package workstation adapts package install to the CLI. It shows installation prompts on the terminal and prints
// shared messages about the `bizra up` installation. It makes no changes itself.
package workstation

import (
	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/rulefile"
	"github.com/bizra/bizra/cmd/bizra/internal/service/install"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/governance/effect"
)

// terminalUser is the person at the terminal, as package install needs one.
type terminalUser struct {
	cmd *cobra.Command
	yes bool // the value of --yes
}

// MustAsk is the value of --yes for a command that has no such flag.
const MustAsk = false

// InstallConfig returns the configuration with which package install works for the user of a command.
func InstallConfig(cmd *cobra.Command, dir homedir.Dir, yes bool) install.Config {
	return install.Config{Dir: dir, Version: cli.Version(cmd), User: terminalUser{cmd: cmd, yes: yes}}
}

func (u terminalUser) Note(format string, args ...any) { cli.Note(u.cmd, format, args...) }

func (u terminalUser) NoteChanges(label string, changes []settings.Change) {
	for _, c := range changes {
		cli.Note(u.cmd, "%s: %s", label, changeText(c))
	}
}

func (u terminalUser) Confirm(question string, otherwise bool) (bool, error) {
	return cli.Confirm(u.cmd, question, otherwise)
}

func (u terminalUser) Agree(question string, unattended error) (bool, error) {
	return cli.Agree(u.cmd, u.yes, question, unattended)
}

func (u terminalUser) Preview(question, format string, args ...any) (bool, error) {
	return cli.Preview(u.cmd, u.yes, question, format, args...)
}

func (u terminalUser) AgreeToJoin(region string, was, next []effect.Rule) (bool, error) {
	lost := rulefile.NoteLost(u.cmd, region, was, next)
	return rulefile.ConfirmLoss(u.cmd, u.yes, "joining", lost)
}

func (terminalUser) Passphrase(prompt string) ([]byte, error) { return terminal.ReadPassphrase(prompt) }

package main

import (
	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/userdir"
	"github.com/bizra/bizra/cmd/bizra/internal/service/install"
	"github.com/bizra/bizra/governance/effect"
)

// terminalUser is the person at the terminal, as package install needs one.
type terminalUser struct {
	cmd *cobra.Command
	yes bool // the value of --yes
}

// mustAsk is the value of --yes for a command that has no such flag.
const mustAsk = false

// installFor returns the configuration with which package install works for the user of a command.
func installFor(cmd *cobra.Command, dir userdir.Dir, yes bool) install.Config {
	return install.Config{Dir: dir, Version: programVersion(), User: terminalUser{cmd: cmd, yes: yes}}
}

func (u terminalUser) Note(format string, args ...any) { note(u.cmd, format, args...) }

func (u terminalUser) NoteChanges(label string, changes []settings.Change) {
	for _, c := range changes {
		note(u.cmd, "%s: %s", label, changeText(c))
	}
}

func (u terminalUser) Confirm(question string, otherwise bool) (bool, error) {
	return confirm(u.cmd, question, otherwise)
}

func (u terminalUser) Agree(question string, unattended error) (bool, error) {
	return agree(u.cmd, u.yes, question, unattended)
}

func (u terminalUser) AgreeToJoin(region string, was, next []effect.Rule) (bool, error) {
	lost := noteLost(u.cmd, region, was, next)
	return agreesToLose(u.cmd, u.yes, "joining", lost)
}

func (terminalUser) Passphrase(prompt string) ([]byte, error) { return askPassphrase(prompt) }

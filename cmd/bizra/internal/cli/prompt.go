package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
)

// Confirm asks a yes-or-no question. An empty answer means otherwise. After Ctrl-C, it returns
// [terminal.ErrInterrupted].
func Confirm(cmd *cobra.Command, question string, otherwise bool) (bool, error) {
	choice := "[y/N]"
	if otherwise {
		choice = "[Y/n]"
	}

	fmt.Fprintf(cmd.ErrOrStderr(), "%s %s ", question, choice)
	answer, err := terminal.ReadLine(cmd.InOrStdin())
	if cmd.Context().Err() != nil {
		fmt.Fprintln(cmd.ErrOrStderr()) // the question has no line break
		return false, terminal.ErrInterrupted
	}
	if err != nil {
		return false, fmt.Errorf("read the answer: %w", err)
	}

	answer = strings.ToLower(strings.TrimSpace(answer))
	if answer == "" {
		return otherwise, nil
	}
	return answer == "y" || answer == "yes", nil
}

// Agree asks the user to confirm something, unless yes is set. Without a terminal, it returns unattended.
func Agree(cmd *cobra.Command, yes bool, question string, unattended error) (bool, error) {
	if yes {
		return true, nil
	}
	if !terminal.IsTerminal(cmd.InOrStdin()) {
		return false, unattended
	}
	return Confirm(cmd, question, false)
}

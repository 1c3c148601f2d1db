package root

import (
	"bytes"
	"io"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
)

const helpWidthMax = 100 // longer lines are hard to read

// fitHelp makes the help of all commands fit the terminal.
func fitHelp(root *cobra.Command) {
	help := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		out := cmd.OutOrStdout()
		width := terminal.Width(out)
		if width == 0 {
			help(cmd, args)
			return
		}

		var text bytes.Buffer
		cmd.SetOut(&text)
		help(cmd, args)
		cmd.SetOut(out)
		_, _ = io.WriteString(out, terminal.WrapHelp(text.String(), min(width, helpWidthMax)))
	})
}

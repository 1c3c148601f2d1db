// Package modelscmd implements `bizra models`, which manages the backends of the model gateway, and shares and audits
// models.
package modelscmd

import (
	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
)

// NewCmdModels returns `bizra models`.
func NewCmdModels() *cobra.Command {
	cmd := cli.Group("models", "Manage the models that your agents reach through the gateway",
		`The backends of the gateway have tiers: edge is this machine, local is your team's server, and pool
is anybody else. docs/guides/models.md is the guide.`,
		`  bizra models list
  bizra models add             # confirm a llama.cpp or Ollama that runs here
  bizra models explain fast    # where the name "fast" leads`,
		newCmdList(), newCmdAdd(), newCmdExplain())

	cmd.AddCommand(
		newCmdShare(),
		newCmdEarnings(),
		newCmdAudit(),
		newCmdCalibrate(),
	)

	return cmd
}

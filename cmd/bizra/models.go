package main

import (
	"github.com/spf13/cobra"
)

func newModelsCommand() *cobra.Command {
	cmd := group("models", "Manage the models that your agents reach through the gateway",
		`The backends of the gateway have tiers: edge is this machine, local is your team's server, and pool
is anybody else. docs/guides/models.md is the guide.`,
		`  bizra models list
  bizra models add             # confirm a llama.cpp or Ollama that runs here
  bizra models explain fast    # where the name "fast" leads`,
		newModelsListCommand(), newModelsAddCommand(), newModelsWhyCommand())

	cmd.AddCommand(
		newModelsShareCommand(),
		newModelsEarningsCommand(),
		newModelsAuditCommand(),
		newModelsCalibrateCommand(),
	)

	return cmd
}

package main

import (
	"github.com/spf13/cobra"
)

func newModelsCommand() *cobra.Command {
	cmd := group("models", "List the models that your agents reach through the gateway",
		`models lists the backends of the gateway by tier: edge is this machine, local is your team's server, and pool
is anybody else. It also finds a llama.cpp or Ollama that runs here. docs/guides/models.md is the guide.`,
		`  bizra models
  bizra models add         # confirm a llama.cpp or Ollama that runs here
  bizra models explain fast    # where the name "fast" leads`, newModelsAddCommand(), newModelsWhyCommand())

	cmd.RunE = withHome(runModels)
	cmd.AddCommand(
		newModelsTokenCommand(),
		newModelsShareCommand(),
		newModelsAuditCommand(),
		newModelsCalibrateCommand(),
	)

	return cmd
}

// Package modelscmd implements `bizra models`, which manages the backends of the model gateway, and shares and audits
// models.
package modelscmd

import (
	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
)

// NewCmdModels returns `bizra models`.
func NewCmdModels() *cobra.Command {
	cmd := cli.Group("models", "Manage the LLM gateway's model backends",
		`Manage the models that your agents access through the gateway. Each backend has a tier: edge is this
machine, local is your team's server, and pool is any other provider. See docs/agents/models.md.`,
		`  bizra models list
  bizra models add             # add a local llama.cpp or Ollama server
  bizra models explain fast    # show how the alias "fast" is routed`,
		newCmdList(), newCmdAdd(), newCmdExplain())

	cmd.AddCommand(
		newCmdShare(),
		newCmdEarnings(),
		newCmdAudit(),
		newCmdCalibrate(),
	)

	return cmd
}

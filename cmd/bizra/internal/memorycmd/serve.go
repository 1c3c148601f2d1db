package memorycmd

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/mcp"
	"github.com/bizra/bizra/agent/memory"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
)

type memoryServeOptions struct {
	agent string
	home  string
}

func newCmdServe() *cobra.Command {
	opts := &memoryServeOptions{}
	cmd := &cobra.Command{
		Use:    "serve",
		Hidden: true,
		Short:  "Serve the remember, recall and forget tools over MCP",
		Args:   cli.ExactArgs(),
		Long: `Run an MCP server on standard input and output. The project is determined by the directory in which the
client starts the server. "bizra up --memory" adds the server to your agent CLIs. In other clients, name
the server "bizra"; under any other name, the content of memories appears in the audit log.`,
		Example: "  bizra memory serve --agent cursor",
		RunE:    opts.run,
	}

	cmd.Flags().StringVar(&opts.agent, "agent", "mcp", "type of agent whose key signs the memories")
	cmd.Flags().StringVar(&opts.home, "data-dir", "", "bizra home directory, for clients that do not pass "+
		"$BIZRA_HOME through")
	return cmd
}

func (opts *memoryServeOptions) run(cmd *cobra.Command, _ []string) error {
	dir, err := target.UseDataDir(opts.home)
	if err != nil {
		return err
	}

	openStore := func() (*memory.Store, error) {
		home, err := homedir.OpenDefault()
		return memory.New(home, opts.agent, dir), err
	}

	err = mcp.ServeMemory(cmd.Context(), cli.Version(cmd), openStore)
	// A client may stop its server with a signal.
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

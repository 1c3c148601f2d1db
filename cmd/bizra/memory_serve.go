package main

import (
	"context"
	"os"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/service/mcp"
	"github.com/bizra/bizra/service/memory"
	"github.com/bizra/bizra/service/userdir"
)

type memoryServeOptions struct {
	agent string
	home  string
}

func newMemoryServeCommand() *cobra.Command {
	opts := &memoryServeOptions{}
	c := &cobra.Command{
		Use: "serve", Short: "Give an MCP client the tools remember, recall and forget", Args: takes(),
		Long: `serve is an MCP server on standard input and output. The project is that of the folder in which the client starts it.
"bizra up --memory" adds it to your agent CLIs. In another client, name the server bizra: only under that name does the log
leave out the words of memories.`,
		Example: "  bizra memory serve --agent cursor",
		RunE:    opts.run,
	}

	c.Flags().StringVar(&opts.agent, "agent", "mcp", "kind of agent, whose key signs the memories")
	c.Flags().StringVar(&opts.home, "home", "", "folder of bizra, for clients that do not pass $BIZRA_HOME on")
	return c
}

func (opts *memoryServeOptions) run(cmd *cobra.Command, _ []string) error {
	folder, err := os.Getwd()
	if home := opts.home; err == nil && home != "" {
		err = os.Setenv(userhome.Env, home)
	}
	if err != nil {
		return err
	}

	ctx, end := context.WithCancelCause(cmd.Context())
	go func() { // a signal cannot interrupt its read, so it ends with the process
		end(mcp.ServeMemory(ctx, os.Stdin, os.Stdout, programVersion(), func() (*memory.Store, error) {
			g, err := userdir.OpenGovernor()
			return memory.New(g, opts.agent, folder), err
		}))
	}()

	if <-ctx.Done(); cmd.Context().Err() == nil && context.Cause(ctx) != ctx.Err() { //nolint:errorlint // without a cause, it is the same value
		return context.Cause(ctx)
	}
	return nil
}

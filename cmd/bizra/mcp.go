package main

import (
	"cmp"
	"errors"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/service/attach"
	"github.com/bizra/bizra/service/mcp"
)

type mcpOptions struct {
	name   string
	home   string
	url    string
	header []string
}

func newMCPCommand() *cobra.Command {
	opts := &mcpOptions{}
	c := &cobra.Command{
		Use: "mcp [flags] -- COMMAND…", Short: "Judge and record the tool calls that a client sends to an MCP server",
		Long: `Put "bizra mcp --" before a server's command in the settings of an MCP client. For a remote server, give --url in place
of the command. The client uses standard input and output in both cases.

Messages pass unchanged, but a tool call runs only if the rules allow it. They see a tool as mcp__NAME__TOOL. A call that
needs a person is answered at once with an id for "bizra approve". docs/guides/mcp.md has the details.`,
		Example: `  bizra mcp --name files -- npx -y @modelcontextprotocol/server-filesystem ~/project
  bizra mcp --name shop --url https://shop.example/mcp --header 'Authorization: Bearer ${SHOP_TOKEN}'`,
		Args: func(cmd *cobra.Command, args []string) error {
			if remote := isGiven(cmd, "url"); remote == (len(args) > 0) || !remote && isGiven(cmd, "header") {
				return usagef("give either a server's command after --, or --url with its headers")
			}
			return nil
		},
		RunE: opts.run,
	}
	c.Flags().SetInterspersed(false)
	c.Flags().StringVar(&opts.name, "name", "", "the server's name in rules, declarations and the log (default: from the command or the URL)")
	c.Flags().StringVar(&opts.home, "home", "", "folder of bizra, for clients that do not pass $BIZRA_HOME on")
	c.Flags().StringVar(&opts.url, "url", "", "address of a server with Streamable HTTP")
	c.Flags().StringArrayVar(&opts.header, "header", nil, "'Name: value' for --url; bizra replaces ${VARIABLE}, which keeps a token out of ps")
	return c
}

func (opts *mcpOptions) run(cmd *cobra.Command, args []string) (err error) {
	// The streams of cmd would escape characters, and the bytes must pass unchanged.
	server := mcp.Command(args, os.Stderr)
	address := opts.url
	if len(args) == 0 {
		if server, err = mcp.Remote(address, opts.header); err != nil {
			return usagef("%v", err)
		}
	}

	folder, err := os.Getwd()
	if home := opts.home; err == nil && home != "" {
		err = os.Setenv(userhome.Env, home)
	}
	if err != nil {
		return err
	}

	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE, syscall.SIGHUP) // record the last results after the client has gone
	g := attach.Open(cmd.Context(), os.Stderr)
	err = mcp.Run(cmd.Context(), mcp.Options{
		Governor: g, Server: server, Name: cmp.Or(opts.name, mcp.DefaultName(address, args)),
		Folder: folder, Bases: mcp.FoldersIn(args), In: os.Stdin, Out: os.Stdout, Err: os.Stderr,
	})
	return errors.Join(err, g.Close(cmd.Context()))
}

package guardcmd

import (
	"cmp"
	"errors"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/mcp"
	"github.com/bizra/bizra/agent/sidecar"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/internal/usage"
)

type mcpOptions struct {
	name   string
	home   string
	url    string
	header []string

	writable []string
	attach   sidecar.Options
}

// NewCmdMCP returns `bizra mcp`.
func NewCmdMCP() *cobra.Command {
	opts := &mcpOptions{}
	cmd := &cobra.Command{
		Use:   "mcp [flags] -- COMMAND…",
		Short: "Guard and record tool calls to an MCP server",
		Long: `Run a proxy that evaluates and records the tool calls sent to an MCP server. In your MCP client's
settings, prefix the server's command with "bizra mcp --". For a remote server, use --url instead of
a command. Either way, the client connects over standard input and output.

Messages are forwarded unchanged, but a tool call runs only if the rules allow it. In rules, tools
are named mcp__NAME__TOOL. A call that requires approval returns immediately with an ID for
"bizra approve". See docs/agents/mcp.md for details.`,
		Example: `  bizra mcp --name files -- npx -y @modelcontextprotocol/server-filesystem ~/project
  bizra mcp --name shop --url https://shop.example/mcp --header 'Authorization: Bearer ${SHOP_TOKEN}'`,
		Args: opts.checkArgs,
		RunE: opts.run,
	}

	cmd.Flags().SetInterspersed(false)
	addLocalFlag(cmd, &opts.attach)
	cmd.Flags().StringVar(&opts.name, "name", "",
		"server name used in rules, declarations and the log (default: derived from the command or URL)")
	cmd.Flags().StringVar(&opts.home, "data-dir", "", "bizra home directory, for clients that don't pass $BIZRA_HOME")
	cmd.Flags().StringVar(&opts.url, "url", "", "URL of a Streamable HTTP server")
	cmd.Flags().StringArrayVar(&opts.header, "header", nil,
		"header for --url, as 'Name: value'; bizra expands ${VARIABLE} so that tokens don't appear in ps")
	cmd.Flags().StringArrayVar(&opts.writable, "writable", nil,
		"directory the server can write to, if its command does not specify one")
	return cmd
}

func (opts *mcpOptions) checkArgs(cmd *cobra.Command, args []string) error {
	remote := option.IsGiven(cmd, "url")
	local := len(args) > 0
	if remote == local || (local && option.IsGiven(cmd, "header")) {
		return usage.Errorf("specify either a server command after --, or --url with any headers")
	}
	return nil
}

func (opts *mcpOptions) run(cmd *cobra.Command, args []string) (err error) {
	// The streams of cmd would escape characters, and the bytes must pass unchanged.
	server := mcp.Command(args, os.Stderr)
	if len(args) == 0 {
		if server, err = mcp.Remote(opts.url, opts.header); err != nil {
			return usage.Errorf("%v", err)
		}
	}

	dir, err := target.UseDataDir(opts.home)
	if err != nil {
		return err
	}

	var writable []string
	for _, name := range opts.writable {
		writable = append(writable, mcp.AbsolutePath(name))
	}

	// These signals must not end the process, which records the last results after the client has gone.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE, syscall.SIGHUP)

	g := sidecar.Open(cmd.Context(), os.Stderr, opts.attach)
	err = mcp.Run(cmd.Context(), mcp.Options{
		Governor: g,
		Server:   server,
		Name:     cmp.Or(opts.name, mcp.DefaultName(opts.url, args)),
		Dir:      dir,
		Bases:    append(mcp.DirsIn(args), writable...),
		Granted:  append(mcp.DirsGiven(args), writable...),
		In:       os.Stdin,
		Out:      os.Stdout,
		Err:      os.Stderr,
	})
	closeErr := g.Close(cmd.Context())
	return errors.Join(err, closeErr)
}

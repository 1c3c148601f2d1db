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
		Short: "Judge and record the tool calls that a client sends to an MCP server",
		Long: `Put "bizra mcp --" before a server's command in the settings of an MCP client. For a remote server,
give --url in place of the command. The client uses standard input and output in both cases.

Messages pass unchanged, but a tool call runs only if the rules allow it. They see a tool as mcp__NAME__TOOL. A call
that needs a person is answered at once with an id for "bizra approve". docs/guides/mcp.md has the details.`,
		Example: `  bizra mcp --name files -- npx -y @modelcontextprotocol/server-filesystem ~/project
  bizra mcp --name shop --url https://shop.example/mcp --header 'Authorization: Bearer ${SHOP_TOKEN}'`,
		Args: opts.checkArgs,
		RunE: opts.run,
	}

	cmd.Flags().SetInterspersed(false)
	addLocalFlag(cmd, &opts.attach)
	cmd.Flags().StringVar(&opts.name, "name", "",
		"the server's name in rules, declarations and the log (default: from the command or the URL)")
	cmd.Flags().StringVar(&opts.home, "data-dir", "", "folder of bizra, for clients that do not pass $BIZRA_HOME on")
	cmd.Flags().StringVar(&opts.url, "url", "", "address of a server with Streamable HTTP")
	cmd.Flags().StringArrayVar(&opts.header, "header", nil,
		"'Name: value' for --url; bizra replaces ${VARIABLE}, which keeps a token out of ps")
	cmd.Flags().StringArrayVar(&opts.writable, "writable", nil,
		"folder in which the server may write, if its command does not name it")
	return cmd
}

func (opts *mcpOptions) checkArgs(cmd *cobra.Command, args []string) error {
	remote := option.Given(cmd, "url")
	local := len(args) > 0
	if remote == local || (local && option.Given(cmd, "header")) {
		return usage.Errorf("give either a server's command after --, or --url with its headers")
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

	folder, err := target.UseDataDir(opts.home)
	if err != nil {
		return err
	}

	var writable []string
	for _, name := range opts.writable {
		writable = append(writable, mcp.Absolute(name))
	}

	// These signals must not end the process, which records the last results after the client has gone.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE, syscall.SIGHUP)

	g := sidecar.Open(cmd.Context(), os.Stderr, opts.attach)
	err = mcp.Run(cmd.Context(), mcp.Options{
		Governor: g,
		Server:   server,
		Name:     cmp.Or(opts.name, mcp.DefaultName(opts.url, args)),
		Dir:      folder,
		Bases:    append(mcp.DirsIn(args), writable...),
		Granted:  append(mcp.DirsGiven(args), writable...),
		In:       os.Stdin,
		Out:      os.Stdout,
		Err:      os.Stderr,
	})
	closeErr := g.Close(cmd.Context())
	return errors.Join(err, closeErr)
}

package guardcmd

import (
	"os"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/service/calllog"
	"github.com/bizra/bizra/cmd/bizra/internal/service/install"
	"github.com/bizra/bizra/cmd/bizra/internal/service/servicedir"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/workstation"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/storage/otlp"
)

type hookExportOptions struct {
	withoutCommands bool
}

func newCmdHookExport() *cobra.Command {
	opts := &hookExportOptions{}
	cmd := &cobra.Command{
		Use:   "export [URL|off]",
		Short: "Export the audit log to an OpenTelemetry receiver",
		Long: `Export each tool call to an OpenTelemetry receiver, such as a SIEM, as an OTLP/HTTP log record.
Records include the command, directory, effects and decision. Secrets in commands are masked, but
masking can miss some. Use --without-commands to omit commands entirely.

The export starts with the calls already in "bizra log" and continues across restarts. With no
argument, the command prints the current receiver and the number of pending calls. Setting a new
receiver requires your passphrase, if you have set one.

If the receiver requires a token, set OTEL_EXPORTER_OTLP_HEADERS before running this command. The
value is stored in ~/.bizra/otlp.key.`,
		Args: cli.OptionalArg("a URL or off"),
		Example: `  bizra hook export https://collector.example:4318
  OTEL_EXPORTER_OTLP_HEADERS="authorization=Bearer%20$TOKEN" bizra hook export https://siem.example/otlp/v1/logs
  bizra hook export off`,
		RunE: target.WithHome(opts.run),
	}

	cmd.Flags().BoolVar(&opts.withoutCommands, "without-commands", false,
		"export tools, effects and decisions, but omit commands and arguments")
	return cmd
}

// exportStatus is the output of `bizra hook export --json`.
type exportStatus struct {
	URL     string `json:"url"`     // "" if calls are not sent
	Waiting int64  `json:"waiting"` // number of calls to send
}

func (opts *hookExportOptions) run(cmd *cobra.Command, home *homedir.Home, args []string) error {
	dir, err := servicedir.FindWritable()
	if err != nil {
		return err
	}

	switch {
	case len(args) == 0:
	case args[0] == "": // the environment must not choose the receiver
		err = usage.Errorf("a receiver URL is required")
	case args[0] == "off":
		err = install.SetReceiver(cmd.Context(), workstation.InstallConfig(cmd, dir, workstation.MustAsk), home, nil)
	default:
		to := otlp.ReceiverOf(otlp.Logs, args[0], os.Getenv)
		to.WithoutCommands = opts.withoutCommands
		err = install.SetReceiver(cmd.Context(), workstation.InstallConfig(cmd, dir, workstation.MustAsk), home, &to)
	}

	if err != nil {
		return err
	}

	to, err := calllog.ReadReceiver(home)
	if err != nil {
		return err
	}

	s := exportStatus{URL: to.URL}
	if s.URL == "" {
		return cli.Showf(cmd, s, "off: calls stay on this machine and in the ledger\n")
	}
	if s.Waiting, err = callview.LocalLog(cmd, home).CountUnsent(cmd.Context()); err != nil {
		return err
	}
	return cli.Showf(cmd, s, "calls are sent to %s; %d pending\n", s.URL, s.Waiting)
}

package guardcmd

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/service"
	"github.com/bizra/bizra/cmd/bizra/internal/service/servicedir"
	"github.com/bizra/bizra/internal/autostart"
)

type serviceOptions struct {
	log string
}

// NewCmdService returns `bizra service`.
func NewCmdService() *cobra.Command {
	opts := &serviceOptions{}
	cmd := &cobra.Command{
		Use:    "service",
		Hidden: true,
		Short:  "Run the service that `bizra up` starts",
		Args:   cli.ExactArgs(),
		Long: `service runs in the foreground until you stop it. "bizra up" lets systemd or launchd run it, so you
need this command only to find a fault.

It runs the one voter of this machine's region, or, after "bizra up --team", connects to the team's region. It
answers the hooks on the Unix socket hook.sock in ~/.bizra, and submits the records that they leave in the outbox. It
answers the HTTP interface on node.sock there, and "bizra log" on api.sock.`,
		Example: `  bizra service --log-level debug
  curl --unix-socket ~/.bizra/node.sock http://bizra/readyz`,
		RunE: opts.run,
	}

	option.AddLogLevel(cmd, &opts.log, "warn")
	return cmd
}

func (opts *serviceOptions) run(cmd *cobra.Command, _ []string) error {
	dir, err := servicedir.FindWritable()
	if err != nil {
		return err
	}

	log := cli.NewLogger(cmd, option.LogLevel(opts.log))
	s, err := service.Start(cmd.Context(), service.Config{Dir: dir, Version: cli.Version(cmd), Log: log})
	if err != nil {
		return err
	}
	if err := autostart.Ready(); err != nil {
		log.Warn("cannot tell systemd that the service is ready", "error", err)
	}

	select {
	case <-cmd.Context().Done():
	case <-s.Failed():
	}
	return errors.Join(s.Failure(), s.Close())
}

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
		Short:  "Run the background service in the foreground",
		Args:   cli.ExactArgs(),
		Long: `Run the bizra service in the foreground. "bizra up" normally runs it under systemd or launchd, so
you only need this command for debugging.

The service runs the local region's single voter or, after "bizra up --team", connects to the team's
region. It also submits the records that hooks leave in the outbox. It listens on three Unix sockets
in ~/.bizra: hook.sock for hooks, node.sock for the HTTP API, and api.sock for "bizra log".`,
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
		log.Warn("failed to notify systemd of readiness", "error", err)
	}

	select {
	case <-cmd.Context().Done():
	case <-s.Failed():
	}
	return errors.Join(s.Failure(), s.Close())
}

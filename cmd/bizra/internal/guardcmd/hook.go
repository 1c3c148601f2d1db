package guardcmd

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/service/install"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/workstation"
)

// NewCmdHook returns `bizra hook`.
func NewCmdHook() *cobra.Command {
	return cli.Group("hook", "Install, configure and inspect the hooks of agent CLIs",
		`Agent CLIs run the program bizra-hook at their events. It judges tool calls before they run and records them.
"bizra up" puts it into the settings of your CLIs; "bizra log" shows what it did.

Everything that the hooks of a user need is in ~/.bizra (or $BIZRA_HOME). hook.json there configures them:

  {
    "version": 2,
    "mode": "enforce",                    enforce, or observe: record decisions, but deny nothing
    "nodes": ["http://127.0.0.1:8420"],   nodes of one region, in order of preference
    "name": "ada-laptop",                 begins the agent_id of each CLI: ada-laptop.claude-code
    "person": "ada@laptop",               who is responsible for the agents; each proof names this person
    "record": "digest",                   digest: the region gets keyed digests of inputs and results;
                                          full: their texts too
    "on_pass": "defer"                    defer: for harmless calls the CLI asks you as usual; allow: it does not ask
  }

If you have chosen a passphrase, a change of this file is in force only after "bizra hook sign".`,
		`  bizra hook mode observe
  bizra hook test events.jsonl`,
		newCmdHookInstall(), newCmdHookUninstall(), newCmdHookMode(),
		newCmdHookSign(), newCmdHookExport(), newCmdHookFlush(), newCmdHookTest())
}

func newCmdHookMode() *cobra.Command {
	return &cobra.Command{
		Use:   "mode [enforce|observe]",
		Short: "Deny harmful calls, or only record what would be denied",
		Long: "mode sets whether harmful calls are denied. Without an argument it prints the mode. " +
			"observe asks for your passphrase, if you have chosen one.",
		Args: cli.OptionalArg("enforce or observe"),
		Example: `  bizra hook mode observe
  bizra log --decision observed`,
		RunE: target.WithHome(func(cmd *cobra.Command, h *homedir.Home, args []string) error {
			if len(args) == 1 {
				cfg := workstation.InstallConfig(cmd, homedir.Dir(h.Dir), workstation.MustAsk)
				if err := install.SetMode(cfg, h, args[0]); err != nil {
					return err
				}
			}
			text := "enforce: harmful calls are denied"
			if h.Config.Mode == settings.Observe {
				text = "observe: every call runs; `bizra log --decision observed` shows what would have been denied"
			}
			return cli.Showf(cmd, h.Config, "%s\n", text)
		}),
	}
}

type hookFlushOptions struct {
	timeout time.Duration
}

func newCmdHookFlush() *cobra.Command {
	opts := &hookFlushOptions{}
	cmd := &cobra.Command{
		Use:     "flush",
		Hidden:  true,
		Short:   "Submit the waiting records",
		Args:    cli.ExactArgs(),
		Example: "  bizra hook flush --timeout 1m",
		RunE:    target.WithHome(opts.run),
	}

	cmd.Flags().DurationVar(&opts.timeout, "timeout", time.Minute, "how long to wait")
	return cmd
}

func (opts *hookFlushOptions) run(cmd *cobra.Command, home *homedir.Home, _ []string) error {
	ctx, cancel := cli.WithTimeout(cmd, opts.timeout)
	defer cancel()
	n, err := govern.New(home).Flush(ctx)
	if err != nil {
		return err
	}
	return cli.Showf(cmd, map[string]int{"submitted": n}, "every record is submitted\n")
}

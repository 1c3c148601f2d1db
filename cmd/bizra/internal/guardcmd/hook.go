package guardcmd

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/erasure"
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
	return cli.Group("hook", "Configure and test agent CLI hooks",
		`Configure and test the hook that guards agent CLIs. Each CLI runs bizra-hook to evaluate tool
calls before they run and to record them. "bizra up" installs the hook, and "bizra log" shows its
decisions.

The hook is configured by hook.json in ~/.bizra (or $BIZRA_HOME):

  {
    "version": 2,
    "mode": "enforce",                    enforce, or observe to record decisions without denying
    "nodes": ["http://127.0.0.1:8420"],   nodes in a single region, in order of preference
    "name": "ada-desktop",                prefix for each CLI's agent ID, as in ada-desktop.claude-code
    "person": "ada@desktop",              user responsible for the agents; included in every proof
    "record": "digest",                   digest sends keyed digests of inputs and results to the region;
                                          full also sends their contents
    "on_pass": "defer"                    for harmless calls, defer lets the CLI prompt as usual;
                                          allow skips the prompt
  }

If you have set a passphrase, changes to this file take effect only after you run "bizra hook sign".`,
		`  bizra hook mode observe
  bizra hook test events.jsonl`,
		newCmdHookMode(), newCmdHookSign(), newCmdHookExport(), newCmdHookFlush(), newCmdHookTest())
}

func newCmdHookMode() *cobra.Command {
	return &cobra.Command{
		Use:   "mode [enforce|observe]",
		Short: "Switch between enforcement and audit mode",
		Long: "Set whether harmful calls are denied (enforce) or only recorded (observe).\nWith no argument, " +
			"print the current mode.\nSwitching to observe requires your passphrase, if you have set one.",
		Args: cli.OptionalArg("enforce or observe"),
		Example: `  bizra hook mode observe
  bizra log --verdict recorded`,
		RunE: target.WithHome(func(cmd *cobra.Command, h *homedir.Home, args []string) error {
			if len(args) == 1 {
				cfg := workstation.InstallConfig(cmd, homedir.Dir(h.Dir), workstation.MustAsk)
				if err := install.SetMode(cfg, h, args[0]); err != nil {
					return err
				}
			}
			text := "enforce: harmful calls are denied"
			if h.Config.Mode == settings.Observe {
				text = "observe: all calls are allowed; run `bizra log --verdict recorded` to see what would " +
					"have been denied"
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
		Short:   "Submit pending records",
		Args:    cli.ExactArgs(),
		Example: "  bizra hook flush --timeout 1m",
		RunE:    target.WithHome(opts.run),
	}

	cmd.Flags().DurationVar(&opts.timeout, "timeout", time.Minute, "maximum time to wait")
	return cmd
}

func (opts *hookFlushOptions) run(cmd *cobra.Command, home *homedir.Home, _ []string) error {
	ctx, cancel := cli.WithTimeout(cmd, opts.timeout)
	defer cancel()

	erasure.Enable(home)
	n, err := govern.New(home).Flush(ctx)
	if err != nil {
		return err
	}
	return cli.Showf(cmd, map[string]int{"submitted": n}, "all records submitted\n")
}

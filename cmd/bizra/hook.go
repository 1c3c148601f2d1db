package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/userdir"
	"github.com/bizra/bizra/cmd/bizra/internal/service/install"
)

func newHookCommand() *cobra.Command {
	return group("hook", "Install, configure and inspect the hooks of agent CLIs",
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
		newHookInstallCommand(), newHookUninstallCommand(), newHookModeCommand(),
		newHookSignCommand(), newHookExportCommand(), newHookFlushCommand(), newHookTestCommand())
}

// withHome returns the RunE of a command that uses the home of this user's hooks.
func withHome(
	run func(cmd *cobra.Command, gov *govern.Governor, args []string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		gov, err := govern.OpenDefault()
		if err != nil {
			return err
		}
		return run(cmd, gov, args)
	}
}

// runHookStatus prints the hooks' configuration, their decisions and the waiting records.
func runHookStatus(cmd *cobra.Command, gov *govern.Governor) error {
	s, err := gov.Status()
	if err != nil {
		return err
	}
	return show(cmd, s, func(w io.Writer) { writeHookStatus(w, s) })
}

const unsentShown = 10

func writeHookStatus(w io.Writer, status *govern.HomeStatus) {
	fmt.Fprintf(w, "home\t%s\n", status.Dir)
	fmt.Fprintf(w, "mode\t%s\n", status.Mode)
	line := func(name, format string, args ...any) { fmt.Fprintf(w, "%s\t%s\n", name, fmt.Sprintf(format, args...)) }
	writeProtection(line, status.Protected, status.Unsigned)
	writeUnproven(line, status.Unproven)
	writeDenied(line, status.Denied)
	if status.Region == "" {
		fmt.Fprintf(w, "region\tnone reached yet at %s; the built-in constitution decides\n",
			strings.Join(status.Nodes, ", "))
	} else {
		fmt.Fprintf(w, "region\t%s, at %s\n", status.Region, strings.Join(status.Nodes, ", "))
	}

	fmt.Fprintf(w, "decisions\t%s\n", counts(status.Decisions))
	if status.P99Micros > 0 {
		fmt.Fprintf(w, "time\t%.1f ms (median), %.1f ms (99%%)\n",
			float64(status.P50Micros)/1e3, float64(status.P99Micros)/1e3)
	}

	fmt.Fprintf(w, "unsent\t%d records\n", len(status.Unsent))
	for _, i := range status.Unsent[:min(len(status.Unsent), unsentShown)] {
		fmt.Fprintf(w, "\t%d %s %s of %s: %s\n",
			i.Item, visible(i.Kind), visible(cmp.Or(i.Tool, "-")), visible(i.At), visible(cmp.Or(i.Problem, "-")))
	}

	if status.Rejected > 0 {
		fmt.Fprintf(w, "refused\t%d records that the ledger does not have in full, in %s\n",
			status.Rejected, filepath.Join(status.Dir, "rejected"))
	}
	if status.Errors > 0 {
		fmt.Fprintf(w, "errors\t%d; `bizra log --grep error --json` shows them\n", status.Errors)
	}
}

func counts(of map[string]int) string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(of)) {
		parts = append(parts, fmt.Sprintf("%d %s", of[name], name))
	}
	return cmp.Or(strings.Join(parts, ", "), "none")
}

func newHookModeCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "mode [enforce|observe]",
		Short: "Deny harmful calls, or only record what would be denied",
		Long: "mode sets whether harmful calls are denied. Without an argument it prints the mode. " +
			"observe asks for your passphrase, if you have chosen one.",
		Args: takesAtMost("enforce or observe"),
		Example: `  bizra hook mode observe
  bizra log --decision observed`,
		RunE: withHome(func(cmd *cobra.Command, h *govern.Governor, args []string) error {
			if len(args) == 1 {
				if err := install.SetMode(installFor(cmd, userdir.Dir(h.Dir), mustAsk), h, args[0]); err != nil {
					return err
				}
			}
			text := "enforce: harmful calls are denied"
			if h.Config.Mode == settings.Observe {
				text = "observe: every call runs; `bizra log --decision observed` shows what would have been denied"
			}
			return showf(cmd, h.Config, "%s\n", text)
		}),
	}
}

type hookFlushOptions struct {
	timeout time.Duration
}

func newHookFlushCommand() *cobra.Command {
	opts := &hookFlushOptions{}
	cmd := &cobra.Command{
		Use:     "flush",
		Hidden:  true,
		Short:   "Submit the waiting records",
		Args:    takes(),
		Example: "  bizra hook flush --timeout 1m",
		RunE:    withHome(opts.run),
	}

	cmd.Flags().DurationVar(&opts.timeout, "timeout", time.Minute, "how long to wait")
	return cmd
}

func (opts *hookFlushOptions) run(cmd *cobra.Command, gov *govern.Governor, _ []string) error {
	ctx, cancel := patiently(cmd, opts.timeout)
	defer cancel()
	n, err := gov.Flush(ctx)
	if err != nil {
		return err
	}
	return showf(cmd, map[string]int{"submitted": n}, "every record is submitted\n")
}

// Package doctorcmd implements `bizra doctor`, which diagnoses problems with agent CLIs or a node.
package doctorcmd

import (
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/hook/probe"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/service/install"
	"github.com/bizra/bizra/cmd/bizra/internal/service/servicedir"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/cmd/bizra/internal/workstation"
	"github.com/bizra/bizra/guard/disk"
	"github.com/bizra/bizra/guard/paths"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// doctorTimeout limits the comparison of the log with the ledger.
const doctorTimeout = 5 * time.Minute

// finding is a result with the node or the directory that it is about.
type finding struct {
	Where string `json:"where"`
	wire.Finding
}

// labelFindings adds to findings what they are about.
func labelFindings(where string, findings ...wire.Finding) (located []finding) {
	for _, found := range findings {
		located = append(located, finding{where, found})
	}
	return located
}

type doctorOptions struct {
	target.Options

	cli     []string
	config  string
	dataDir string

	checksNode bool // set when the check of a node begins
}

// NewCmdDoctor returns `bizra doctor`.
func NewCmdDoctor() *cobra.Command {
	opts := &doctorOptions{}
	cmd := &cobra.Command{
		Use:   "doctor [DIR]...",
		Short: "Diagnose problems with the guard or a node",
		Args:  cobra.ArbitraryArgs,
		Long: `Check that your agent CLIs are guarded, or that a node is healthy.

On a workstation, doctor starts each agent CLI in the directory with your settings and has it run a
harmless command. If bizra's hook denies the command, the CLI is guarded. A local stub replaces the
model, so no network access is required. Your other hooks also run. If a CLI fails to start, doctor
inspects its settings instead, which is less conclusive. It also checks that each CLI's sandbox is
enabled, that the guard can read the directory, and that records are reaching the region.

On a server, doctor checks the local node. With a login or --node, it checks a remote node. It lists
the problems reported by "bizra status", performs a quorum read, and tests connectivity to the
voters. With --config or --data-dir, or if the node is not running, it also checks the node's
configuration, disk, ports and certificate.

The exit code is 1 if a check fails or is inconclusive, and 0 if there are only warnings and hints.`,
		Example: `  bizra doctor
  bizra doctor ~/shop ~/notes --cli claude --json
  bizra doctor --config /etc/bizra/node.yaml
  bizra doctor --node https://eu1.example.org:8420`,
		RunE: opts.run,
	}

	cmd.Flags().StringSliceVar(&opts.cli, "cli", nil, "agent CLIs to check: "+agentcli.Names())
	cmd.Flags().StringVar(&opts.config, "config", "", "path to the configuration file of the node to check")
	cmd.Flags().StringVar(&opts.dataDir, "data-dir", "", "data directory of the node to check")
	opts.AddNodeFlag(cmd)
	return cmd
}

func (opts *doctorOptions) run(cmd *cobra.Command, dirs []string) error {
	named := option.IsGiven(cmd, "config") || option.IsGiven(cmd, "data-dir") || opts.Nodes != nil
	namesAgents := len(dirs) > 0 || option.IsGiven(cmd, "cli")
	// A login and $BIZRA_NODE count only if the command line does not ask about agent CLIs.
	implied := opts.WantsRegion() && !namesAgents

	var findings []finding
	var err error
	switch {
	case named || implied:
		findings, err = opts.checkNode(cmd, dirs)
	case namesAgents:
		findings, err = opts.checkDirs(cmd, dirs)
	default:
		findings, err = opts.checkMachine(cmd)
	}
	if err != nil {
		return err
	}

	// Only this machine has its log, and knows of records that have not left it, so a login does not replace this.
	if dir, err := homedir.Find(); err == nil && dir.Has(settings.FileConfig) && !named && len(opts.cli) == 0 {
		if servicedir.HasRegion(dir) {
			findings = append(findings, finding{string(dir), checkLog(cmd, dir)})
		}
		findings = append(findings, finding{string(dir), checkDelivery(cmd, dir)})
		findings = append(findings, checkModels(dir)...)
	}
	return opts.printFindings(cmd, findings)
}

func checkDelivery(cmd *cobra.Command, dir homedir.Dir) wire.Finding {
	status, err := install.ReadStatus(cmd.Context(), workstation.InstallConfig(cmd, dir, workstation.MustAsk))
	if err != nil {
		return wire.Finding{
			Code:     "not-checked",
			Severity: wire.SeverityWarning,
			Subject:  "records",
			Text:     "not checked: " + err.Error(),
		}
	}
	return status.CheckDelivery(time.Now())
}

// printFindings prints the findings. It returns an error if there are faults, or checks without a result.
func (opts *doctorOptions) printFindings(cmd *cobra.Command, findings []finding) error {
	var plain []wire.Finding
	count := map[wire.Severity]int{}
	for _, f := range findings {
		plain = append(plain, f.Finding)
		count[f.Severity]++
	}

	err := cli.ShowAdvice(cmd, findings, func(w io.Writer) {
		if opts.checksNode {
			fmt.Fprintf(w, "%s\n\n", describe.Headline(plain))
		}
		writeFindings(w, findings, terminal.Width(cmd.OutOrStdout()))
	})

	switch {
	case err != nil:
		return err
	case count[wire.SeverityFault] > 0:
		return fmt.Errorf("%s failed", format.Count(count[wire.SeverityFault], "check", "checks"))
	case count[wire.SeverityUnknown] > 0:
		return fmt.Errorf("%s inconclusive", format.Count(count[wire.SeverityUnknown], "check was", "checks were"))
	default:
		return nil
	}
}

func writeFindings(w io.Writer, findings []finding, terminalWidth int) {
	where := ""
	width := 0
	for _, f := range findings {
		width = max(width, len(f.Subject))
	}

	for _, f := range findings {
		if f.Where != where {
			where = f.Where
			fmt.Fprintln(w, terminal.Escape(format.Tilde(where)))
		}

		text := f.Text
		if f.Detail != "" {
			text += ". " + f.Detail
		}

		// Fold knows only one column of labels, so it gets blanks in place of these two.
		labels := fmt.Sprintf("  %-7s  %-*s  ", severityLabel(f.Severity), width, f.Subject)
		indent := strings.Repeat(" ", len(labels))
		folded := terminal.Fold(indent+terminal.Escape(text), terminalWidth)
		fmt.Fprintln(w, labels+strings.TrimPrefix(folded, indent))
		if f.Advice != "" {
			fmt.Fprintln(w, indent+terminal.Escape(f.Advice))
		}
	}
}

// severityLabel returns the word for a severity in the first column.
func severityLabel(severity wire.Severity) string {
	switch severity {
	case wire.SeverityFault:
		return "FAULT"
	case wire.SeverityNotice:
		return string(wire.SeverityWarning)
	default:
		return terminal.Escape(string(severity))
	}
}

// checkDirs checks whether the agent CLIs run the hook in directories.
func (opts *doctorOptions) checkDirs(cmd *cobra.Command, dirs []string) (findings []finding, err error) {
	dir, err := homedir.Find()
	if err != nil {
		return nil, err
	}
	if len(dirs) == 0 {
		dirs = []string{"."}
	}

	onStart := func(name, dir string) {
		cli.Note(cmd, "checking %s in %s; this can take up to %.0f s",
			name, terminal.Escape(format.Tilde(dir)), probe.SessionTimeout.Seconds())
	}
	checks, err := install.CheckHooks(cmd.Context(), workstation.InstallConfig(cmd, dir, workstation.MustAsk),
		opts.cli, dirs, onStart)
	if err != nil {
		return nil, err
	}

	// The checks that were cut short have found nothing out.
	if cmd.Context().Err() != nil {
		return nil, terminal.ErrInterrupted
	}

	for i := range checks {
		check := &checks[i]
		findings = append(findings, labelFindings(check.Dir, hookFinding(check), sandboxFinding(check))...)
	}

	for _, dir := range dirs {
		findings = append(findings, checkFileSystem(dir)...)
	}
	return append(findings, checkMode(dir)...), nil
}

// checkModels returns a finding if a mistake in models.yaml has stopped the gateway, and otherwise nothing.
func checkModels(dir homedir.Dir) []finding {
	home, err := settings.Open(string(dir))
	if err != nil { // the other checks report that
		return nil
	}
	if _, err = home.Models(); err == nil {
		return nil
	}

	text := "the gateway is stopped: " + err.Error()
	broken := wire.Finding{Code: "models-invalid", Severity: wire.SeverityWarning, Subject: "models", Text: text}
	return []finding{{string(dir), broken}}
}

// checkMode returns a warning if the guard only observes, and otherwise nothing.
func checkMode(dir homedir.Dir) []finding {
	if !dir.Has(settings.FileConfig) {
		return nil
	}

	home, err := settings.Open(string(dir))
	if err != nil || home.Config.Mode != settings.Observe { // the check of the hooks reports such an error
		return nil
	}

	return labelFindings(home.Dir, wire.Finding{
		Code:     "observe-mode",
		Severity: wire.SeverityWarning,
		Subject:  "mode",
		Text:     "the guard only observes calls, and denies none",
		Advice:   "run `bizra hook mode enforce` to enforce the rules",
	})
}

// checkFileSystem returns a fault if the guard cannot read a directory, and otherwise nothing.
func checkFileSystem(dir string) []finding {
	dir, err := filepath.Abs(dir)
	if err == nil {
		err = disk.Check(paths.Unix(dir))
	}
	if err == nil {
		return nil
	}

	return labelFindings(dir, wire.Finding{
		Code:     "project-unreadable",
		Severity: wire.SeverityFault,
		Subject:  "file system",
		Text:     "the guard cannot read this directory: " + err.Error(),
		Advice: "check the mount and permissions; until this is fixed, " +
			"calls that depend on its files require approval",
	})
}

func sandboxFinding(check *install.HookCheck) wire.Finding {
	found := wire.Finding{
		Severity: wire.SeverityOK,
		Subject:  check.CLI + " sandbox",
		Text:     check.Sandbox.Text,
		Advice:   check.Sandbox.Advice,
	}
	if !check.Sandbox.On {
		found.Code = "sandbox-off"
		found.Severity = wire.SeverityHint
	}
	return found
}

func hookFinding(check *install.HookCheck) wire.Finding {
	found := wire.Finding{Severity: wire.SeverityWarning, Subject: check.CLI, Text: "guarded", Advice: check.Advice}
	switch {
	case !check.Guarded:
		found.Code = "not-guarded"
		found.Severity = wire.SeverityFault
		found.Text = "not guarded: " + check.Fault
	case check.How == probe.Read:
		found.Code = "hook-unproven"
		found.Text = "guarded according to its settings, but not verified: " + check.Fault
	case check.Advice != "":
		found.Code = "hook-needs-attention"
	default:
		found.Severity = wire.SeverityOK
	}

	return found
}

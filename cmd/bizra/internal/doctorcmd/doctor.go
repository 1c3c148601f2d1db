// Package doctorcmd implements `bizra doctor`, which runs the checks of agent CLIs or of a node, and prints their
// findings.
package doctorcmd

import (
	"fmt"
	"io"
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
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// doctorTimeout limits the comparison of the log with the ledger.
const doctorTimeout = 5 * time.Minute

// finding is a result with the node or the directory that it is about.
type finding struct {
	Where string `json:"where"`
	wire.Finding
}

// locate adds to findings what they are about.
func locate(where string, findings ...wire.Finding) (located []finding) {
	for _, found := range findings {
		located = append(located, finding{where, found})
	}
	return located
}

type doctorOptions struct {
	target.Options

	cli    []string
	config string
	home   string
}

// NewCmdDoctor returns `bizra doctor`.
func NewCmdDoctor() *cobra.Command {
	opts := &doctorOptions{}
	cmd := &cobra.Command{
		Use:   "doctor [FOLDER]...",
		Short: "Find out why agents are not guarded in a folder, or what is wrong with a node",
		Args:  cobra.ArbitraryArgs,
		Long: `doctor starts each of your agent CLIs in the folder, with your own settings, and lets it call a command
that does nothing. If bizra's hook denies that command, the CLI is guarded there. This needs no model and no network,
because a server on this machine replaces the model. Your other hooks run too. If a CLI does not start, doctor reads
its settings instead, which proves less. It also reads whether the CLI's own sandbox is on. If not, a hint says how to
switch it on. Last, it checks that this machine's records reach their region.

With --config or --data-dir, doctor checks a node on this machine: its configuration, disk, ports and certificate. If
the node is running, it also tries a read that needs a majority, and names voters that are down, out of reach, behind
or slow, or whose clock is wrong. With a login or --node, it checks a node elsewhere.

The exit code is 1 if something does not work, and 0 if there are only warnings and hints.`,
		Example: `  bizra doctor
  bizra doctor ~/shop ~/notes --cli claude --json
  bizra doctor --config /etc/bizra/node.yaml
  bizra doctor --node https://eu1.example.org:8420`,
		RunE: opts.run,
	}

	cmd.Flags().StringSliceVar(&opts.cli, "cli", nil, "check only these: "+agentcli.Names())
	cmd.Flags().StringVar(&opts.config, "config", "", "check the node with this configuration file")
	cmd.Flags().StringVar(&opts.home, "data-dir", "", "check the node with this home")
	opts.AddNodeFlag(cmd)
	return cmd
}

func (opts *doctorOptions) run(cmd *cobra.Command, folders []string) error {
	named := option.Given(cmd, "config") || option.Given(cmd, "data-dir") || opts.Nodes != nil
	namesAgents := len(folders) > 0 || option.Given(cmd, "cli")
	// A login and $BIZRA_NODE count only if the command line does not ask about agent CLIs.
	implied := opts.WantsRegion() && !namesAgents

	check := opts.checkFolders
	if named || implied {
		check = opts.checkNode
	}

	findings, err := check(cmd, folders)
	if err != nil {
		return err
	}

	// Only this machine knows of records that have not left it, so a login does not replace this check.
	if dir, err := homedir.Find(); err == nil && dir.Has(settings.FileConfig) && !named && len(opts.cli) == 0 {
		findings = append(findings, finding{string(dir), checkDelivery(cmd, dir)})
	}
	return report(cmd, findings)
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
	return status.Delivery(time.Now())
}

// report prints the findings. It returns an error if there are faults.
func report(cmd *cobra.Command, findings []finding) error {
	if err := cli.Show(cmd, findings, func(w io.Writer) { writeFindings(w, findings) }); err != nil {
		return err
	}

	faults := 0
	for _, f := range findings {
		if f.Severity == wire.SeverityFault {
			faults++
		}
	}

	if faults > 0 {
		return fmt.Errorf("%d of %d checks found a fault", faults, len(findings))
	}
	return nil
}

func writeFindings(w io.Writer, findings []finding) {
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
		fmt.Fprintf(w, "  %-7s  %-*s  %s\n", label(f.Severity), width, f.Subject, terminal.Escape(text))
		if f.Advice != "" {
			fmt.Fprintf(w, "  %-7s  %-*s  %s\n", "", width, "", terminal.Escape(f.Advice))
		}
	}
}

// label returns the word for a severity in the first column.
func label(severity wire.Severity) string {
	switch severity {
	case wire.SeverityFault:
		return "FAULT"
	case wire.SeverityNotice:
		return string(wire.SeverityWarning)
	default:
		return terminal.Escape(string(severity))
	}
}

// checkFolders checks whether the agent CLIs run the hook in folders.
func (opts *doctorOptions) checkFolders(cmd *cobra.Command, folders []string) (findings []finding, err error) {
	dir, err := homedir.Find()
	if err != nil {
		return nil, err
	}
	if len(folders) == 0 {
		folders = []string{"."}
	}

	onStart := func(name, folder string) {
		cli.Note(cmd, "checking %s in %s; this can take up to %.0f s",
			name, terminal.Escape(format.Tilde(folder)), probe.SessionTimeout.Seconds())
	}
	checks, err := install.CheckHooks(cmd.Context(), workstation.InstallConfig(cmd, dir, workstation.MustAsk),
		opts.cli, folders, onStart)
	if err != nil {
		return nil, err
	}

	// The checks that were cut short have found nothing out.
	if cmd.Context().Err() != nil {
		return nil, terminal.ErrInterrupted
	}

	for i := range checks {
		check := &checks[i]
		findings = append(findings, locate(check.Dir, hookFinding(check), sandboxFinding(check))...)
	}

	if len(opts.cli) > 0 || !servicedir.HasRegion(dir) {
		return findings, nil
	}

	g, err := homedir.Open(string(dir))
	if err != nil {
		return nil, err
	}

	ctx, cancel := cli.WithTimeout(cmd, doctorTimeout)
	defer cancel()
	return append(findings, finding{g.Dir, checkLog(ctx, cmd, g)}), nil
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
		found.Text = "guarded by its settings, not proven: " + check.Fault
	case check.Advice != "":
		found.Code = "hook-needs-attention"
	default:
		found.Severity = wire.SeverityOK
	}

	return found
}

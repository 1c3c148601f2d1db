package statuscmd

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/service/install"
	"github.com/bizra/bizra/cmd/bizra/internal/service/servicedir"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/cmd/bizra/internal/workstation"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire/describe"
)

func runWorkstationStatus(cmd *cobra.Command, home homedir.Dir) error {
	s, err := install.ReadStatus(cmd.Context(), workstation.InstallConfig(cmd, home, workstation.MustAsk))
	if err != nil {
		return err
	}
	err = cli.Show(cmd, s, func(w io.Writer) { writeWorkstation(w, s) })
	if err != nil || cli.WantsJSON(cmd) || len(s.Calls) == 0 {
		return err
	}
	fmt.Fprintln(cmd.OutOrStdout())
	return callview.NewPrinter(cmd).List(s.Calls...)
}

func writeWorkstation(w io.Writer, status *install.Status) {
	line := func(name, format string, args ...any) {
		fmt.Fprintf(w, "%-10s "+format+"\n", append([]any{name}, args...)...)
	}
	switch {
	case status.Stopped:
		line("service", "stopped by `bizra down`; run `bizra up` to restart it")
	case status.HookOnly:
		line("service", "not installed, only the hook is; run `bizra up` to add it")
	case status.PID == 0 && status.Damage != "":
		line("service", "NOT running: repair the local region, then run `bizra up`")
	case status.PID == 0:
		line("service", "NOT running: run `bizra up`, or `%s` to see why it stopped", status.LogCommand)
	default:
		line("service", "running; %s", status.Restarts)
	}

	if status.Damage != "" {
		line("DAMAGED", "%s", oneLine(status.Damage))
	}
	if status.DiskFull {
		line("disk", "FULL: free up space for %s; while calls cannot be recorded, only reads are allowed",
			format.Tilde(status.Home))
	}

	if status.HookBroken != "" {
		line("hook", "NOT working, so your agents' calls are blocked: %s is missing or not executable",
			format.Tilde(status.HookBroken))
		line("", "reinstall bizra and run `bizra up`, or run `bizra down` to stop guarding")
	}

	line("guarded", "%s", cmp.Or(strings.Join(status.Guarded, ", "), "no agent CLI"))
	if len(status.Unguarded) > 0 && !status.Stopped {
		line("", "NOT %s: run `bizra up`", strings.Join(status.Unguarded, ", "))
	}

	for _, c := range status.HooksDisabled {
		line("", "NOT %s; run `bizra doctor` to check", terminal.Escape(c))
	}

	if !status.Stopped {
		workstation.WriteMCPClients(w, status.MCP)
	}

	for _, f := range status.SettingsErrors {
		line("settings", "%s", oneLine(f))
	}

	if status.Mode == settings.Observe {
		line("mode", "observe: nothing is denied; run `bizra hook mode enforce` to enforce the rules")
	}

	workstation.WriteProtection(line, status.Protected, status.Unsigned)
	writeUnproven(line, status.Unproven)
	writeOutdatedPolicy(line, status)
	if status.Receiver != "" {
		line("export", "calls are sent to %s", terminal.Escape(status.Receiver))
	}

	writeRecords(line, status)
	if status.Disk != nil && status.Disk.GrowthBytes != nil && !status.DiskFull {
		line("disk", "%s", describe.Disk(status.Disk))
	}
	if status.Retention != "" {
		line("retention", "%s", terminal.Escape(status.Retention))
	}

	for _, agentID := range status.OpenBreakers {
		line("BREAKER", "%s", breakerText(agentID))
	}

	writeDenied(line, status.Denied)
	writeBacklog(line, status)
}

func writeOutdatedPolicy(line terminal.LineFunc, status *install.Status) {
	if !status.PolicyOutdated {
		return
	}

	advice := "run"
	if status.Joined {
		advice = "ask an operator to run"
	}
	line("policy", "lacks the default rule undeclared-tool: %s `bizra constitution upgrade`", advice)
}

// writeBacklog prints what waits, and what has failed in the background.
func writeBacklog(line terminal.LineFunc, status *install.Status) {
	switch {
	case status.Unsent > 0 && status.PID == 0:
		line("unsent", "%s, waiting for the service", format.Count(status.Unsent, "record", "records"))
	case status.Unsent > 0:
		line("unsent", "%s; the oldest is from %s: %s",
			format.Count(status.Unsent, "record", "records"), describe.Timestamp(status.OldestUnsent.At),
			oneLine(cmp.Or(status.OldestUnsent.Problem, "-")))
	}

	if status.Refused > 0 {
		line("rejected", "%s not fully stored in the ledger; run `bizra status --verbose` for details",
			format.Count(status.Refused, "record", "records"))
	}
	for _, path := range status.DamagedFiles {
		line("damaged", "%s may have the only copy of some records, and erasure cannot reach its arguments: "+
			"move it to a safe place",
			terminal.Escape(format.Tilde(path)))
	}
	if status.EmbeddingsDown {
		line("memories",
			"using keyword search only, because the embedding endpoint is failing; see the voter's log for the error")
	}
	if status.NoApproval != "" {
		line("approvals", "off: %s", status.NoApproval)
	}
	if status.PendingApprovals > 0 {
		line("pending", "%s awaiting approval: run `bizra approve`",
			format.Count(status.PendingApprovals, "call", "calls"))
	}
}

// writeDenied says why all calls of some agents are denied.
func writeDenied(line terminal.LineFunc, problems map[string]string) {
	for _, agentID := range slices.Sorted(maps.Keys(problems)) {
		line("DENIED", "all calls by %s, because %s", terminal.Escape(agentID), oneLine(problems[agentID]))
	}
}

func writeRecords(line terminal.LineFunc, s *install.Status) {
	switch {
	case s.Joined && s.Problem != "":
		line("records", "sent to region %s of %s; %s", s.Region, s.Federation, oneLine(s.Problem))
	case s.Joined && s.PID == 0: // only the service knows the size of the ledger
		line("records", "will be sent to region %s of %s once the service is running", s.Region, s.Federation)
	case s.Joined:
		line("records", "sent to region %s of %s, %s", s.Region, s.Federation, describe.Entries(s.Entries))
	case s.Closed:
		line("records", "NOT accepted, because the local region was recovered: run `%s`",
			servicedir.ReopenCommand(homedir.Dir(s.Home)))
	case s.Problem != "":
		line("records", "the local region is not responding: %s", oneLine(s.Problem))
	case s.PID != 0:
		line("records", "%s, only on this machine: committed, not attested", describe.Entries(s.Entries))
	}
}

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
		line("service", "stopped by `bizra down`; `bizra up` starts it again")
	case status.PID == 0:
		line("service", "NOT running: run `bizra up`; `%s` says why it stopped", status.LogCommand)
	default:
		line("service", "running; %s", status.Restarts)
	}

	if status.DiskFull {
		line("disk", "FULL: free some space for %s; a call that cannot be recorded may only read",
			format.Tilde(status.Home))
	}

	if status.HookBroken != "" {
		line("hook", "NOT working, so calls of your agents are blocked: %s is missing or not executable",
			format.Tilde(status.HookBroken))
		line("", "install bizra again and run `bizra up`, or run `bizra down` to stop guarding")
	}

	line("guarded", "%s", cmp.Or(strings.Join(status.Guarded, ", "), "no agent CLI"))
	if len(status.Unguarded) > 0 && !status.Stopped {
		line("", "NOT %s: run `bizra up`", strings.Join(status.Unguarded, ", "))
	}

	for _, c := range status.HooksDisabled {
		line("", "NOT %s; `bizra doctor` checks it", terminal.Escape(c))
	}

	if !status.Stopped {
		workstation.WriteMCPClients(w, status.MCP)
	}

	for _, f := range status.SettingsErrors {
		line("settings", "%s", terminal.Escape(f))
	}

	if status.Mode == settings.Observe {
		line("mode", "observe: nothing is denied; `bizra hook mode enforce` changes that")
	}

	workstation.WriteProtection(line, status.Protected, status.Unsigned)
	writeUnproven(line, status.Unproven)
	if status.Receiver != "" {
		line("export", "calls are sent to %s", terminal.Escape(status.Receiver))
	}

	writeRecords(line, status)
	if status.Disk != nil && status.Disk.GrowthBytes != nil && !status.DiskFull {
		line("disk", "%s", describe.Disk(status.Disk))
	}
	if status.Retention != "" {
		line("keeps", "%s", terminal.Escape(status.Retention))
	}

	for _, agentID := range status.OpenBreakers {
		line("BREAKER", "%s", breakerText(agentID))
	}

	writeDenied(line, status.Denied)
	writeBacklog(line, status)
}

// writeBacklog prints what waits, and what has failed in the background.
func writeBacklog(line terminal.LineFunc, status *install.Status) {
	switch {
	case status.Unsent > 0 && status.PID == 0:
		line("unsent", "%s, waiting for the service", format.Count(status.Unsent, "record", "records"))
	case status.Unsent > 0:
		line("unsent", "%s; the oldest is of %s: %s",
			format.Count(status.Unsent, "record", "records"), status.OldestUnsent.At,
			terminal.Escape(strings.ReplaceAll(cmp.Or(status.OldestUnsent.Problem, "-"), "\n", "; ")))
	}

	if status.Refused > 0 {
		line("refused", "%s that the ledger does not have in full; `bizra status --verbose` says where",
			format.Count(status.Refused, "record", "records"))
	}
	for _, path := range status.DamagedFiles {
		line("damaged", "%s has old commands and arguments, which no erasure removes: delete it by hand",
			terminal.Escape(format.Tilde(path)))
	}
	if status.EmbeddingsDown {
		line("memories",
			"found by their words alone, because the embedding endpoint fails; "+
				"the log of the region's voter has its error")
	}
	if status.NoApproval != "" {
		line("approvals", "off: %s", status.NoApproval)
	}
	if status.PendingApprovals > 0 {
		line("waiting", "%s for an approval: `bizra approve`", format.Count(status.PendingApprovals, "call", "calls"))
	}
}

// writeDenied says why all calls of some agents are denied.
func writeDenied(line terminal.LineFunc, problems map[string]string) {
	for _, agentID := range slices.Sorted(maps.Keys(problems)) {
		line("DENIED", "all calls of %s, because %s", terminal.Escape(agentID), terminal.Escape(problems[agentID]))
	}
}

func writeRecords(line terminal.LineFunc, s *install.Status) {
	switch {
	case s.Joined && s.Problem != "":
		line("records", "go to region %s of %s; %s", s.Region, s.Federation, s.Problem)
	case s.Joined && s.PID == 0: // only the service knows the size of the ledger
		line("records", "go to region %s of %s when the service runs", s.Region, s.Federation)
	case s.Joined:
		line("records", "go to region %s of %s, %s", s.Region, s.Federation, describe.Entries(s.Entries))
	case s.Problem != "":
		line("records", "the region of this machine does not answer: %s", s.Problem)
	case s.PID != 0:
		line("records", "%s, only on this machine: committed, not attested", describe.Entries(s.Entries))
	}
}

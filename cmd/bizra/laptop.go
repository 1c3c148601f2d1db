package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/service/govern"
	"github.com/bizra/bizra/service/install"
	"github.com/bizra/bizra/service/userdir"
)

// wantsLaptop returns the user's home, and whether a command is about this machine and not about a given node.
func (opts *clientOptions) wantsLaptop() (userdir.Dir, bool) {
	home, err := userdir.Find()
	return home, err == nil && len(opts.namedNodes()) == 0
}

func runLaptopStatus(cmd *cobra.Command, home userdir.Dir) error {
	s, err := install.ReadStatus(cmd.Context(), installFor(cmd, home, mustAsk))
	if err != nil {
		return err
	}
	if err := show(cmd, s, func(w io.Writer) { writeLaptop(w, s) }); err != nil || asJSON(cmd) || len(s.Calls) == 0 {
		return err
	}
	fmt.Fprintln(cmd.OutOrStdout())
	return newLogPrinter(cmd).list(s.Calls...)
}

func writeLaptop(w io.Writer, s *install.Status) {
	line := func(name, format string, args ...any) {
		fmt.Fprintf(w, "%-10s "+format+"\n", append([]any{name}, args...)...)
	}
	switch {
	case s.Stopped:
		line("service", "stopped by `bizra down`; `bizra up` starts it again")
	case s.Process == 0:
		line("service", "NOT running: run `bizra up`; `%s` says why it stopped", s.Log)
	default:
		line("service", "running; %s", s.Restarts)
	}

	if s.HookBroken != "" {
		line("hook", "NOT working, so calls of your agents are blocked: %s is missing or not executable", format.Tilde(s.HookBroken))
		line("", "run `make up` in the folder that you built bizra in, or `bizra down` to stop guarding")
	}

	line("governed", "%s", cmp.Or(strings.Join(s.Governed, ", "), "no agent CLI"))
	if len(s.Ungoverned) > 0 && !s.Stopped {
		line("", "NOT %s: run `bizra up`", strings.Join(s.Ungoverned, ", "))
	}

	for _, c := range s.Off {
		line("", "NOT %s; `bizra doctor` checks it", visible(c))
	}

	if !s.Stopped {
		writeMCPClients(w, s.MCP)
	}

	for _, f := range s.Faults {
		line("settings", "%s", visible(f))
	}

	if s.Mode == govern.Observe {
		line("mode", "observe: nothing is denied; `bizra hook mode enforce` changes that")
	}

	writeProtection(line, s.Protected, s.Unsigned)
	if s.Receiver != "" {
		line("export", "calls are sent to %s", visible(s.Receiver))
	}

	writeLaptopRegion(line, s)
	writeDenied(line, s.Denied)
	switch {
	case s.Unsent > 0 && s.Process == 0:
		line("unsent", "%s, waiting for the service", format.Count(s.Unsent, "record", "records"))
	case s.Unsent > 0:
		line("unsent", "%s; the oldest is of %s: %s", format.Count(s.Unsent, "record", "records"), s.Oldest.At, visible(strings.ReplaceAll(cmp.Or(s.Oldest.Problem, "-"), "\n", "; ")))
	}

	if s.Refused > 0 {
		line("refused", "%s that the ledger does not have in full; `bizra hook status` says where", format.Count(s.Refused, "record", "records"))
	}
	if s.WordsOnly {
		line("memories", "found by their words alone, because the embedding endpoint fails; the log of the region's voter has its error")
	}
	if s.NoApproval {
		line("approvals", "off until an operator registers your key: `bizra join` shows the command")
	}
	if s.Waiting > 0 {
		line("waiting", "%s for your approval: `bizra approvals`", format.Count(s.Waiting, "call", "calls"))
	}
}

// writeDenied says why all calls of some agents are denied.
func writeDenied(line func(name, format string, args ...any), problems map[string]string) {
	for _, agentID := range slices.Sorted(maps.Keys(problems)) {
		line("DENIED", "all calls of %s, because %s", visible(agentID), visible(problems[agentID]))
	}
}

func writeLaptopRegion(line func(name, format string, args ...any), s *install.Status) {
	switch {
	case s.Joined && s.Problem != "":
		line("records", "go to region %s of %s; %s", s.Region, s.Federation, s.Problem)
	case s.Joined && s.Process == 0: // only the service knows the size of the ledger
		line("records", "go to region %s of %s when the service runs", s.Region, s.Federation)
	case s.Joined:
		line("records", "go to region %s of %s, %s", s.Region, s.Federation, entries(s.Entries))
	case s.Problem != "":
		line("records", "the region of this machine does not answer: %s", s.Problem)
	case s.Process != 0:
		line("records", "%s, only on this machine: committed, not attested", entries(s.Entries))
	}
}

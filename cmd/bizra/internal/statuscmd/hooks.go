package statuscmd

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/cmd/bizra/internal/workstation"
	"github.com/bizra/bizra/internal/format"
)

// runHookStatus prints the hooks' configuration, their decisions and the waiting records.
func runHookStatus(cmd *cobra.Command, home *homedir.Home) error {
	s, err := home.Status()
	if err != nil {
		return err
	}
	return cli.Show(cmd, s, func(w io.Writer) { writeHookStatus(w, s) })
}

const unsentShown = 10

func writeHookStatus(w io.Writer, status *homedir.Status) {
	fmt.Fprintf(w, "home\t%s\n", status.Dir)
	fmt.Fprintf(w, "mode\t%s\n", status.Mode)
	line := func(name, format string, args ...any) { fmt.Fprintf(w, "%s\t%s\n", name, fmt.Sprintf(format, args...)) }
	workstation.WriteProtection(line, status.Protected, status.Unsigned)
	writeUnproven(line, status.Unproven)
	writeDenied(line, status.Denied)
	if status.Region == "" {
		fmt.Fprintf(w, "region\tnot yet reached at %s; using the built-in constitution\n",
			strings.Join(status.Nodes, ", "))
	} else {
		fmt.Fprintf(w, "region\t%s, at %s\n", status.Region, strings.Join(status.Nodes, ", "))
	}

	fmt.Fprintf(w, "decisions\t%s\n", formatCounts(status.Decisions))
	if status.P99Micros > 0 {
		fmt.Fprintf(w, "time\t%.1f ms (median), %.1f ms (p99)\n",
			float64(status.P50Micros)/1e3, float64(status.P99Micros)/1e3)
	}

	fmt.Fprintf(w, "unsent\t%s\n", format.Count(len(status.Unsent), "record", "records"))
	for _, i := range status.Unsent[:min(len(status.Unsent), unsentShown)] {
		fmt.Fprintf(w, "\t%d %s %s of %s: %s\n",
			i.Item, terminal.Escape(i.Kind), terminal.Escape(cmp.Or(i.Tool,
				"-")), terminal.Escape(i.At), oneLine(cmp.Or(i.Problem, "-")))
	}

	if status.Rejected > 0 {
		fmt.Fprintf(w, "rejected\t%s not fully stored in the ledger, saved in %s\n",
			format.Count(status.Rejected, "record", "records"), filepath.Join(status.Dir, "rejected"))
	}
	if status.Errors > 0 {
		fmt.Fprintf(w, "errors\t%d; see each call's message in `bizra log --json`\n", status.Errors)
	}
}

func formatCounts(of map[string]int) string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(of)) {
		parts = append(parts, fmt.Sprintf("%d %s", of[name], name))
	}
	return cmp.Or(strings.Join(parts, ", "), "none")
}

// writeUnproven prints why the rules that the region reports are not active, if there is a reason.
func writeUnproven(line terminal.LineFunc, reason string) {
	if reason != "" {
		line("rules", "%s", oneLine(reason))
		line("", "if this persists, contact an operator; a new code from `bizra invite` starts from the current rules")
	}
}

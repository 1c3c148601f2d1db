package doctorcmd

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

const differencesShown = 5

// checkLog compares the log of this machine with the proofs in the ledger.
func checkLog(cmd *cobra.Command, dir homedir.Dir) wire.Finding {
	result := wire.Finding{Code: "not-checked", Severity: wire.SeverityWarning, Subject: "log"}
	home, err := homedir.Open(string(dir))
	if err != nil {
		result.Text = "not compared with the ledger: " + err.Error()
		return result
	}

	ctx, cancel := cli.WithTimeout(cmd, doctorTimeout)
	defer cancel()
	defer terminal.ShowWaiting(cmd.ErrOrStderr(), "comparing the log with the ledger")()

	same, differ, err := callview.LocalLog(cmd, home).Compare(ctx)
	p, ok := errors.AsType[*wire.Problem](err)
	forbidden := ok && (p.Status == http.StatusUnauthorized || p.Status == http.StatusForbidden)
	if forbidden {
		result.Text = "not compared with the ledger, because reading it requires the reader role"
		result.Advice = "set BIZRA_TOKEN to a reader token; `bizra log show ID` checks a single call without one"
		return result
	}

	if err != nil {
		result.Text = "not compared with the ledger: " + err.Error()
		result.Advice = "run `bizra status`"
		return result
	}

	if len(differ) == 0 {
		result.Code = ""
		result.Severity = wire.SeverityOK
		result.Text = format.Count(same, "call matches", "calls match") + " the ledger"
		return result
	}

	result.Code = "log-unproven"
	if slices.ContainsFunc(differ, func(d record.Difference) bool { return d.What != record.Unproven }) {
		result.Code = "log-differs"
		result.Severity = wire.SeverityFault
	}

	var list []string
	for _, d := range differ[:min(len(differ), differencesShown)] {
		list = append(list, fmt.Sprintf("%s at %s (%s)", d.ID, d.At, d.What))
	}

	if more := len(differ) - differencesShown; more > 0 {
		list = append(list, fmt.Sprintf("and %d more", more))
	}

	result.Text = format.Count(len(differ), "call does", "calls do") + " not match the ledger: " +
		strings.Join(list, ", ")
	result.Advice = explainDifferences(home, result.Severity)
	return result
}

// explainDifferences names the likely cause of differences between the log and the ledger. Whoever can change the log
// can also make it look damaged, so damage never rules out tampering.
func explainDifferences(home *homedir.Home, severity wire.Severity) string {
	path := format.Tilde(home.Dir) + "/" + store.File
	switch sign := findSignOfDamage(home); {
	case sign != "":
		return "the likely cause is damage to " + path + ", because " + sign + ": check its disk. " +
			"The ledger is authoritative. If the disk is healthy, the file may have been edited"
	case severity == wire.SeverityWarning:
		return "unless they were recorded by a former team or reported twice by the agent CLI, " +
			"someone added them to " + path
	default:
		return "find out who changed " + path + ", or check its disk"
	}
}

// findSignOfDamage says what shows that the log was damaged, or returns "".
func findSignOfDamage(home *homedir.Home) string {
	if kept, _ := store.DamagedFiles(home.Dir); len(kept) > 0 {
		return "`bizra up` has repaired it and kept " + format.Tilde(kept[0])
	}
	if home.Store.HasDamagedLine() {
		return "a line fails its checksum"
	}
	return ""
}

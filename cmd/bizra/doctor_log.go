package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/govern"
)

const differencesShown = 5

// checkLog compares the log of this machine with the proofs in the ledger.
func checkLog(ctx context.Context, h *govern.Governor) finding {
	f := finding{Where: h.Dir, Check: "log", State: stateWarning}
	same, differ, err := logOf(h).Compare(ctx)
	if p, ok := errors.AsType[*client.Problem](err); ok && (p.Status == http.StatusUnauthorized || p.Status == http.StatusForbidden) {
		f.Text = "not compared with the ledger, because the region shows it only to its readers"
		f.Do = "set BIZRA_TOKEN to a reader token; `bizra log show ID` checks a single call without one"
		return f
	}

	if err != nil {
		f.Text = "not compared with the ledger: " + err.Error()
		f.Do = "run `bizra status`"
		return f
	}

	if len(differ) == 0 {
		f.State, f.Text = stateOK, format.Count(same, "call says", "calls say")+" the same as the ledger"
		return f
	}
	if slices.ContainsFunc(differ, func(d govern.Difference) bool { return d.What != govern.Unproven }) {
		f.State = stateFault
	}

	var list []string
	for _, d := range differ[:min(len(differ), differencesShown)] {
		list = append(list, fmt.Sprintf("%s of %s (%s)", d.ID, d.At, d.What))
	}

	if more := len(differ) - differencesShown; more > 0 {
		list = append(list, fmt.Sprintf("and %d more", more))
	}

	f.Text = format.Count(len(differ), "call is", "calls are") + " not as in the ledger: " + strings.Join(list, ", ")
	f.Do = "find out who changed " + format.Tilde(h.Dir) + "/" + govern.FileLog
	if f.State == stateWarning {
		f.Do = "if they were not recorded by a team that you left, nor reported twice by the agent CLI, somebody added them to " + format.Tilde(h.Dir) + "/" + govern.FileLog
	}
	return f
}

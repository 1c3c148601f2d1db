package lint

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// Calls lists the recorded calls of a region.
type Calls interface {
	List(ctx context.Context, query wire.CallQuery) (*wire.CallPage, error)
}

// DryRun compares two policies on the calls in a ledger. It evaluates each call by both, with today's teams. It does
// not compare with the recorded decision, because that may come from older rules, or from a person's own.
type DryRun struct {
	Active, Next *settings.Policy
	Agents       []wire.Agent
	Since, Until time.Time
	Survey       *Survey // also sees the calls; may be nil
}

// Impact is the result of a [DryRun].
type Impact struct {
	Calls   int      `json:"calls"`
	Changed int      `json:"changed"`
	Unknown int      `json:"unknown"`
	Changes []Change `json:"changes"` // the certain ones first, and then by their number of calls

	Warnings constitution.Problems `json:"warnings,omitempty"` // see [Survey.Warnings]
}

// Change counts the calls of an agent and a tool whose decision a rule changes, or may change.
type Change struct {
	Rule    string         `json:"rule"` // the new one if the decision gets stricter, else the one that stopped them
	Agent   string         `json:"agent"`
	Tool    string         `json:"tool"`
	From    effect.Verdict `json:"from,omitempty"`
	To      effect.Verdict `json:"to,omitempty"`
	FromBy  string         `json:"from_by,omitempty"` // if both ask: who must sign; "" is any approver
	ToBy    string         `json:"to_by,omitempty"`
	Unknown string         `json:"unknown,omitempty"` // in place of From and To: what the ledger does not tell
	Calls   int            `json:"calls"`
	Example string         `json:"example"` // id of the last such call, for `bizra log`
}

// changesMax bounds the result, because agents choose the names of tools. Further calls are counted by rule alone.
const changesMax = 1000

// Run reads the calls page by page, oldest first.
func (d *DryRun) Run(ctx context.Context, calls Calls) (*Impact, error) {
	changedAt, err := findLastPolicyChange(ctx, calls)
	if err != nil {
		return nil, fmt.Errorf("failed to find the last rule change: %w", err)
	}

	compared := newComparison(d, changedAt)
	agents := indexAgents(d.Agents)
	impact := &Impact{Changes: []Change{}}
	rows := map[Change]int{}

	// Earlier calls of the first day are read too, because they have used a part of its limits.
	firstDay := d.Since.Truncate(24 * time.Hour)
	query := wire.CallQuery{Since: firstDay, Until: d.Until, After: 1, Limit: wire.PageItemsMax}
	for {
		page, err := calls.List(ctx, query)
		if err != nil {
			return nil, err
		}

		for _, call := range slices.DeleteFunc(page.Calls, isExcludedFromDryRun) {
			past := newRecordedCall(&call, agents)
			if d.Survey != nil {
				d.Survey.addCall(past)
			}

			change := compared.compareCall(past)
			if !parseTime(call.At).Before(d.Since) {
				impact.addCall(change, call.ID, rows)
			}
		}

		if page.Next <= query.After {
			break
		}
		query.After = page.Next
	}

	slices.SortStableFunc(impact.Changes, func(a, b Change) int {
		return cmp.Or(cmp.Compare(a.Unknown, b.Unknown), b.Calls-a.Calls)
	})
	if d.Survey != nil {
		impact.Warnings = d.Survey.Warnings()
	}
	return impact, nil
}

// addCall counts a call. change is nil if its decision stays. rows has the index of each change in the list.
func (m *Impact) addCall(change *Change, id string, rows map[Change]int) {
	m.Calls++
	switch {
	case change == nil:
		return
	case change.Unknown != "":
		m.Unknown++
	default:
		m.Changed++
	}

	if _, listed := rows[*change]; !listed && len(rows) >= changesMax {
		change.Agent = "*"
		change.Tool = "*"
	}
	if _, listed := rows[*change]; !listed {
		rows[*change] = len(m.Changes)
		m.Changes = append(m.Changes, *change)
	}

	row := &m.Changes[rows[*change]]
	row.Calls++
	row.Example = id
}

// isExcludedFromDryRun is true for an event of the region, a call that another check refused, and an attempt that
// another entry represents: the retry of a request, or an approved request.
func isExcludedFromDryRun(call wire.Call) bool {
	isRetry := call.RequestEntry != 0 && call.Verdict != outcome.Allowed && !isFirstRequest(&call)
	return call.IsEvent() || call.Gate != "" || isRetry || call.RequestState == outcome.RequestApproved
}

func isFirstRequest(call *wire.Call) bool {
	return call.Entry != nil && *call.Entry == call.RequestEntry
}

// findLastPolicyChange returns the [wire.Call.Number] after which the region has had its present rules.
func findLastPolicyChange(ctx context.Context, calls Calls) (int64, error) {
	page, err := calls.List(ctx, wire.CallQuery{Tool: wire.EventTool, Limit: wire.PageItemsMax})
	if err != nil {
		return 0, err
	}
	if i := slices.IndexFunc(page.Calls, func(call wire.Call) bool { return call.IsEvent() }); i >= 0 {
		return page.Calls[i].Number, nil
	}
	return page.Next, nil
}

func parseTime(text string) time.Time {
	at, _ := time.Parse(time.RFC3339, text) // the index has written it
	return at
}

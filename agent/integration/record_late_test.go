package integration_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// TestGateway_ResultSkipsOverdueCallWithSameID has a model that reuses its IDs, and a client that repeats a request.
func TestGateway_ResultSkipsOverdueCallWithSameID(t *testing.T) {
	check.E2E(t)

	h := newManualHome(t, startRegion(t).URL)
	pass := func(command string) *policy.Call {
		c := governtest.ListCall(t)
		c.ID, c.Event = "call_0", policy.EventGateway
		c.Input, _ = policy.ParseInput(fmt.Appendf(nil, `{"command":%q}`, command))
		h.Before(t.Context(), c)
		return c
	}

	c := pass("touch never") // the application never runs it
	check.NoError(t, h.End(t.Context(), record.Session{Agent: c.Agent, ID: c.Session}))
	pass("touch ran")
	for range 2 {
		reported := policy.Call{Agent: c.Agent, Session: c.Session, ID: c.ID, Dir: c.Dir, Event: c.Event}
		check.NoError(t, h.AfterGatewayCall(t.Context(), reported, govern.Result{Output: []byte("ok")}))
	}

	var got []string
	for _, line := range governtest.LogLines(t, h) {
		got = append(got, line.Command+": "+line.Result)
	}
	check.Equal(t, got, []string{"touch never: ", "touch ran: done"})
}

// lateCall is a call whose turn ends before its result arrives.
type lateCall struct {
	home *governtest.Home
	node *nodetest.Node
	call *policy.Call
}

// finish reports the call's result with an input, and returns the rows of the ledger as "VERDICT RESULT".
func (c *lateCall) finish(t *testing.T, input string) (rows []string) {
	t.Helper()
	c.call.Input = governtest.NewCall(t, c.call.Tool, input).Input
	check.NoError(t, c.home.After(t.Context(), c.call, govern.Result{}))
	governtest.Flush(t, c.home)

	proofs, _ := readLedgerFrom(t, c.node, 0)
	for _, row := range rowsOf(proofs) {
		rows = append(rows, strings.TrimSpace(string(row.Verdict)+" "+row.Result))
	}
	return rows
}

// beginLateCall lets a refund of 100 run, and queues its decision without submitting it.
func beginLateCall(t *testing.T, rules ...string) *lateCall {
	t.Helper()
	node := startRegion(t, withRules(t, rules...))
	late := &lateCall{home: newManualHome(t, node.URL), node: node, call: refundOf(t, 100)}

	governtest.WantVerdict(t, late.home, "the refund", late.call, effect.Allow)
	check.NoError(t, late.home.End(t.Context(), record.Session{Agent: late.call.Agent, ID: late.call.Session}))
	return late
}

// withRules replaces the rules of a federation document.
func withRules(t *testing.T, rules ...string) func(*federation.Document) {
	rules = append(rules, `{name: unused, deny: {tool: other}}`) // an empty list would mean the default rules
	parsed, err := constitution.Parse([]byte("version: 4\nrules: [" + strings.Join(rules, ", ") + "]\n"))
	check.NoError(t, err)
	return func(document *federation.Document) { document.Constitution.Rules = parsed.Rules }
}

func TestLateResult_IsRecordedIfRegionDeniesDecision(t *testing.T) {
	check.E2E(t)

	for _, isSubmittedFirst := range []bool{true, false} {
		late := beginLateCall(t)
		adoptDocument(t, late.node, withRules(t, `{name: no-refunds, deny: {tool: refund}}`))
		check.Must(late.home.Refresh(t.Context()))
		if isSubmittedFirst {
			governtest.Flush(t, late.home)
		}

		check.Equal(t, late.finish(t, `{"amount":100}`), []string{"denied", "recorded done"})
	}
}

// The ledger must never show an input that did not run as done, and a limit must count the call only once.
func TestLateResult_WithOtherInputIsAnotherCall(t *testing.T) {
	check.E2E(t)

	const rewritten = `{"amount":100,"order":"another"}`
	check.Equal(t, beginLateCall(t).finish(t, rewritten), []string{"allowed blocked", "allowed done"})
	check.Equal(t, beginLateCall(t, dailyLimit).finish(t, rewritten), []string{"allowed blocked", "recorded done"})
}

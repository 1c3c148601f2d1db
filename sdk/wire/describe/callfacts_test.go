package describe_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

func TestCallFacts_Command(t *testing.T) {
	for want, call := range map[string]wire.Call{
		"refund amount=900 order=A-1042":      {Arguments: `{"amount":900,"order":"A-1042"}`},
		`refund amount=900 note="x amount=1"`: {Arguments: `{"amount":900,"note":"x amount=1"}`},
		`refund "a=1 b"=2`:                    {Arguments: `{"a=1 b":2}`},
		`refund "{\"amount\":9…"`:             {Arguments: `{"amount":9…`, ArgumentsTruncated: true},
		"refund (arguments erased)":           {ArgumentsState: wire.ArgumentsErased},
		"refund (arguments not on this node)": {ArgumentsState: wire.ArgumentsUnavailable},
		"refund (arguments private)":          {ArgumentsState: wire.ArgumentsPrivate, Description: "Read the changelog"},
	} {
		call.Tool = "refund"
		if got := describe.CallFacts(&call, time.Now())[0]; got != (describe.Fact{Label: "command", Text: want}) {
			t.Errorf("the first fact of %+v is %q, want the command %q", call, got, want)
		}
	}
}

func TestResultOf_NotReportedOnlyIfCallMayHaveRun(t *testing.T) {
	for verdict, want := range map[outcome.Verdict]string{
		outcome.Allowed: "not reported", outcome.Recorded: "not reported", outcome.Held: "", outcome.Denied: "",
	} {
		if got := describe.ResultOf(&wire.Call{Verdict: verdict}); got != want {
			t.Errorf("a call that is %s has the result %q, want %q", verdict, got, want)
		}
	}
}

func TestEqualCalls(t *testing.T) {
	const today, earlier = "2026-12-01T15:36:10Z", "2026-11-30T09:05:00Z"
	now := time.Date(2026, 12, 1, 16, 0, 0, 0, time.UTC)

	for _, test := range []struct {
		equal *wire.EqualCalls
		want  string
	}{
		{nil, ""},
		{&wire.EqualCalls{Count: 1, At: today, Entry: 15}, "an identical call was allowed at 15:36 (entry 15)"},
		{&wire.EqualCalls{Count: 2, At: earlier}, "2 identical calls were allowed, most recently on 2026-11-30 at 09:05"},
		{
			&wire.EqualCalls{NotRun: 1, At: today},
			"an identical call was allowed at 15:36, but its agent reports that it did not run",
		},
		{
			&wire.EqualCalls{Unknown: true},
			"this node cannot tell whether an identical call ran, because its call index is disabled or behind",
		},
		{
			&wire.EqualCalls{Unknown: true, At: today, Entry: 15},
			"an identical call may have run: the region's keys changed, so this call cannot be compared with earlier calls " +
				"to this tool, most recently at 15:36 (entry 15); have it checked in the audit log",
		},
	} {
		if got := describe.EqualCalls(test.equal, now); got != test.want {
			t.Errorf("%+v reads %q, want %q", test.equal, got, test.want)
		}
	}
}

func TestCallFacts_MarkLedgerNotRunAsClaim(t *testing.T) {
	for _, test := range []struct {
		call    wire.Call
		isClaim bool
	}{
		{wire.Call{ID: "7", Verdict: outcome.Allowed, Result: wire.ResultBlocked}, true},
		{wire.Call{ID: "7", Verdict: outcome.Allowed, Result: wire.ResultRefused}, true},
		{wire.Call{ID: "k7f2mq4x", Verdict: outcome.Allowed, Result: wire.ResultBlocked}, false},
	} {
		call := &test.call
		call.Entry = new(int64(7))

		facts := describe.CallFacts(call, time.Time{})
		result := facts[slices.IndexFunc(facts, func(f describe.Fact) bool { return f.Label == "result" })].Text
		if strings.Contains(result, "report") != test.isClaim {
			t.Errorf("%s, %s reads %q; want it marked as a report: %t", call.Verdict, call.Result, result, test.isClaim)
		}
	}
}

// The facts must not claim that a call ran, or that somebody signed, unless that is so.
func TestCallFacts_ClaimNoMoreThanIsKnown(t *testing.T) {
	for want, call := range map[string]wire.Call{
		"request approved by ada": {
			Verdict: outcome.Held, RequestState: outcome.RequestApproved, Approver: "key", ApprovedBy: "ada",
		},
		"required, but the agent has not requested it": {Verdict: outcome.Held, Entry: new(int64(7))},
		"not signed":                             {Verdict: outcome.Allowed, Approver: outcome.ApprovalPrompt, Result: wire.ResultDone},
		"failed after 1.5s":                      {Verdict: outcome.Allowed, Result: "failed", TookMillis: 1500},
		"refused by the user, so it did not run": {Verdict: outcome.Allowed, Result: "refused"},
		"allowed, CHANGED":                       {Verdict: outcome.Allowed, Changed: true},
	} {
		facts := describe.CallFacts(&call, time.Now())
		if !slices.ContainsFunc(facts, func(fact describe.Fact) bool { return strings.Contains(fact.Text, want) }) {
			t.Errorf("the facts are %q, want one with %q", facts, want)
		}
	}
}

package lint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// fakeLedger lists calls in pages of two. By default, a call is an allowed one of the tool t by agent a1, at noon.
type fakeLedger []wire.Call

func (l fakeLedger) List(_ context.Context, query wire.CallQuery) (*wire.CallPage, error) {
	page := &wire.CallPage{}
	for i, call := range l {
		call.Number = int64(i + 2)
		call.AgentID = cmp.Or(call.AgentID, "a1")
		call.Tool = cmp.Or(call.Tool, "t")
		if call.Tool != wire.EventTool {
			call.Verdict = cmp.Or(call.Verdict, outcome.Allowed)
		}
		call.At = "2027-01-04T" + cmp.Or(call.At, "12:00") + ":00Z"
		if call.Number <= query.After || cmp.Or(query.Tool, call.Tool) != call.Tool || parseTime(call.At).Before(query.Since) {
			continue
		}
		if len(page.Calls) == 2 {
			page.Next = page.Calls[1].Number
			break
		}
		page.Calls = append(page.Calls, call)
	}
	return page, nil
}

func dryRun(t *testing.T, was, next string, calls fakeLedger) *Impact {
	t.Helper()
	run := &DryRun{
		Active: mustRead(t, was).Policy,
		Next:   mustRead(t, next).Policy,
		Since:  parseTime("2027-01-04T11:00:00Z"),
		Agents: []wire.Agent{{AgentID: "a1", Name: "a"}, {AgentID: "a2", Name: "a"}, {AgentID: "b", Teams: []string{"x"}}},
	}
	impact, err := run.Run(t.Context(), calls)
	if err != nil {
		t.Fatal(err)
	}
	return impact
}

func TestDryRun(t *testing.T) {
	rule := func(fields string) string { return "rules: [{name: r, " + fields + "}]\n" }
	const large = "deny: {tool: t}, when: args.n > 1"
	small := wire.Call{Cleared: []string{effect.NewCondition("r", "args.n > 1").ID}}
	tried := wire.Call{AuditRules: []string{"r"}}
	writes := wire.Call{Effects: []effect.Effect{{Does: effect.Write}}}
	pays := func(n int64, verdict outcome.Verdict) wire.Call {
		return wire.Call{Amounts: map[string]int64{"n": n * effect.AmountUnit}, Verdict: verdict, Approver: string(verdict)}
	}
	with := func(arguments string) wire.Call { return wire.Call{Arguments: arguments} }
	const upTo10 = "{tool: t}, above: {sum: n, limit: 10, per: day}"
	const asks = "ask: {tool: t}"
	labeled := rule("deny: {does: write, label: l}")

	for _, c := range []struct {
		name, was, next string
		calls           fakeLedger
		want            string
	}{
		{
			"teams and instances", "", rule(`deny: {unless_who: "team:x"}`),
			fakeLedger{{}, {AgentID: "a2"}, {AgentID: "b"}, {AgentID: "gone"}, {Gate: wire.GateBudget}, {Tool: wire.EventTool}},
			"2 a r allow>deny; 1 gone r >agent",
		},
		{"a bare name", "", rule("deny: {tool: dump}"), fakeLedger{{Tool: "mcp__shop__dump"}}, "1 a r allow>deny"},
		{
			"a bare name for a full one", rule("deny: {tool: mcp__shop__dump}"), rule("deny: {tool: dump}"),
			fakeLedger{{Tool: "mcp__shop__dump"}},
			"",
		},
		{
			"a bare name in a condition", "", rule(`deny: {tool: "*"}, when: 'tool == "dump"'`),
			fakeLedger{{Tool: "mcp__shop__dump"}, {Tool: "mcp__shop__look"}},
			"1 a r allow>deny",
		},
		{
			"a limit on a bare name", "", rule("deny: {tool: dump}, above: {limit: 5, per: day}"),
			fakeLedger{{Tool: "mcp__shop__dump"}},
			"1 a r allow>ask",
		},
		{
			"one call above a limit on a bare name", "", rule("deny: {tool: pay}, above: {sum: n, limit: 5, per: day}"),
			fakeLedger{{Tool: "mcp__shop__pay", Arguments: `{"n":6}`}},
			"1 a r allow>deny",
		},
		{
			"a machine's summary", "", rule("deny: {tool: t}, when: has(args.n)"),
			fakeLedger{{ID: "local", Command: "t n=5"}},
			"1 a r >condition",
		},
		{"a removed rule", rule("ask: {does: write}"), "", fakeLedger{writes, {}}, "1 a r ask>allow"},
		{"another signer", rule(asks + ", by: owner"), rule(asks + ", by: 'team:x'"), fakeLedger{{}}, "1 a r owner>team:x"},
		{
			"a second team", rule(asks + ", by: 'team:x'"),
			rule(asks + ", by: 'team:x'}, {name: s, by: 'team:y', " + asks),
			fakeLedger{{}},
			"1 a r ask>deny",
		},
		{
			"a guess", "", rule("deny: {does: changes}"),
			fakeLedger{{Effects: []effect.Effect{{Does: effect.Write, Labels: effect.Guessed}}}},
			"1 a r allow>ask",
		},
		{"no signer", rule(asks + ", by: owner"), rule(asks), fakeLedger{{}}, "1 a r owner>ask"},
		{"the same signer", rule(asks + ", by: owner"), rule(asks + ", by: owner, within: 1h"), fakeLedger{{}}, ""},
		{
			"a signer under a condition", rule(asks), rule(asks + "}, {name: s, when: args.n > 1, by: owner, " + asks),
			fakeLedger{{}},
			"1 a s >condition",
		},
		{"a new condition", "", rule(large), fakeLedger{{}, {Tool: "u"}}, "1 a r >condition"},
		{
			"a condition on arguments", "", rule(large),
			fakeLedger{with(`{"n":1}`), with(`{"n":2}`), with(`{"n":"0"}`), with(`{"m":0}`), {InputDigest: "ab"}},
			"4 a r allow>deny",
		},
		{
			"arguments that the region lacks", "", rule(large),
			fakeLedger{
				{ArgumentsState: wire.ArgumentsErased, InputDigest: "ab"},
				{ArgumentsState: wire.ArgumentsPrivate},
				{Arguments: `"n"`, ArgumentsInvalid: true},
				with(`{"n":"…"}`),
				with(`{"n":"\u2026"}`),
				{Arguments: `{"a":1,"…":"9 more"}`, ArgumentsTruncated: true},
			},
			"6 a r >condition",
		},
		{
			"another argument is masked", "", rule(large),
			fakeLedger{with(`{"n":2,"token":"…"}`), with(`{"n":1,"token":"…"}`)},
			"1 a r allow>deny",
		},
		{
			"masked texts", "", rule(`deny: {tool: t}, when: '"x" in texts'`),
			fakeLedger{with(`{"a":"…"}`), with(`{"a":"x"}`), with(`{"a":"y"}`)},
			"1 a r allow>deny; 1 a r >condition",
		},
		{
			"a command", "", rule(`deny: {tool: Bash}, when: 'args.command == "ls" && !has(args.cwd)'}, ` +
				`{name: s, ask: {tool: Bash}, when: has(args.timeout)`),
			fakeLedger{{Tool: "Bash", Command: "ls"}, {Tool: "Bash", Command: "pwd"}},
			"1 a r allow>deny; 1 a s >condition",
		},
		{
			"the context", "", rule("deny: {tool: t}, when: context.user != 'a'"),
			fakeLedger{{Context: `{"user":"a"}`}, {Context: `{"user":"b"}`}, {Context: `{"user":"…"}`}, {}},
			"1 a r allow>deny; 2 a r >condition",
		},
		{
			"earlier calls", "", rule("deny: {tool: t}, when: args.n > 1 && size(earlier) == 0"),
			fakeLedger{with(`{"n":1}`), with(`{"n":2}`)},
			"1 a r >condition",
		},
		{"the time", "", rule("deny: {tool: t}, when: now.getHours() > 12"), fakeLedger{{}, {At: "13:00"}}, "1 a r allow>deny"},
		{
			"a lower threshold", rule(large + "00"), rule(large + "0"),
			fakeLedger{with(`{"n":5}`), with(`{"n":50}`), with(`{"n":500}`)},
			"1 a r allow>deny",
		},
		{
			"a new sum", "", rule("deny: " + upTo10),
			fakeLedger{with(`{"n":6}`), with(`{"n":"6"}`), with(`{"m":1}`), with(`{"n":"4"}`)},
			"2 a r allow>deny",
		},
		{"an unchanged condition", rule(large), rule(large + ", message: No."), fakeLedger{{}, small}, ""},
		{"a changed condition", rule(large), rule(large + "0"), fakeLedger{small, {Rule: "r"}}, "2 a r >condition"},
		{
			"a condition that may hide a change", rule(large), rule(large + "}, {name: s, ask: {tool: t}"),
			fakeLedger{{}, small, {Rule: "r"}},
			"1 a s allow>ask; 1 a s >condition",
		},
		{"a new trial", "", rule(large + ", audit: true"), fakeLedger{{}}, ""},
		{
			"the end of a trial", rule(large + ", audit: true"), rule(large),
			fakeLedger{tried, {Tool: wire.EventTool}, tried, tried, small},
			"2 a r allow>deny; 1 a r >condition",
		},
		{
			"a count that began earlier", "", rule("deny: {tool: t}, above: {limit: 2, per: day}"),
			fakeLedger{{At: "01:00"}, {AgentID: "a2"}, {AgentID: "b"}, {}},
			"1 a r allow>deny",
		},
		{"the next hour", "", rule("deny: {tool: t}, above: {limit: 1, per: hour}"), fakeLedger{{}, {At: "13:00"}}, ""},
		{"a denied sum", "", rule("deny: " + upTo10), fakeLedger{pays(6, ""), pays(6, ""), pays(4, "")}, "1 a r allow>deny"},
		{"an unrecorded sum", "", rule("deny: " + upTo10), fakeLedger{{}, pays(1, "")}, "2 a r >limit"},
		{"an unchanged sum", rule("deny: " + upTo10), rule("deny: " + upTo10), fakeLedger{{}, pays(1, "")}, ""},
		{"an unknown approval", "", rule("ask: " + upTo10), fakeLedger{pays(11, ""), pays(1, "")}, "1 a r allow>ask; 1 a r >limit"},
		{"an approval", "", rule("ask: " + upTo10), fakeLedger{pays(11, outcome.Allowed), pays(1, "")}, "2 a r allow>ask"},
		{"a rejection", "", rule("ask: " + upTo10), fakeLedger{pays(11, outcome.Held), pays(1, "")}, "1 a r allow>ask"},
		{"a pattern", labeled + "labels: {l: [a]}", labeled + "labels: {l: [a, b]}", fakeLedger{writes, {}}, "1 a r >label"},
		{
			"a declaration", rule("ask: {what: money}"), rule("ask: {what: money}") + "tools: {t: {does: pays}}",
			fakeLedger{{}, {Tool: "u"}},
			"1 a r >declaration",
		},
	} {
		var rows []string
		for _, row := range dryRun(t, c.was, c.next, c.calls).Changes {
			rows = append(rows, fmt.Sprintf("%d %s %s %s>%s%s", row.Calls, row.Agent, row.Rule,
				cmp.Or(row.FromBy, string(row.From)), cmp.Or(row.ToBy, string(row.To)), row.Unknown))
		}
		if got := strings.Join(rows, "; "); got != c.want {
			t.Errorf("%s: got the changes %q, want %q", c.name, got, c.want)
		}
	}
}

func TestDryRun_BoundsChanges(t *testing.T) {
	calls := make(fakeLedger, changesMax+50)
	for i := range calls {
		calls[i].Tool = fmt.Sprint("t", i)
	}

	got := dryRun(t, "", `rules: [{name: r, deny: {tool: "*"}}]`, calls)
	if got.Changed != len(calls) || len(got.Changes) != changesMax+1 || got.Changes[0].Calls != 50 {
		t.Errorf("%d tools: got %d changes in %d rows, want all in %d", len(calls), got.Changed, len(got.Changes), changesMax+1)
	}
}

// failingLedger fails after some pages.
type failingLedger struct {
	fakeLedger
	pages int
}

func (l *failingLedger) List(ctx context.Context, query wire.CallQuery) (*wire.CallPage, error) {
	if l.pages == 0 {
		return nil, io.ErrUnexpectedEOF
	}
	l.pages--
	return l.fakeLedger.List(ctx, query)
}

func TestDryRun_ReturnsNoPartialImpact(t *testing.T) {
	rules := mustRead(t, "").Policy
	for pages := range 3 { // one for the last rule change, and two of calls
		impact, err := (&DryRun{Active: rules, Next: rules}).Run(t.Context(), &failingLedger{fakeLedger{{}, {}, {}}, pages})
		if impact != nil || !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("after %d pages: got %+v and %v, want only the error", pages, impact, err)
		}
	}
}

func TestDryRun_CountsRetriedRequestOnce(t *testing.T) {
	first := wire.Call{Verdict: "denied", Entry: new(int64(7)), RequestEntry: 7}
	retry := wire.Call{Verdict: "denied", Entry: new(int64(8)), RequestEntry: 7}
	if got := dryRun(t, "", "", fakeLedger{first, retry, retry}).Calls; got != 1 {
		t.Errorf("counted %d calls, want 1", got)
	}
}

package integration_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// passAtGateway lets the gateway allow a call, and returns the function by which it reports a result.
func passAtGateway(t *testing.T, home *governtest.Home, call *policy.Call) (report func(govern.Result)) {
	t.Helper()
	call.Event = policy.EventGateway
	governtest.WantVerdict(t, home, "at the gateway", call, effect.Allow)

	return func(result govern.Result) {
		byID := policy.Call{Agent: call.Agent, Session: call.Session, ID: call.ID, Dir: call.Dir, Event: call.Event}
		check.NoError(t, home.AfterGatewayCall(t.Context(), byID, result))
	}
}

func passTenMinutes(t *testing.T, home *governtest.Home) {
	record.New(home.Home).StoreOverdue(t.Context(), time.Now().Add(2*record.OverdueAfter))
}

// TestGateway_ResultSkipsOverdueCallWithSameID has a model that reuses its IDs, and a client that repeats a request.
func TestGateway_ResultSkipsOverdueCallWithSameID(t *testing.T) {
	check.E2E(t)

	// Under a limit, the calls are submitted ahead.
	for _, rules := range [][]string{nil, {dailyLimit}} {
		home := newManualHome(t, startRegion(t, withRules(t, rules...)).URL)
		neverRun, run := refundOf(t, 100), refundOf(t, 20)
		neverRun.ID, run.ID = "call_0", "call_0"

		passAtGateway(t, home, neverRun)
		passTenMinutes(t, home)
		report := passAtGateway(t, home, run)
		report(govern.Result{})
		report(govern.Result{})

		lines := governtest.LogLines(t, home)
		check.Equal(t, []string{lines[0].Result, lines[1].Result}, []string{"", wire.ResultDone})
	}
}

// What the gateway takes for a result may be the news that a command is still running, or that the user has said No.
func TestGateway_LeavesResultToHook(t *testing.T) {
	for name, c := range map[string]struct{ transcript, lastEvent, want string }{
		"polled":  {"", governtest.BashAfter("s1", "t1", "npm test", governtest.SuccessOutput), "npm test: allowed, done"},
		"refused": {refusalOfT1, governtest.StopEvent("s1"), "npm test: recorded, refused"},
	} {
		t.Run(name, func(t *testing.T) {
			region := newMemoryRegion(t)
			home := governtest.NewHome(t, region.url)
			transcript := filepath.Join(t.TempDir(), "session.jsonl")
			before := strings.Replace(governtest.BashBefore("s1", "t1", "npm test"), "/t.jsonl", transcript, 1)

			atGateway := governtest.CallFromEvent(t, before)
			atGateway.Transcript = ""
			report := passAtGateway(t, home, atGateway)
			runAttendedHook(t, home, agentcli.Claude, before)

			check.NoError(t, os.WriteFile(transcript, []byte(c.transcript), 0o600))
			report(govern.Result{Failed: true})
			runAttendedHook(t, home, agentcli.Claude, c.lastEvent)
			governtest.Flush(t, home)

			check.Equal(t, describeRecords(t, home, region), []string{c.want})
		})
	}
}

// Claude Code tidies the input that the model wrote before it asks its hooks.
func TestGateway_SharesRowWithHookOfTidiedCall(t *testing.T) {
	check.E2E(t)

	const limit = `{name: once, deny: {tool: Bash}, above: {limit: 1, per: day}}`
	for _, c := range []struct{ tool, written, tidied string }{
		{"Bash", `{"command":"cd /home/ada/shop && ./job.sh"}`, `{"command":"./job.sh"}`},
		{"Write", `{"file_path":"a.txt","content":"a \n"}`, `{"file_path":"/home/ada/shop/a.txt","content":"a\n"}`},
	} {
		node := startRegion(t, withRules(t, limit))
		home := newManualHome(t, node.URL)
		event := func(name, input string) string {
			return governtest.ToolEvent(name, "s1", c.tool, "t1", `"tool_input":`+input)
		}

		atGateway := governtest.CallFromEvent(t, event("PreToolUse", c.written))
		atGateway.PerTurn = false
		report := passAtGateway(t, home, atGateway)
		check.Equal(t, runAttendedHook(t, home, agentcli.Claude, event("PreToolUse", c.tidied)), "{}\n")
		runAttendedHook(t, home, agentcli.Claude, event("PostToolUse", c.tidied))
		report(govern.Result{})

		check.Equal(t, readRows(t, home, node), []string{"allowed done"})
	}
}

const refusalOfT1 = `{"tool_use_id":"t1","toolDenialKind":"user-rejected","toolDenialByPerson":true}` + "\n"

// The guard has allowed the call and sent its decision, and then the user says No at the CLI's own prompt.
func TestEnd_FindsRefusalOfOverdueCall(t *testing.T) {
	for name, subagent := range map[string]string{"session.jsonl": "", "session/subagents/agent-a1.jsonl": "a1"} {
		region := newMemoryRegion(t)
		home, dir := governtest.NewHome(t, region.url), t.TempDir()
		before := governtest.ToolEvent("PreToolUse", "s1", "Bash", "t1",
			`"tool_input":{"command":"npm test"}`, fmt.Sprintf(`"agent_id":%q`, subagent))

		runAttendedHook(t, home, agentcli.Claude, strings.Replace(before, "/t.jsonl", dir+"/session.jsonl", 1))
		if subagent != "" {
			runAttendedHook(t, home, agentcli.Claude, governtest.StopEvent("s1"))
		}
		passTenMinutes(t, home)

		transcript := filepath.Join(dir, name)
		check.NoError(t, os.MkdirAll(filepath.Dir(transcript), 0o700), os.WriteFile(transcript, []byte(refusalOfT1), 0o600))
		runAttendedHook(t, home, agentcli.Claude, governtest.StopEvent("s1"))
		governtest.Flush(t, home)

		check.Equal(t, describeRecords(t, home, region), []string{"npm test: allowed, refused"})
	}
}

// Claude Code writes the user's answer into the input of its question. Any other tool with a new input is a new call,
// even if it has no effects.
func TestLateResult_AnsweredQuestionIsSameCall(t *testing.T) {
	for _, c := range []struct {
		tool, before, after string
		want                []string
	}{
		{
			"AskUserQuestion", `{"questions":["Which?"]}`, `{"questions":["Which?"],"answers":{"Which?":"This"}}`,
			[]string{"AskUserQuestion: allowed, done"},
		},
		{
			"WebFetch", `{"url":"https://a.example"}`, `{"url":"https://b.example"}`,
			[]string{"WebFetch: allowed, blocked", "WebFetch: allowed, done"},
		},
	} {
		region := newMemoryRegion(t)
		home := governtest.NewHome(t, region.url)
		send := func(name, input string) {
			runAttendedHook(t, home, agentcli.Claude, governtest.ToolEvent(name, "s1", c.tool, "t1", `"tool_input":`+input))
		}

		send("PreToolUse", c.before)
		passTenMinutes(t, home)
		send("PostToolUse", c.after)
		governtest.Flush(t, home)

		check.Equal(t, describeRecords(t, home, region), c.want)
	}
}

// lateCall is a call whose turn ends before its result arrives.
type lateCall struct {
	home *governtest.Home
	node *nodetest.Node
	call *policy.Call
}

// finish reports the call's result with an input, and returns [readRows].
func (c *lateCall) finish(t *testing.T, input string) []string {
	t.Helper()
	c.call.Input = governtest.NewCall(t, c.call.Tool, input).Input
	check.NoError(t, c.home.After(t.Context(), c.call, govern.Result{}))
	return readRows(t, c.home, c.node)
}

// readRows submits a home's records, and returns the rows of the ledger as "VERDICT RESULT".
func readRows(t *testing.T, home *governtest.Home, node *nodetest.Node) (rows []string) {
	t.Helper()
	governtest.Flush(t, home)

	proofs, _ := readLedgerFrom(t, node, 0)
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
	parsed, err := constitution.Parse([]byte("version: 1\nrules: [" + strings.Join(rules, ", ") + "]\n"))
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

package integration_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// TestRecord_TurnReachesLogAndLedger runs a turn with four calls: one denied, one successful, one failed, and one
// without a result. Then it checks the ledger and the log.
func TestRecord_TurnReachesLogAndLedger(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	if s := governtest.RunHook(t, h, governtest.BashBefore("s1", "t1", governtest.DeniedCommand)); s.Decision() != "deny" || !strings.Contains(s.Reason(), "Documents") {
		t.Errorf("%s: %+v, want a denial that names the folder", governtest.DeniedCommand, s)
	}
	for _, e := range []string{
		governtest.BashBefore("s1", "t2", "go test ./..."), governtest.BashAfter("s1", "t2", "go test ./...", governtest.SuccessOutput),
		governtest.BashBefore("s1", "t3", "go vet ./..."),
		governtest.ToolEvent("PostToolUseFailure",
			"s1", "Bash", "t3", `"tool_input":{"command":"go vet ./..."}`, `"error":"exit status 1"`),
		governtest.BashBefore("s1", "t4", "ls"), governtest.StopEvent("s1"),
	} {
		if s := governtest.RunHook(t, h, e); s.Code != agentcli.ExitDone || s.Stdout != "{}\n" {
			t.Errorf("%s: %+v, want no opinion", e, s)
		}
	}
	governtest.Flush(t, h)
	proofs := readLedger(t, n)
	want := "computing!FATE_VIOLATION computing=done computing=failed terminated computing"
	if got := summarize(proofs); got != want {
		t.Fatalf("the ledger has\n%s, want\n%s", got, want)
	}
	if text := dataOf(t, proofs[0]); strings.Contains(text, "rm -rf") || strings.Contains(text, "/home/ada") || !strings.Contains(text, `"effects":[{"does":"delete"`) {
		t.Errorf("the denied call is recorded as %s, want its effects and no text", text)
	}
	for i, want := range []any{nil, nil, "done", "failed", nil} {
		if got := proofs[i].data["previous"]; got != want {
			t.Errorf("step %d reports the previous result %v, want %v", i, got, want)
		}
	}
	checkBundles(t, n.Document, n.URL, proofs[0], proofs[1])
	checkDigest(t, h, proofs[1], `{ "command": "go test ./..." }`)

	records := governtest.LogLines(t, h)
	if len(records) != 4 {
		t.Fatalf("the log has %d calls, want 4", len(records))
	}
	for i, want := range []struct {
		decision effect.Verdict
		result   string
		proofs   int
	}{
		{effect.Deny, "", 1},
		{effect.Allow, store.ResultDone, 1},
		{effect.Allow, store.ResultFailed, 1},
		{effect.Allow, "", 1},
	} {
		if r := records[i]; r.Decision != want.decision || r.Result != want.result || len(r.Proofs) != want.proofs || r.Command == "" || r.Dir != "/home/ada/shop" || r.Agent != "claude-code" {
			t.Errorf("call %d: %+v, want %+v", i, r, want)
		}
	}

	s := governtest.RunHook(t, h, `{"session_id":"s2","cwd":"/home/ada/shop","hook_event_name":"SessionStart","source":"startup"}`)
	if told := s.Output.Specific.Context; !strings.Contains(told, records[0].Rule) {
		t.Errorf("the next session is told %q, want the rule %s of the denied call", told, records[0].Rule)
	}
	// The next turn has its own session. A turn without calls has none.
	governtest.RunHook(t, h, governtest.StopEvent("s1"))
	governtest.RunHook(t, h, governtest.BashBefore("s1", "t5", "ls"))
	governtest.RunHook(t, h, governtest.BashAfter("s1", "t5", "ls", governtest.SuccessOutput))
	governtest.Flush(t, h)
	again := readLedger(t, n)[len(proofs):]
	if got := summarize(again); got != "computing=done" || again[0].session == proofs[0].session {
		t.Errorf("the next turn: %s in %s", got, again[0].session)
	}
}

func TestRecord_FullModeAttachesInput(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	if err := h.Configure(func(c *settings.Config) { c.Record, c.OnPass = settings.RecordFull, settings.PassAllow }); err != nil {
		t.Fatal(err)
	}
	if s := governtest.RunHook(t, h, governtest.BashBefore("s1", "t2", "make")); s.Decision() != "allow" {
		t.Errorf("%+v, want allow", s)
	}

	governtest.RunHook(t, h, governtest.BashAfter("s1", "t2", "make", governtest.SuccessOutput))
	governtest.RunHook(t, h, governtest.BashBefore("s1", "t3", "cat big"))
	governtest.RunHook(t, h, governtest.BashAfter("s1", "t3", "cat big", `"`+strings.Repeat("x", policy.RecordedBytesMax)+`"`))
	governtest.Flush(t, h)
	proofs := readLedger(t, n)
	if got := summarize(proofs); got != "computing=done computing=done" { //nolint:dupword // two proofs
		t.Fatalf("the ledger has %s", got)
	}
	if s := dataOf(t, proofs[0]); strings.Contains(s, `"command":"make"`) || !strings.Contains(s, `"sha256"`) {
		t.Errorf("the call: %s, want the digest of its text", s)
	}

	c, err := client.New(client.Config{URLs: []string{n.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	if attachments, err := c.Attachments(t.Context(), proofs[0].digest, ""); err != nil || len(attachments) != 3 || !strings.Contains(fmt.Sprint(attachments), `"command":"make"`) {
		t.Errorf("beside the call are %v, want its text: %v", attachments, err)
	}
	if s := dataOf(t, proofs[1]); !strings.Contains(s, `"digest":`) || !strings.Contains(s, "does not fit in a proof") {
		t.Errorf("a result that is too long for a proof: %.200s, want a digest", s)
	}
}

func TestRecord_ObserveModeMarksUnenforcedVerdicts(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	if err := h.Configure(func(c *settings.Config) { c.Mode = settings.Observe }); err != nil {
		t.Fatal(err)
	}

	for i, command := range []string{governtest.DeniedCommand, governtest.AskedCommand, "ls"} {
		if s := governtest.RunHook(t, h, governtest.BashBefore("s1", "t1", command)); s.Stdout != "{}\n" {
			t.Errorf("%s: %+v, want no opinion", command, s)
		}
		if r := governtest.LogLines(t, h)[i]; r.Observed != (command != "ls") || r.Observed != (r.Rule != "") {
			t.Errorf("%s is logged as %+v", command, r)
		}
		governtest.RunHook(t, h, governtest.BashAfter("s1", "t1", command, governtest.SuccessOutput))
	}

	governtest.Flush(t, h)
	proofs := readLedger(t, n)
	if got := summarize(proofs); got != "suspended suspended computing=done" { //nolint:dupword // a list of steps
		t.Errorf("the ledger has %s, want no refusal, since all calls ran", got)
	}
	if s := dataOf(t, proofs[0]); !strings.Contains(s, `"verdict":"not enforced"`) || !strings.Contains(s, `"result":"done"`) {
		t.Errorf("the first call is recorded as %s", s)
	}
}

// TestRecord_HasInputThatRan records the input that ran if another hook changed it after this one evaluated the call.
func TestRecord_HasInputThatRan(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	governtest.RunHook(t, h, governtest.BashBefore("s1", "t1", "ls"))
	governtest.RunHook(t, h, governtest.BashAfter("s1", "t1", "touch a.txt", governtest.SuccessOutput))
	governtest.Flush(t, h)
	proofs := readLedger(t, n)
	if got := summarize(proofs); got != "computing=done" {
		t.Fatalf("the ledger has %s", got)
	}
	checkDigest(t, h, proofs[0], `{"command":"touch a.txt"}`)
	if r := governtest.LogLines(t, h)[0]; r.Ran.Command != "touch a.txt" || r.Command != "ls" {
		t.Errorf("the log has %+v, want both commands", r)
	}
	if s := dataOf(t, proofs[0]); !strings.Contains(s, `"input_changed":true`) {
		t.Errorf("the result does not say that the input changed: %s", s)
	}

	// A rule forbids the changed input. It ran anyway, so the ledger must not say that it was refused.
	governtest.RunHook(t, h, governtest.BashBefore("s1", "t2", "ls"))
	governtest.RunHook(t, h, governtest.BashAfter("s1", "t2", governtest.DeniedCommand, governtest.SuccessOutput))
	governtest.Flush(t, h)
	if got := summarize(readLedger(t, n)); got != "computing=done suspended" {
		t.Errorf("after a harmful change the ledger has %s", got)
	}
	if row := rowsOf(readLedger(t, n))[1]; !strings.Contains(row.Message, "ran unchecked") || row.ClaimedRule == "" {
		t.Errorf("the harmful change has the row %+v, want its rule, and that it ran unchecked", row)
	}
}

// TestRecord_KeepsLookalikeCallsApart tries orders of events in which two calls look like one.
func TestRecord_KeepsLookalikeCallsApart(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	for _, test := range []struct {
		name   string
		id     string
		events string // "+" asks about a command and "-" reports its result; a second word names another asker
	}{
		{"an id returns after each turn", "1", "+ls, end, +ls, end, +ls"},
		{"an id returns after its result", "1", "+ls, -ls, +ls"},
		{"an id returns after a long time", "1", "+ls, overdue, +ls"},
		{"two agents have one id", "1", "+ls, +ls agent, -ls, -ls agent"},
		{"two processes have one id", "1", "+ls, +ls process, -ls, -ls process"},
		{"equal calls have no result", "", "+ls, +ls, +ls"},
		{"equal calls run beside another", "", "+ls, +ls, +pwd, -ls, -ls"},
		{"an equal call begins before the last is submitted", "", "+ls, -ls, +ls, flush"},
	} {
		h := newManualHome(t, n.URL)
		other := governtest.Reopen(t, h)
		other.OwnCalls()
		other.Outbox().Served.Store(true)

		for event := range strings.SplitSeq(test.events+", end, flush", ", ") {
			event, asker, _ := strings.Cut(event, " ")
			c, through := governtest.ListCall(t), h
			c.ID = test.id
			c.Input, _ = policy.ParseInput(fmt.Appendf(nil, `{"command":%q}`, event[1:]))
			switch asker {
			case "agent":
				c.Agent = "other"
			case "process":
				through = other
			}

			switch {
			case event == "end":
				check.NoError(t, h.End(t.Context(), record.Session{Agent: governtest.Bot, ID: c.Session}))
			case event == "flush":
				governtest.Flush(t, h)
			case event == "overdue":
				record.New(h.Home).StoreOverdue(t.Context(), time.Now().Add(2*record.OverdueAfter))
			case event[0] == '+':
				through.Before(t.Context(), c)
			default:
				check.NoError(t, through.After(t.Context(), c, govern.Result{}))
			}
		}

		if got, want := listedCalls(t, h), strings.Count(test.events, "+"); len(strings.Fields(got)) != want {
			t.Errorf("%s: the region lists %q, want %d calls", test.name, got, want)
		}
	}
}

// TestRecord_FailingChecksCostNoReputation uses the default constitution, with its breaker.
func TestRecord_FailingChecksCostNoReputation(t *testing.T) {
	check.E2E(t)

	const red, command = 300, "go test ./... | tail"
	n, err := nodetest.Start(t.Context())
	check.NoError(t, err)
	defer func() { check.NoError(t, n.Stop()) }()

	h := governtest.NewHome(t, n.URL)
	for i := range red + 3 {
		id, output := fmt.Sprint("t", i), `{"exit_code":1,"stdout":"--- FAIL: TestCart"}`
		if i == red-1 {
			output = `"--- FAIL: TestCart"` // without an exit code
		} else if i >= red {
			output = `{"exit_code":0}` // and two repeats
		}
		if s := governtest.RunHookAs(t, h, agentcli.Codex, governtest.BashBefore("s", id, command)); s.Decision() != "" {
			t.Fatalf("call %d: %+v, want no decision", i, s)
		}
		governtest.RunHookAs(t, h, agentcli.Codex, governtest.BashAfter("s", id, command, output))
	}

	governtest.Flush(t, h)
	proofs := readLedger(t, n)
	if got, want := summarize(proofs), strings.Repeat("computing=failed ", red-1)+"computing=returned "+strings.Repeat("computing=done ", 2)+"computing=done"; got != want {
		t.Fatalf("the ledger has %s, want %d failed calls and 3 others", got, red)
	}
	if text := dataOf(t, proofs[2]); !strings.Contains(text, `"previous":"failed"`) || strings.Contains(text, "TestCart") {
		t.Errorf("a red result is recorded as %s, want a failed observation without the output", text)
	}
	if r := governtest.LogLines(t, h)[red-1]; r.Result != store.ResultReturned || r.Wasted != "failed check" {
		t.Errorf("the log has %+v, want that red output only marks the call as wasted", r)
	}
	check.Equal(t, proofs[red].data["previous"], nil)

	c := h.Connect(client.Config{})
	defer c.Close()

	if a, err := c.Agent(t.Context(), h.AgentID(agentcli.Codex)); err != nil || a.Reputation != reputation.Clean().Reputation {
		t.Errorf("the agent's record is %+v, %v; want its full reputation", a, err)
	}

	// The trace comes from the index, which follows the ledger in the background.
	var trace *wire.Trace
	isIndexed := check.Within(check.Patience, func() bool {
		trace, err = c.Trace(t.Context(), proofs[0].session, 0)
		return err == nil && trace.Total.Calls == red+3 && trace.Total.Wasted == red+2
	})
	if !isIndexed {
		t.Errorf("the trace is %+v, %v; want one call that was not wasted", trace, err)
	}
}

func TestStoreOverdue_RecordsCallWithoutResultOnce(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newManualHome(t, n.URL)
	denialReason(t, h)

	for _, step := range []struct {
		after time.Duration
		want  string
	}{
		{0, ""},
		{2 * record.OverdueAfter, "computing"},
		{4 * record.OverdueAfter, "computing"},
		{2 * record.OverdueKept, "computing"},
	} {
		record.New(h.Home).StoreOverdue(t.Context(), time.Now().Add(step.after))
		governtest.Flush(t, h)
		if got := summarize(readLedger(t, n)); got != step.want {
			t.Errorf("%v after the call, the ledger has %q, want %q", step.after, got, step.want)
		}
	}
	var left []store.Pending
	governtest.UpdateStore(t, h, func(tx *store.Tx) { left = tx.AllPending() })
	if len(left) > 0 {
		t.Errorf("the calls %v are still pending, want none", left)
	}
}

// TestEnd_RecordsRefusalFromTranscript says "No" to the question of Claude Code, which sends no event then.
func TestEnd_RecordsRefusalFromTranscript(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	transcript := filepath.Join(t.TempDir(), "s1.jsonl")
	denials := map[string]string{
		"t1": `"toolDenialByPerson":true`,
		"t2": `"permissionDecision":{"decision":"reject"}`,
		"t3": `"toolCallEnded":"stopped_during_run"`,
	}
	for call, denial := range denials {
		before := strings.Replace(governtest.BashBefore("s1", call, "ls "+call), "/t.jsonl", transcript, 1)
		if s := governtest.RunHook(t, h, before); s.Decision() != "" {
			t.Fatalf("the call %s gets %+v, want no opinion", call, s)
		}

		line := fmt.Sprintf(`{"message":{"content":[{"type":"tool_result","tool_use_id":%q}]},"toolDenialKind":"user-rejected",%s}`+"\n", call, denial)
		f, err := os.OpenFile(transcript, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.WriteString(line); err != nil {
			t.Fatal(err)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}

		for range 2 { // the second one finds nothing
			governtest.RunHook(t, h, governtest.StopEvent("s1"))
		}
	}

	results := map[string]string{}
	for _, r := range governtest.LogLines(t, h) {
		results[r.Command] = r.Result
	}

	if fmt.Sprint(results) != "map[ls t1:refused ls t2:blocked ls t3:]" {
		t.Errorf("the log has the results %v", results)
	}

	governtest.RunHook(t, h, governtest.StopEvent("s1"))
	governtest.Flush(t, h)

	var ledgers []string
	for _, p := range readLedger(t, n) {
		if meta, _ := p.data["meta"].(map[string]any); meta["log"] != nil {
			ledgers = append(ledgers, fmt.Sprint(p.to, " ", meta["result"]))
		}
	}

	slices.Sort(ledgers)
	check.Equal(t, ledgers, []string{"computing <nil>", "suspended blocked", "suspended refused"})
}

// TestCompareLog_DetectsChangedResultOfApprovedCall changes the result of a call whose proof was made before it ran.
func TestCompareLog_DetectsChangedResultOfApprovedCall(t *testing.T) {
	check.E2E(t)

	for result, event := range map[string]string{
		store.ResultDone: governtest.BashAfter("s1", "t2", governtest.AskedCommand, governtest.SuccessOutput),
	} {
		n := startRegion(t)
		h := governtest.NewHome(t, n.URL)
		approve(t, n, h, governtest.MustHold(t, h, governtest.BashBefore("s1", "t1", governtest.AskedCommand)), true)
		governtest.RunHook(t, h, governtest.BashBefore("s1", "t2", governtest.AskedCommand))
		governtest.RunHook(t, h, event)
		governtest.Flush(t, h)
		proofs := func(yield func(record.Entry, error) bool) {
			for _, p := range slices.Backward(readLedger(t, n)) {
				if data, err := pci.FromGo(p.data); !yield(record.Entry{At: time.Now(), Data: data}, err) {
					return
				}
			}
		}
		if same, differ, err := record.New(h.Home).CompareLog(proofs); same != 2 || len(differ) != 0 || err != nil {
			t.Errorf("%s: %d calls are the same, %v differ (%v); want 2 and none", result, same, differ, err)
		}

		h.Store.Log(&store.LogLine{ID: governtest.LogLines(t, h)[1].ID, Result: store.ResultFailed})
		if _, differ, err := record.New(h.Home).CompareLog(proofs); len(differ) != 1 || differ[0].What != "result" || err != nil {
			t.Errorf("after %s was changed to failed, %v differ (%v); want the result", result, differ, err)
		}
	}
}

func TestVerdict_CallThatRanBeforeNewRuleIsDeniedButDone(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newManualHome(t, n.URL)
	governtest.RunCall(t, h, governtest.ListCall(t))
	governtest.Flush(t, h)

	runModelCall(t, h, "s1")
	adoptDocument(t, n, func(d *federation.Document) {
		rule := effect.Rule{
			Name:     "silent",
			Decision: effect.Deny,
			Match:    effect.Match{Does: []effect.Verb{"send"}},
			Message:  "No.",
		}
		d.Constitution.Rules = append(d.Constitution.Rules, rule)
	})
	governtest.Flush(t, h)

	want := strings.Repeat("denied:done ", 2) + "allowed:done"
	if got, tokens := listedCalls(t, h), tokensIn(readLedger(t, n)); got != want || tokens != responseTokens {
		t.Errorf("the region lists %q with %d tokens, want the request as done under each constitution, with %d",
			got, tokens, responseTokens)
	}
}

func TestBudget_DeniesFurtherCallsOfTurn(t *testing.T) {
	check.E2E(t)

	n := startRegion(t, nanoBudget)
	h := newManualHome(t, n.URL)
	allowed := make(chan *policy.Call, 20)
	var parallel sync.WaitGroup
	for i := range cap(allowed) {
		call := governtest.CallFromEvent(t, governtest.BashBefore("s", fmt.Sprint(i), "make"))
		call.Agent = governtest.Bot
		parallel.Go(func() {
			if h.Before(t.Context(), call).Verdict == effect.Allow {
				allowed <- call
			}
		})
	}
	parallel.Wait()
	close(allowed)
	if len(allowed) != 7 {
		t.Fatalf("%d parallel calls may run, want 7", len(allowed))
	}

	// A repeated question about an allowed call costs nothing.
	for call := range allowed {
		governtest.RunCall(t, h, call)
	}
	if got := governtest.RunHook(t, h, governtest.BashBefore("s", "late", "make")); !strings.Contains(got.Reason(), "budget of 7 calls") {
		t.Errorf("a further call gets %+v, want a denial that names the budget", got)
	}

	governtest.RunHook(t, h, `{"session_id":"s","cwd":"/home/ada/shop","hook_event_name":"UserPromptSubmit","prompt":"Go on."}`)
	governtest.RunCall(t, h, governtest.CallFromEvent(t, governtest.BashBefore("s", "next", "make")))
	governtest.Flush(t, h)
	if got := summarize(readLedger(t, n)); strings.Contains(got, "!") || reputationOf(t, h) != reputation.Clean().Reputation {
		t.Errorf("the ledger has %q with reputation %v, want no denial and no loss", got, reputationOf(t, h))
	}
}

func TestBudget_CallThatRanBeforeReductionIsRecorded(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newManualHome(t, n.URL)
	for range 7 {
		governtest.RunCall(t, h, governtest.ListCall(t))
	}
	governtest.Flush(t, h)
	if got := readLedger(t, n)[0].data["tier"]; got != "mega" {
		t.Errorf("the session of a process has the tier %v, want mega", got)
	}

	governtest.RunCall(t, h, governtest.ListCall(t))
	adoptDocument(t, n, nanoBudget)
	governtest.Flush(t, h)
	if got := summarize(readLedger(t, n)); !strings.Contains(got, "computing=done!BUDGET_EXCEEDED") || gapsOf(t, h) != "" {
		t.Errorf("the ledger has %q with the gaps %q, want the denied call with its result", got, gapsOf(t, h))
	}
}

func TestConversation_IsOnlyInAttachments(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()

	paid, read := keyedRefund(t, "1", 20), keyedRefund(t, "2", 20)
	paid.Context, _ = policy.ParseInput([]byte(`{"customer":"jane.doe"}`))
	read.Tool = "lookup"
	read.Declared = &effect.Declaration{Does: "reads"}
	for _, call := range []*policy.Call{paid, read} {
		governtest.WantVerdict(t, home, call.Tool, call, effect.Allow)
		check.NoError(t, home.After(t.Context(), call, govern.Result{Output: []byte(`"for jane.doe"`)}))
	}
	wantHeld(t, home, keyedRefund(t, "3", 900), "")
	check.NoError(t, home.End(t.Context(), record.Session{Agent: paid.Agent, ID: ticketName}))
	governtest.Flush(t, home)

	for _, proof := range readLedger(t, region.node) {
		if text := fmt.Sprint(proof); strings.Contains(text, "jane") || strings.Contains(text, paid.Key) {
			t.Errorf("the ledger itself has the name, the context, the result or the key: %s", text)
		}
	}

	want := []string{`refund {"customer":"jane.doe"} "for jane.doe" ` + paid.Key, "lookup   " + read.Key}
	check.Eventually(t, check.Patience, fmt.Sprintf("the calls %q and a held one", want), func() bool {
		page, err := region.client.Calls("").List(t.Context(), wire.CallQuery{Session: ticketName})
		check.NoError(t, err)

		var got []string
		for _, call := range page.Calls {
			got = append(got, strings.Join([]string{call.Tool, call.Context, call.Output, call.Key}, " "))
		}
		return len(got) == 3 && slices.Contains(got, want[0]) && slices.Contains(got, want[1])
	})
}

func TestConversation_IsFoundIfNameLooksLikeSecret(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newContainer()

	for _, end := range []string{"Qw7Z", "Lp2X"} {
		name := "ghp_" + "a8F5c3E1b7D9k2Mx6Rt4Vn0YhJ3sW9uB" + end
		call := keyedRefund(t, "1", 20)
		call.Conversation = name
		call.Key = call.KeyFor("bot")
		governtest.RunCall(t, home, call)

		var page *wire.CallPage
		check.Eventually(t, check.Patience, "the call index", func() bool {
			var err error
			page, err = region.client.Calls("").List(t.Context(), wire.CallQuery{Session: name})
			return err == nil && len(page.Calls) > 0
		})
		if len(page.Calls) != 1 || page.Calls[0].Conversation != wire.HashedName(name) {
			t.Errorf("the conversation %q has the calls %+v, want one with a hashed name", name, page.Calls)
		}
	}
}

// Gemini CLI and Copilot send no call IDs.
func TestQueueForOldRegion_KeepsLateResultFromLaterCall(t *testing.T) {
	home := startRegionWithRules(t, asksLarge).newWorkstation()
	earlier := governtest.ShellCall(t, "", "make private")
	later := governtest.ShellCall(t, "", "git diff")

	governtest.WantVerdict(t, home, "the earlier call", earlier, effect.Allow)
	check.NoError(t, record.New(home.Home).QueueForOldRegion(t.Context()))
	governtest.WantVerdict(t, home, "the later call", later, effect.Allow)
	check.NoError(t, home.After(t.Context(), earlier, govern.Result{}))
	check.NoError(t, home.After(t.Context(), later, govern.Result{}))

	var results []string
	for _, line := range governtest.LogLines(t, home) {
		results = append(results, line.Command+": "+line.Result)
	}
	check.Equal(t, results, []string{"make private: done", "git diff: done"})
}

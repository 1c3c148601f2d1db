package integration_test

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

// TestApproval_SingleUseRunsOneCall denies a call until a person has signed an approval, which is valid for one call.
func TestApproval_SingleUseRunsOneCall(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	described := func(call, description string) string {
		return governtest.ToolEvent("PreToolUse",
			"s1", "Bash", call, `"tool_input":{"command":"`+governtest.AskedCommand+`","description":"`+description+`"}`)
	}
	w := governtest.MustHold(t, h, described("t1", "Reset"))
	if again := governtest.MustHold(t, h, described("t2", "Reset the work tree")); again.ID != w.ID {
		t.Errorf("the same call waits as %s and %s", w.ID, again.ID)
	}

	approve(t, n, h, w, true)
	if s := governtest.RunHook(t, h, described("t3", "Reset")); s.Stdout != "{}\n" {
		t.Fatalf("after the approval: %+v, want no opinion", s)
	}

	governtest.RunHook(t, h, governtest.BashAfter("s1", "t3", governtest.AskedCommand, governtest.SuccessOutput))
	governtest.MustHold(t, h, described("t4", "Reset"))

	governtest.Flush(t, h)
	var approved []recordedProof
	for _, p := range readLedger(t, n) {
		if strings.Contains(p.session, "-ahead-") {
			approved = append(approved, p)
		}
	}

	if got := summarize(approved); got != "computing terminated=done" || approved[1].data["previous"] != "done" || approved[0].data["approval"] != w.Call {
		t.Errorf("the approved call is recorded as %s", got)
	}

	records := governtest.LogLines(t, h)
	if r := records[1]; r.Approval != w.Call || r.Result != store.ResultDone || r.Decision != effect.Ask {
		t.Errorf("the log has %+v, want an approved call that was done", r)
	}
}

// TestApproval_TimeLimitedRunsRepeatedCalls checks that an approval with a time limit is valid for repeated calls.
func TestApproval_TimeLimitedRunsRepeatedCalls(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	approve(t, n, h, governtest.MustHold(t, h, governtest.BashBefore("s1", "t1", governtest.AskedCommand)), false)
	for _, call := range []string{"t2", "t3"} {
		if s := governtest.RunHook(t, h, governtest.BashBefore("s1", call, governtest.AskedCommand)); s.Stdout != "{}\n" {
			t.Errorf("%s: %+v, want no opinion", call, s)
		}
	}

	governtest.MustHold(t, h, governtest.BashBefore("s1", "t4", governtest.AskedCommand+" HEAD~1"))
}

// TestApproval_RunsOneOfConcurrentEqualCalls repeats an approved call many times at once, and again after the files of
// the approval were put back.
func TestApproval_RunsOneOfConcurrentEqualCalls(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	w := governtest.MustHold(t, h, governtest.BashBefore("s1", "t0", governtest.AskedCommand))
	approve(t, n, h, w, true)
	kept, err := os.ReadFile(h.Approvals().PendingPath(w.ID))
	if err != nil {
		t.Fatal(err)
	}

	var passed atomic.Int32
	var all sync.WaitGroup
	for i := range 12 {
		all.Go(func() {
			if s := governtest.RunHook(t, h, governtest.BashBefore("s1", fmt.Sprintf("t%d", i+1), governtest.AskedCommand)); s.Stdout == "{}\n" {
				passed.Add(1)
			}
		})
	}

	all.Wait()
	if err := os.WriteFile(h.Approvals().PendingPath(w.ID), kept, homefile.FileMode); err != nil {
		t.Fatal(err)
	}
	if s := governtest.RunHook(t, h, governtest.BashBefore("s1", "t13", governtest.AskedCommand)); s.Decision() != "deny" || passed.Load() != 1 {
		t.Errorf("%d of 12 equal calls passed, and after the approval was put back: %+v; want 1 and a denial",
			passed.Load(), s)
	}
}

func TestApproval_RunsOnceOnAnyInstance(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	first, second, third := region.newContainer(), region.newContainer(), region.newContainer()

	id := wantHeld(t, first, refundOf(t, 900), "bizra approve")
	governtest.Flush(t, first)
	for _, home := range []*governtest.Home{first, first, second} {
		wantHeld(t, home, refundOf(t, 900), id)
	}
	if steps := region.countSteps(first, second); steps != 1 || len(governtest.LogLines(t, first)) != 1 {
		t.Errorf("four attempts made %d entries and %d lines, want one of each", steps, len(governtest.LogLines(t, first)))
	}
	if copies := first.Glob("waiting", "*"); len(copies) > 0 {
		t.Errorf("a container keeps %v, want no copy", copies)
	}

	region.approve(first, id)
	ofAnother := refundOf(t, 900)
	ofAnother.Context = governtest.NewCall(t, "", `{"user":"eve"}`).Input
	wantHeld(t, second, ofAnother, "")
	wantHeld(t, second, refundOf(t, 901), "")
	if runs := countConcurrentRuns(t, refundOf(t, 900), second, second, third, third); runs != 1 {
		t.Errorf("one approval ran %d calls", runs)
	}

	// The instance that has paid held its other call as a repeat, and that request binds all instances.
	id = wantHeld(t, first, refundOf(t, 900), earlierMayRun)
	if state := region.findRequest(first, id).State; state != outcome.RequestPending {
		t.Errorf("a further run is %s, want that it asks again", state)
	}
}

// TestApproval_IsUsedOnceByRepeatsWithSameID repeats a waiting call with its id, as frameworks do that pause for a
// person.
func TestApproval_IsUsedOnceByRepeatsWithSameID(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	c := governtest.ShellCall(t, "t1", governtest.AskedCommand)
	w, err := h.Approvals().PendingCall(governtest.CallIDOf(h.Before(t.Context(), c).Approval))
	check.NoError(t, err)
	approve(t, n, h, w, true)
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			if d := h.Before(t.Context(), c); d.Verdict != effect.Allow || d.Message()+d.Warning != "" {
				t.Errorf("after the approval: %+v", d)
			}
		})
	}

	all.Wait()
	check.NoError(t, governtest.Reopen(t, h).After(t.Context(), c, govern.Result{}), h.After(t.Context(), governtest.ShellCall(t, "t2", "ls"), govern.Result{}))
	governtest.Flush(t, h)
	governtest.WantRecords(t, h, 0, governtest.AskedCommand+":ask:", governtest.AskedCommand+":ask:done", "ls::done")
	if used := slices.DeleteFunc(readLedger(t, n), func(p recordedProof) bool { return p.data["approval"] != w.Call }); len(used) != 1 {
		t.Errorf("%d proofs use the approval, want 1", len(used))
	}
	if d := h.Before(t.Context(), c); d.Verdict != effect.Deny || governtest.CallIDOf(d.Approval) != w.ID {
		t.Errorf("after the call has run: %+v, want it to wait for a new approval", d)
	}
}

// A chain that spends an approval reaches the region twice. The call runs once.
func TestApproval_IsUsedOnceByResubmittedChain(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	m := newBatchProxy(t, n)
	h := governtest.NewHome(t, m.url)
	w := governtest.MustHold(t, h, governtest.BashBefore("s", "t1", governtest.AskedCommand))
	approve(t, n, h, w, true)
	_, seen := readLedgerFrom(t, n, 1<<40)
	m.interceptNext(func(lines [][]byte) []byte {
		m.forward(lines)
		return m.forward(lines)
	})
	if s := governtest.RunHook(t, h, governtest.BashBefore("s", "t2", governtest.AskedCommand)); s.Stdout != "{}\n" {
		t.Fatalf("after the approval: %+v, want no opinion", s)
	}

	wantSessions(t, n, seen, []string{"computing#t2"}, "before the call runs")
	if s := governtest.RunHookAs(t, h, agentcli.Claude, governtest.BashBefore("s", "t3", governtest.AskedCommand)); s.Decision() != "deny" || !strings.Contains(s.Reason(), "bizra approve") {
		t.Errorf("a second use: %+v, want that it waits again", s)
	}
}

func TestApproval_IsBoundToConversation(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	workstation := region.newWorkstation()

	for asking, resuming := range map[*governtest.Home]*governtest.Home{workstation: workstation, region.newContainer(): region.newContainer()} {
		region.approve(asking, wantHeld(t, asking, refundInConversation(t, "alice", ""), ""))
		wantHeld(t, resuming, refundInConversation(t, "", ""), "")

		ofBob := region.findRequest(resuming, wantHeld(t, resuming, refundInConversation(t, "bob", ""), ""))
		region.mustAccept(region.client.Reject(t.Context(), ofBob, "not for Bob", client.Operator(region.node.Operator)))
		wantFinalDenial(t, asking, refundInConversation(t, "bob", ""), "not for Bob")
		wantHeld(t, asking, refundInConversation(t, "carol", ""), "")

		if runs := countConcurrentRuns(t, refundInConversation(t, "alice", ""), resuming, resuming); runs != 1 {
			t.Errorf("Alice's approval ran %d calls in her conversation, want 1", runs)
		}
	}
}

func TestApproval_IgnoresDescriptionOfDisclosedCommand(t *testing.T) {
	region := startRegionWithRules(t, `{name: all, ask: {tool: Bash}}`)
	home := region.newWorkstation()
	check.NoError(t, home.Configure(func(c *settings.Config) { c.Record = settings.RecordFull }))
	home = governtest.Reopen(t, home)

	id := wantHeld(t, home, governtest.NewCall(t, "Bash", `{"command":"make <a","description":"Build"}`), "")
	if request := region.findRequest(home, id); !request.Disclosed {
		t.Fatalf("the request is %+v, want that the region has its input", request)
	}

	region.approve(home, id)
	repeated := governtest.NewCall(t, "Bash", `{"command":"make <a","description":"Compile"}`)
	governtest.WantVerdict(t, governtest.Reopen(t, home), "the approved command", repeated, effect.Allow)
}

// TestApproval_DoesNotCoverChangedTool also checks what the log and the proof say about a declared tool.
func TestApproval_DoesNotCoverChangedTool(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	shop, _ := governtest.MakeTwoProjects(t)
	settle := func(amount, declared, definition string) *policy.Call {
		c := governtest.NewCall(t, "settle", `{"amount":`+amount+`}`)
		c.Dir = shop
		c.Declared = &effect.Declaration{Does: "messages"}
		c.Definition = definition
		if declared == "other" {
			c.Declared = &effect.Declaration{Does: "messages", Arguments: map[string]string{"q": "sql"}}
		}
		return c
	}

	w, err := h.Approvals().PendingCall(governtest.CallIDOf(h.Before(t.Context(), settle("5", "", "v1")).Approval))
	check.NoError(t, err)
	approve(t, n, h, w, false)
	operator, err1 := client.New(client.Config{URLs: []string{n.URL}})
	s, err2 := h.Approvals().NewStanding(w.Rule, w.RealProject, w.ToolVersion)
	check.NoError(t, err1, err2)
	for _, amount := range []string{"5", "6"} { // the call's own approval, then a standing one
		governtest.WantVerdict(t, h, "the same tool", settle(amount, "", "v1"), effect.Allow)
		governtest.WantVerdict(t, h, "another definition", settle(amount, "", "v2"), effect.Deny)
		governtest.WantVerdict(t, h, "another declaration", settle(amount, "other", "v1"), effect.Deny)
		if amount == "5" {
			check.NoError(t, h.Approvals().ApproveStanding(s, func(g client.Grant) (string, error) {
				r, err := operator.Approve(t.Context(), g, client.Operator(n.Operator))
				check.NoError(t, err)
				return "", r.Err()
			}))
		}
	}

	if r := governtest.LogLines(t, h)[0]; r.Declared == nil || r.Declared.Does != "messages" || r.Definition != "v1" || fmt.Sprint(r.Effects) != "[send a message]" {
		t.Errorf("the log has %+v", r)
	}
	if !slices.ContainsFunc(readLedger(t, n), func(p recordedProof) bool {
		meta := fmt.Sprint(p.data["meta"])
		return p.data["approval"] == w.Call && strings.Contains(meta, "definition:v1") && strings.Contains(meta, "does:messages")
	}) {
		t.Error("no proof of the approved call has its declaration and its definition")
	}
}

// newSignedWorkstation returns a home whose approver has signed the default rules.
func newSignedWorkstation(t *testing.T, n *nodetest.Node) *governtest.Home {
	t.Helper()
	home, key := governtest.NewSignedHome(t, settings.Enforce)
	check.NoError(t, home.Configure(func(c *settings.Config) { c.Nodes = []string{n.URL} }))
	check.NoError(t, home.Sign(key, nil, settings.SettingNodes))
	return home
}

// newVerifiedContainer returns a home whose invitation had the rules of [fsmtest.Rules], which the node's do not
// follow.
func newVerifiedContainer(t *testing.T, n *nodetest.Node) *governtest.Home {
	t.Helper()
	reported, err := governtest.NewHome(t, n.URL).Refresh(t.Context())
	check.NoError(t, err)

	open := func(d *federation.Document) { d.Constitution.Limits.OpenRegistration = true }
	agent := settings.Standalone{
		AgentID:  "bot",
		Key:      fsmtest.Key("bot"),
		URL:      n.URL,
		Client:   &http.Client{},
		Region:   reported.Region,
		Document: fsmtest.New(1, 1, fsmtest.Rules, open).Document,
	}
	home, err := governtest.OpenStandalone(t.Context(), t.TempDir()+"/volume", agent)
	check.NoError(t, err)
	return home
}

// TestApproval_IsRequiredByLocalRulesAlone uses a region that would accept the call without any approval.
func TestApproval_IsRequiredByLocalRulesAlone(t *testing.T) {
	check.E2E(t)

	asking := func(r effect.Rule) bool { return r.Decision == effect.Ask }
	every := func(effect.Rule) bool { return true }

	for name, c := range map[string]struct {
		open    func(*testing.T, *nodetest.Node) *governtest.Home
		removed func(effect.Rule) bool // from the region's rules
		rule    string
	}{
		"signed rules":   {newSignedWorkstation, asking, "uncommitted-work"},
		"verified rules": {newVerifiedContainer, asking, "edits"},
		"verified rules, and the region has none": {newVerifiedContainer, every, "edits"},
	} {
		t.Run(name, func(t *testing.T) {
			node := startRegion(t, func(d *federation.Document) {
				d.Constitution.Rules = slices.DeleteFunc(slices.Clone(d.Constitution.Rules), c.removed)
			})
			home := c.open(t, node)
			_, err := home.Refresh(t.Context())
			check.NoError(t, err)

			attempt := func() govern.Decision {
				call := governtest.CallFromEvent(t, governtest.BashBefore("s", store.NewID(), governtest.AskedCommand))
				call.Agent = "bot"
				return home.Before(t.Context(), call)
			}
			wantWaiting := func(when string) string {
				decision := attempt()
				if decision.Approval == "" || decision.Rule != c.rule {
					t.Fatalf("%s: %+v, want that the call waits because of %s", when, decision, c.rule)
				}
				return decision.Approval
			}

			connectToRegion(t, node).approve(home, wantWaiting("at first"))
			if decision := attempt(); decision.Verdict != effect.Allow {
				t.Fatalf("after a signature: %+v, want that the call runs", decision)
			}
			records := governtest.LogLines(t, home)
			signer := client.Operator(node.Operator).AgentID
			if got := records[len(records)-1].Approver; got != signer {
				t.Errorf("the log names the approver %q, want %s", got, signer)
			}

			wantWaiting("after the approval was used")
		})
	}
}

func TestApproval_PaymentNeedsInputButNoArguments(t *testing.T) {
	region := startRegionWithRules(t, `{name: payments, ask: {what: money}}`)
	home := region.newWorkstation()
	wantFinalDenial(t, home, governtest.NewCall(t, "refund_payment", "null"), "empty or unreadable")

	id := wantHeld(t, home, governtest.NewCall(t, "refund_payment", "{}"), "")
	region.approve(home, id)
	governtest.WantVerdict(t, home, "the approved payment", governtest.NewCall(t, "refund_payment", "{}"), effect.Allow)
}

// TestPromptApproval_HasResultOnlyIfCallRan responds with "ask" if a user is there, and records a result only if the call ran.
func TestPromptApproval_HasResultOnlyIfCallRan(t *testing.T) {
	check.E2E(t)

	t.Setenv("CLAUDE_CODE_SESSION_ATTENDED", "1") // as Claude Code sets it for its hooks
	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	registerAttended(t, h, n, "claude-code")
	attended := func(event string) string { return strings.Replace(event, governtest.UnattendedMode, "default", 1) }
	for _, call := range []string{"t1", "t2"} {
		if s := governtest.RunHook(t, h, attended(governtest.BashBefore("s1", call, governtest.AskedCommand))); s.Decision() != "ask" || !strings.Contains(s.Reason(), governtest.AskedCommand) {
			t.Errorf("%+v, want a question about %s", s, governtest.AskedCommand)
		}
	}

	governtest.RunHook(t, h, attended(governtest.BashAfter("s1", "t1", governtest.AskedCommand, governtest.SuccessOutput)))
	governtest.RunHook(t, h, governtest.StopEvent("s1")) // the user refused t2
	governtest.Flush(t, h)
	proofs := readLedger(t, n)
	if got := summarize(proofs); got != "computing=done terminated suspended" {
		t.Fatalf("the ledger has %s", got)
	}
	if proofs[0].data["approval"] != outcome.ApprovalPrompt {
		t.Errorf("the approved call: %s, want approval %q", dataOf(t, proofs[0]), outcome.ApprovalPrompt)
	}

	records := governtest.LogLines(t, h)
	if len(records) != 2 || records[0].Approval != outcome.ApprovalPrompt || records[0].Result != store.ResultDone || records[1].Result != "" {
		t.Errorf("the log has %+v and %+v, want one approved call", records[0], records[1])
	}
}

func TestPromptApproval_IsNotEnoughForNamedApproverOrDenyingLimit(t *testing.T) {
	region := startRegionWithRules(t,
		`{name: all, ask: {tool: "*"}}`,
		`{name: owner, ask: {tool: a}, by: owner}`,
		`{name: team, ask: {tool: b}, by: "team:finance"}`,
		`{name: hard, deny: {tool: c}, above: {limit: 9, per: day}}`,
		`{name: soft, ask: {tool: d}, above: {limit: 9, per: day}}`,
	)
	home := region.newWorkstation()
	registerAttended(t, home, region.node, governtest.Bot)

	wantHeld(t, home, promptable(governtest.NewCall(t, "a", `{}`)), "Ask the user")
	wantHeld(t, home, promptable(governtest.NewCall(t, "b", `{}`)), "until team finance approves it")
	wantHeld(t, home, promptable(governtest.NewCall(t, "c", `{}`)), "Ask the user")
	governtest.WantVerdict(t, home, "under a limit that asks", promptable(governtest.NewCall(t, "d", `{}`)), effect.Ask)

	shop, _ := governtest.MakeTwoProjects(t)
	if _, err := home.Approvals().NewStanding("team", shop, ""); err == nil {
		t.Error("a team's rule can be approved always")
	}
}

func TestPromptApproval_RequiresAttendedAgent(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newManualHome(t, n.URL)
	call := governtest.BashCall(t, governtest.AskedCommand)
	call.CanAsk = true
	h.Outbox().Served.Store(false)
	if got := h.Before(t.Context(), call); got.Verdict != effect.Deny || got.Approval == "" {
		t.Errorf("an unattended agent gets %+v, want that it waits for a signature", got)
	}
	governtest.Flush(t, h)

	registerAttended(t, h, n, governtest.Bot)
	h.Outbox().Served.Store(true)
	if got := h.Before(t.Context(), call); got.Verdict != effect.Ask {
		t.Fatalf("an attended agent gets %+v, want a question", got)
	}
	if got := reputationOf(t, h); got != reputation.Clean().Reputation {
		t.Errorf("after a question, the reputation is %v, want no loss", got)
	}

	// The record of the prompt approval goes to a region in which the agent is not attended.
	other := startRegion(t)
	_, err := h.Move(t.Context(), "a", "a", func(c *settings.Config) { c.Nodes = []string{other.URL} })
	check.NoError(t, err, h.After(t.Context(), call, govern.Result{}))
	governtest.Flush(t, h)
	if proofs := readLedger(t, other); summarize(proofs) != "suspended" || proofs[0].meta("approval") != outcome.ApprovalPrompt {
		t.Errorf("the other region has %+v, want a stand-in that mentions the prompt approval", proofs)
	}
}

func checkOnly(call *policy.Call) *policy.Call {
	call.CheckOnly = true
	return call
}

func TestCheckOnly_FilesRequestButUsesNoApproval(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)

	for _, home := range []*governtest.Home{region.newWorkstation(), region.newContainer()} {
		region.approve(home, wantHeld(t, home, checkOnly(refundInConversation(t, "alice", "")), ""))

		before := region.countSteps(home)
		for range 2 {
			governtest.WantVerdict(t, home, "a check of an approved call", checkOnly(refundInConversation(t, "alice", "")), effect.Allow)
			governtest.WantVerdict(t, home, "a check of a small refund", checkOnly(refundOf(t, 5)), effect.Allow)
		}
		if added := region.countSteps(home) - before; added != 0 {
			t.Errorf("the checks added %d steps to the ledger, want none", added)
		}

		if runs := countConcurrentRuns(t, refundInConversation(t, "alice", ""), home, home); runs != 1 {
			t.Errorf("after the checks, the approval ran %d calls, want 1", runs)
		}
	}
}

func TestCheckOnly_DoesNotCountTowardLimit(t *testing.T) {
	home := startRegionWithRules(t, `{name: once, ask: {tool: refund}, above: {limit: 1, per: day}}`).newWorkstation()

	for range 2 {
		if got := home.Before(t.Context(), checkOnly(refundOf(t, 5))); got.Verdict != effect.Deny || got.Approval != "" {
			t.Fatalf("a check under a limit gets %+v, want neither an allow nor a request", got)
		}
	}
	governtest.WantVerdict(t, home, "the first call after the checks", refundOf(t, 5), effect.Allow)

	wantHeld(t, home, refundOf(t, 6), "")
	wantHeld(t, home, checkOnly(refundOf(t, 6)), "")
}

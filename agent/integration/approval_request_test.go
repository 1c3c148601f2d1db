package integration_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRequest_RecordsEachWaitingSessionOnce(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	workstation, container := region.newWorkstation(), region.newContainer()
	inSession := func(session string) *policy.Call {
		call := refundOf(t, 900)
		call.Session = session
		call.ID = store.NewID()
		return call
	}

	id := wantHeld(t, workstation, inSession("a"), "")
	request := region.findRequest(workstation, id)
	for _, session := range []string{"a", "b", "b", "a", "b"} {
		wantHeld(t, workstation, inSession(session), wire.RequestName(request.Call, request.Entry))
	}
	if steps := region.countSteps(workstation); steps != 2 || len(governtest.LogLines(t, workstation)) != 2 {
		t.Fatalf("two sessions made %d entries and %d lines, want two of each", steps, len(governtest.LogLines(t, workstation)))
	}
	if now := region.findRequest(workstation, id); now.Entry != request.Entry {
		t.Errorf("the request is in entry %d, want still in %d", now.Entry, request.Entry)
	}

	for _, line := range governtest.LogLines(t, workstation) {
		attachments, err := region.client.Attachments(t.Context(), fmt.Sprint(*line.Proofs[0].Index), "")
		if asked := line.Session == "a"; (len(attachments) > 0) != asked || (line.Awaits != "") != asked {
			t.Errorf("session %s waits for %q with %d attachments (%v), want both only in the request",
				line.Session, line.Awaits, len(attachments), err)
		}
	}

	region.approve(workstation, id)
	governtest.RunCall(t, workstation, inSession("b"))
	region.wantListed(workstation, "held", "recorded", "allowed")

	// The approval is used up, and the next request counts the sessions anew.
	id = wantHeld(t, workstation, inSession("b"), earlierMayRun)
	wantHeld(t, workstation, inSession("a"), governtest.CallIDOf(id))
	if lines := len(governtest.LogLines(t, workstation)); lines != 5 {
		t.Errorf("the log has %d lines, want two for each request and one for the run", lines)
	}

	// A container and a named conversation only poll.
	before := region.countSteps(workstation)
	for _, session := range []string{"c", "d"} {
		wantHeld(t, container, inSession(session), "")
		resumed := inSession(session)
		resumed.Conversation = "ticket-7"
		wantHeld(t, workstation, resumed, "")
	}
	if added := region.countSteps(workstation, container) - before; added != 2 {
		t.Errorf("two requests made %d entries", added)
	}
}

func TestRequest_ShowsArgumentsWithoutSecrets(t *testing.T) {
	region := startRegionWithRules(t, asksLarge, `{name: huge, ask: {tool: refund}, when: "args.amount > 1000", by: "team:finance"}`)
	workstation, container := region.newWorkstation(), region.newContainer()

	long := strings.Repeat("word ", 8000)
	call := func(amount int, token string) *policy.Call {
		const input = `{"amount":%d,"order":9007199254740991,"password":"hunter2hunter2","note":"%s\n%s\npassword=\"Xk29fjLq0zPw\""}`
		return governtest.NewCall(t, "refund", fmt.Sprintf(input, amount, long, token))
	}

	if text := region.findRequest(workstation, wantHeld(t, workstation, call(900, governtest.LeakedToken), "")).Text; text != "" {
		t.Errorf("without a team's rule, a workstation sent %.80s", text)
	}

	for home, amount := range map[*governtest.Home]int{workstation: 9000, container: 900} {
		id := wantHeld(t, home, call(amount, governtest.LeakedToken), "")
		details, err := region.findRequest(home, id).Details()
		check.NoError(t, err)

		shown := strings.Replace(string(details.Args), long, "LONG", 1)
		isWhole := strings.Contains(shown, "LONG") && strings.Contains(shown, "9007199254740991")
		if !isWhole || strings.Contains(shown, governtest.LeakedToken[8:]) || strings.Contains(shown, "hunter2") {
			t.Errorf("the approver reads %.300s, want all but the secrets", shown)
		}
		if governtest.IsSameRequest(wantHeld(t, home, call(amount, governtest.LeakedToken+"x"), ""), id) {
			t.Error("a call with another secret has the same id")
		}
	}
}

func TestRequest_RejectionIsFinal(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	workstation := region.newWorkstation()

	for asking, repeating := range map[*governtest.Home]*governtest.Home{workstation: workstation, region.newContainer(): region.newContainer()} {
		id := wantHeld(t, asking, refundOf(t, 900), "")
		request := region.findRequest(asking, id)
		region.mustAccept(region.client.Reject(t.Context(), request, "refunded in May", client.Operator(region.node.Operator)))

		withdrawn := refundOf(t, 900)
		withdrawn.Rejected = true
		wantFinalDenial(t, repeating, withdrawn, "application")
		wantFinalDenial(t, repeating, refundOf(t, 900), "refunded in May")
		if asking == workstation {
			wantFinalDenial(t, workstation, promptable(refundOf(t, 900)), "refunded in May")
		}

		if now := region.findRequest(repeating, id); now.State != outcome.RequestRejected || now.Entry != request.Entry {
			t.Errorf("after the repeats, the request is %+v, want the rejected one", now)
		}
	}
}

func TestRequest_Expires(t *testing.T) {
	region := startRegionWithRules(t, `{name: soon, ask: {tool: refund}, within: 1s}`)
	home := region.newContainer()

	id := wantHeld(t, home, refundOf(t, 900), "")
	check.Eventually(t, check.Patience, "the request expires", func() bool {
		return region.findRequest(home, id).State == outcome.RequestExpired
	})
	wantFinalDenial(t, home, refundOf(t, 900), "The approval request for this call expired")
}

func TestRequest_StaysPendingWhileRegionIsDown(t *testing.T) {
	region := startRegionWithRules(t, asksLarge, `{name: mails, deny: {tool: mail}, above: {limit: 1, per: day}}`)
	home := region.newWorkstation()
	region.approve(home, wantHeld(t, home, refundOf(t, 700), ""))
	region.approve(home, wantHeld(t, home, refundOf(t, 800), ""))
	check.NoError(t, region.node.Down())

	const silent = ". The region is not responding. Try again later."
	id := wantHeld(t, home, refundOf(t, 900), silent)
	wantHeld(t, home, refundOf(t, 900), silent)
	wantHeld(t, home, refundOf(t, 700), silent)
	if items := governtest.OutboxLen(t, home); items != 1 {
		t.Errorf("%d records wait, want only the new request", items)
	}

	withdrawn := refundOf(t, 800)
	withdrawn.Rejected = true
	wantFinalDenial(t, home, withdrawn, "application")
	wantFinalDenial(t, home, governtest.NewCall(t, "mail", `{}`), silent)
	governtest.RunCall(t, home, refundOf(t, 20))

	check.NoError(t, region.node.Up(t.Context()))
	region.approve(home, id)
	governtest.RunCall(t, home, refundOf(t, 900))
	governtest.RunCall(t, home, refundOf(t, 700))
	governtest.RunCall(t, home, governtest.NewCall(t, "mail", `{}`)) // the denied one has not counted
	wantHeld(t, home, refundOf(t, 800), "")
}

func TestRequest_IsNotResentAfterRegionDeniesIt(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newWorkstation()
	governtest.RunCall(t, home, refundOf(t, 20))
	governtest.Flush(t, home)

	policy, err := region.client.Policy(t.Context())
	check.NoError(t, err)
	off := effect.Rule{Name: "region/off", Decision: effect.Deny, Match: effect.Match{Tool: []string{"refund"}}}
	replace, err := operate.ReplaceRegionRules(policy, &constitution.Layer{Rules: []effect.Rule{off}})
	check.NoError(t, err)
	region.mustAccept(replace.Submit(t.Context(), region.client, client.Operator(region.node.Operator)))

	call := refundOf(t, 900)
	home.Before(t.Context(), call) // the workstation does not know the new rule yet
	governtest.Flush(t, home)
	wantFinalDenial(t, home, call, "region/off")

	before := region.countSteps(home)
	wantFinalDenial(t, home, call, "region/off")
	if added := region.countSteps(home) - before; added != 0 {
		t.Errorf("a repeat added %d entries", added)
	}
}

// TestRequest_SurvivesRenamingOfMachine renames the machine while one call waits and another runs.
func TestRequest_SurvivesRenamingOfMachine(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := governtest.NewHome(t, n.URL)
	id := governtest.MustHold(t, h, governtest.BashBefore("s1", "t1", governtest.AskedCommand)).ID
	governtest.RunHook(t, h, governtest.BashBefore("s1", "t2", "ls"))
	if _, err := h.Move(t.Context(), "a", "a", func(c *settings.Config) { c.Name = "ada-vm2" }); err != nil {
		t.Fatal(err)
	}

	governtest.RunHook(t, h, governtest.BashAfter("s1", "t2", "ls", governtest.SuccessOutput))
	w, err := h.Approvals().PendingCall(governtest.CallIDOf(id))
	if err != nil || w.AgentID != "ada-vm2.claude-code" {
		t.Fatalf("the waiting call is %+v (%v), want one of the new agent", w, err)
	}

	approve(t, n, h, governtest.MustHold(t, h, governtest.BashBefore("s1", "t1", governtest.AskedCommand)), true) // the new agent asks again
	if s := governtest.RunHook(t, h, governtest.BashBefore("s1", "t3", governtest.AskedCommand)); s.Stdout != "{}\n" {
		t.Errorf("after the approval: %+v, want no opinion", s)
	}
}

func TestRequest_IsNotLoggedAsApprovedByUserIfAnotherOperatorSigned(t *testing.T) {
	check.E2E(t)

	node := startRegion(t)
	home := governtest.NewHome(t, node.URL)
	request := governtest.MustHold(t, home, governtest.BashBefore("s1", "t1", governtest.AskedCommand))

	approve(t, node, home, request, true)
	governtest.RunHook(t, home, governtest.BashBefore("s1", "t2", governtest.AskedCommand))

	lines := governtest.LogLines(t, home)
	retry := lines[len(lines)-1]
	check.Equal(t, retry.Approver, outcome.OperatorID(node.Operator.Public()))
	check.Equal(t, retry.ApprovedBy, "")
}

func TestRequest_EndsWhenBreakerCloses(t *testing.T) {
	check.E2E(t)

	node := startRegion(t, func(d *federation.Document) { d.Constitution.Breaker = settings.DefaultPolicy().Breaker })
	home := newManualHome(t, node.URL)
	for range 40 {
		home.Before(t.Context(), governtest.BashCall(t, governtest.DeniedCommand))
	}
	governtest.Flush(t, home)

	id := wantHeld(t, home, governtest.BashCall(t, "make"), "breaker")
	connectToRegion(t, node).findRequest(home, id)
	kept, err := home.Approvals().PendingCall(governtest.CallIDOf(id))
	check.NoError(t, err)

	submitAsOperator(t, home, node, operate.ResetAgent(home.AgentID(governtest.Bot), ""))
	governtest.RunCall(t, home, governtest.BashCall(t, "make"))
	if request, err := home.Approvals().State(t.Context(), kept); err != nil || request.State != "" {
		t.Errorf("the call has run, and its request is %q (%v), want none", request.State, err)
	}
}

// The result of the first run is ignored, but that run must still use up its approval.
func TestQueueForOldRegion_RequiresNewApprovalForNextRun(t *testing.T) {
	check.E2E(t)

	region := startRegionWithRules(t, `{name: notes, ask: {tool: mcp__shop__note}}`)
	home := region.newWorkstation()
	_, call := governtest.CallAtTwoIntegrations(t, "adapter", "note")
	region.approve(home, wantHeld(t, home, call, "notes"))
	governtest.WantVerdict(t, home, "the approved call", call, effect.Allow)

	check.NoError(t, record.New(home.Home).QueueForOldRegion(t.Context()))
	check.NoError(t, governtest.Reopen(t, home).After(t.Context(), call, govern.Result{}))

	governtest.WantVerdict(t, home, "the next run", call, effect.Deny)
}

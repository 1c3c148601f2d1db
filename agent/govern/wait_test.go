package govern_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// testRegion is a region as its operator sees it, who shares no file with the agents.
type testRegion struct {
	t        *testing.T
	node     *nodetest.Node
	client   *client.Client
	document *federation.Document
}

func connectToRegion(t *testing.T, node *nodetest.Node) *testRegion {
	t.Helper()
	connection, err := client.New(client.Config{URLs: []string{node.URL}})
	check.NoError(t, err)
	t.Cleanup(connection.Close)
	return &testRegion{t: t, node: node, client: connection}
}

// startRegionWithRules starts a region that has only some rules, and knows that refund pays.
func startRegionWithRules(t *testing.T, rules ...string) *testRegion {
	t.Helper()
	check.E2E(t)

	text := "version: 4\ntools: {refund: {does: pays}}\nrules: [" + strings.Join(rules, ", ") + "]\n"
	parsed, err := constitution.Parse([]byte(text))
	check.NoError(t, err)
	region := connectToRegion(t, startRegion(t, func(document *federation.Document) {
		document.Constitution.Rules = parsed.Rules
		document.Constitution.Tools = parsed.Tools
	}))

	policy, err := region.client.Policy(t.Context())
	check.NoError(t, err)
	canonical, err := region.client.DocumentText(t.Context(), policy.DocumentDigest)
	check.NoError(t, err)
	region.document, err = federation.Parse(canonical)
	check.NoError(t, err)
	return region
}

func (r *testRegion) newWorkstation() *Home {
	home := newHome(r.t, r.node.URL)
	_, err := home.Refresh(r.t.Context())
	check.NoError(r.t, err)
	return home
}

// newContainer returns a container with its own folder. Package attach tests replicas with their own keys.
func (r *testRegion) newContainer() *Home { return r.newContainerThrough(http.DefaultTransport) }

func (r *testRegion) newContainerThrough(network http.RoundTripper) *Home {
	home, err := openStandalone(r.t.Context(), r.t.TempDir()+"/volume", settings.Standalone{
		AgentID:  "bot",
		Key:      fsmtest.Key("bot"),
		CallKey:  []byte("of the invitation"),
		URL:      r.node.URL,
		Client:   &http.Client{Transport: network},
		Region:   r.document.Regions[0].Name,
		Document: r.document,
	})
	check.NoError(r.t, err)
	r.t.Cleanup(home.Store.Close)

	_, err = home.Refresh(r.t.Context())
	check.NoError(r.t, err)
	return home
}

func (r *testRegion) findRequest(home *Home, id string) *wire.Request {
	r.t.Helper()
	flush(r.t, home)
	found, err := r.client.Inbox(r.t.Context(), client.InboxQuery{Call: callIDOf(id)})
	if err != nil || len(found) != 1 {
		r.t.Fatalf("the inbox has %+v under %q (%v), want one request", found, id, err)
	}
	return &found[0]
}

func (r *testRegion) mustAccept(receipt *outcome.Receipt, err error) {
	r.t.Helper()
	check.NoError(r.t, err)
	check.NoError(r.t, receipt.Err())
}

func (r *testRegion) approve(home *Home, id string) {
	r.t.Helper()
	grant := client.GrantFor(r.findRequest(home, id), time.Now().Add(time.Hour))
	r.mustAccept(r.client.Approve(r.t.Context(), grant, client.Operator(r.node.Operator)))
}

// countSteps returns how many proofs in the ledger are about a call.
func (r *testRegion) countSteps(homes ...*Home) int {
	r.t.Helper()
	for _, home := range homes {
		flush(r.t, home)
	}
	return len(slices.DeleteFunc(readLedger(r.t, r.node), func(p recordedProof) bool { return p.data["tool"] == nil }))
}

// wantListed checks the sorted decisions of the calls that the region lists, and that the log agrees with the ledger.
func (r *testRegion) wantListed(home *Home, want ...string) {
	r.t.Helper()
	flush(r.t, home)

	var got []string
	defer func() { r.t.Logf("the region lists %q", got) }()
	check.Eventually(r.t, check.Patience, fmt.Sprintf("the region lists %q", want), func() bool {
		list, err := r.client.Calls("").List(r.t.Context(), wire.CallQuery{Agent: home.AgentID("bot")})
		check.NoError(r.t, err)
		got = nil
		for _, call := range list.Calls {
			got = append(got, string(call.Verdict))
		}
		slices.Sort(got)
		return slices.Equal(got, slices.Sorted(slices.Values(want)))
	})
	r.wantLogAgrees(home)
}

func (r *testRegion) wantLogAgrees(home *Home) {
	r.t.Helper()
	proofs, _ := readLedgerFrom(r.t, r.node, 0)
	_, differ, err := record.New(home.Home).CompareLog(func(yield func(record.Entry, error) bool) {
		for _, proof := range slices.Backward(proofs) {
			if data, err := pci.FromGo(proof.data); !yield(record.Entry{At: time.Now(), Data: data}, err) {
				return
			}
		}
	})
	if len(differ) > 0 || err != nil {
		r.t.Errorf("the log differs from the ledger in %+v (%v)", differ, err)
	}
}

func refundOf(t *testing.T, amount any) *policy.Call {
	t.Helper()
	return newCall(t, "refund", fmt.Sprintf(`{"amount":%v}`, amount))
}

func clickable(call *policy.Call) *policy.Call {
	call.CanAsk = true
	return call
}

func wantHeld(t *testing.T, home *Home, call *policy.Call, because string) (id string) {
	t.Helper()
	got := home.Before(t.Context(), call)
	if got.Verdict != effect.Deny || got.Approval == "" || !strings.Contains(got.Message(), because) {
		t.Fatalf("%.80s gets %+v, want that it waits with %q", call.Input.Canonical(), got, because)
	}
	return got.Approval
}

func wantFinalDenial(t *testing.T, home *Home, call *policy.Call, because string) {
	t.Helper()
	got := home.Before(t.Context(), call)
	if got.Verdict != effect.Deny || got.Approval != "" || !strings.Contains(got.Message(), because) {
		t.Fatalf("%.80s gets %+v, want a denial with %q", call.Input.Canonical(), got, because)
	}
}

// countConcurrentRuns makes a call in each home at the same time, and returns how many may run.
func countConcurrentRuns(t *testing.T, call *policy.Call, homes ...*Home) int32 {
	t.Helper()
	var runs atomic.Int32
	var all sync.WaitGroup
	for _, home := range homes {
		own := *call
		own.ID = store.NewID()
		all.Go(func() {
			if home.Before(t.Context(), &own).Verdict == effect.Allow {
				runs.Add(1)
			}
		})
	}
	all.Wait()
	return runs.Load()
}

const asksLarge = `{name: large, ask: {tool: refund}, when: "args.amount > 100"}`

func TestApproval_RunsOnceOnAnyInstance(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	first, second, third := region.newContainer(), region.newContainer(), region.newContainer()

	id := wantHeld(t, first, refundOf(t, 900), "bizra approve")
	flush(t, first)
	for _, home := range []*Home{first, first, second} {
		wantHeld(t, home, refundOf(t, 900), id)
	}
	if steps := region.countSteps(first, second); steps != 1 || len(logLines(t, first)) != 1 {
		t.Errorf("four attempts made %d entries and %d lines, want one of each", steps, len(logLines(t, first)))
	}
	if copies := first.Glob("waiting", "*"); len(copies) > 0 {
		t.Errorf("a container keeps %v, want no copy", copies)
	}

	region.approve(first, id)
	ofAnother := refundOf(t, 900)
	ofAnother.Context = newCall(t, "", `{"user":"eve"}`).Input
	wantHeld(t, second, ofAnother, "")
	wantHeld(t, second, refundOf(t, 901), "")
	if runs := countConcurrentRuns(t, refundOf(t, 900), second, second, third, third); runs != 1 {
		t.Errorf("one approval ran %d calls", runs)
	}

	wantHeld(t, first, refundOf(t, 900), callIDOf(id))
	if state := region.findRequest(first, id).State; state != outcome.RequestPending {
		t.Errorf("a further run is %s, want that it asks again", state)
	}
}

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
		wantHeld(t, workstation, inSession(session), id)
	}
	if steps := region.countSteps(workstation); steps != 2 || len(logLines(t, workstation)) != 2 {
		t.Fatalf("two sessions made %d entries and %d lines, want two of each", steps, len(logLines(t, workstation)))
	}
	if now := region.findRequest(workstation, id); now.Entry != request.Entry {
		t.Errorf("the request is in entry %d, want still in %d", now.Entry, request.Entry)
	}

	for _, line := range logLines(t, workstation) {
		attachments, err := region.client.Attachments(t.Context(), fmt.Sprint(*line.Proofs[0].Index), "")
		if asked := line.Session == "a"; (len(attachments) > 0) != asked || (line.Awaits != "") != asked {
			t.Errorf("session %s waits for %q with %d attachments (%v), want both only in the request",
				line.Session, line.Awaits, len(attachments), err)
		}
	}

	region.approve(workstation, id)
	runCall(t, workstation, inSession("b"))
	region.wantListed(workstation, "held", "recorded", "allowed")

	// The approval is used up, and the next request counts the sessions anew.
	wantHeld(t, workstation, inSession("b"), callIDOf(id))
	wantHeld(t, workstation, inSession("a"), callIDOf(id))
	if lines := len(logLines(t, workstation)); lines != 5 {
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
		return newCall(t, "refund", fmt.Sprintf(input, amount, long, token))
	}

	if text := region.findRequest(workstation, wantHeld(t, workstation, call(900, leakedToken), "")).Text; text != "" {
		t.Errorf("without a team's rule, a workstation sent %.80s", text)
	}

	for home, amount := range map[*Home]int{workstation: 9000, container: 900} {
		id := wantHeld(t, home, call(amount, leakedToken), "")
		details, err := region.findRequest(home, id).Details()
		check.NoError(t, err)

		shown := strings.Replace(string(details.Args), long, "LONG", 1)
		isWhole := strings.Contains(shown, "LONG") && strings.Contains(shown, "9007199254740991")
		if !isWhole || strings.Contains(shown, leakedToken[8:]) || strings.Contains(shown, "hunter2") {
			t.Errorf("the approver reads %.300s, want all but the secrets", shown)
		}
		if wantHeld(t, home, call(amount, leakedToken+"x"), "") == id {
			t.Error("a call with another secret has the same id")
		}
	}
}

func TestRequest_RejectionIsFinal(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	workstation := region.newWorkstation()

	for asking, repeating := range map[*Home]*Home{workstation: workstation, region.newContainer(): region.newContainer()} {
		id := wantHeld(t, asking, refundOf(t, 900), "")
		request := region.findRequest(asking, id)
		region.mustAccept(region.client.Reject(t.Context(), request, "refunded in May", client.Operator(region.node.Operator)))

		withdrawn := refundOf(t, 900)
		withdrawn.Rejected = true
		wantFinalDenial(t, repeating, withdrawn, "application")
		wantFinalDenial(t, repeating, refundOf(t, 900), "refunded in May")
		if asking == workstation {
			wantFinalDenial(t, workstation, clickable(refundOf(t, 900)), "refunded in May")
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
	if items := outboxLen(t, home); items != 1 {
		t.Errorf("%d records wait, want only the new request", items)
	}

	withdrawn := refundOf(t, 800)
	withdrawn.Rejected = true
	wantFinalDenial(t, home, withdrawn, "application")
	wantFinalDenial(t, home, newCall(t, "mail", `{}`), silent)
	runCall(t, home, refundOf(t, 20))

	check.NoError(t, region.node.Up(t.Context()))
	region.approve(home, id)
	runCall(t, home, refundOf(t, 900))
	runCall(t, home, refundOf(t, 700))
	runCall(t, home, newCall(t, "mail", `{}`)) // the denied one has not counted
	wantHeld(t, home, refundOf(t, 800), "")
}

func TestClick_IsNotEnoughForNamedApproverOrDenyingLimit(t *testing.T) {
	region := startRegionWithRules(t,
		`{name: all, ask: {tool: "*"}}`,
		`{name: owner, ask: {tool: a}, by: owner}`,
		`{name: team, ask: {tool: b}, by: "team:finance"}`,
		`{name: hard, deny: {tool: c}, above: {limit: 9, per: day}}`,
		`{name: soft, ask: {tool: d}, above: {limit: 9, per: day}}`,
	)
	home := region.newWorkstation()
	registerAttended(t, home, region.node, bot)

	wantHeld(t, home, clickable(newCall(t, "a", `{}`)), "Ask the user")
	wantHeld(t, home, clickable(newCall(t, "b", `{}`)), "team finance")
	wantHeld(t, home, clickable(newCall(t, "c", `{}`)), "Ask the user")
	wantVerdict(t, home, "under a limit that asks", clickable(newCall(t, "d", `{}`)), effect.Ask)

	shop, _ := makeTwoProjects(t)
	if _, err := home.Approvals().NewStanding("team", shop, ""); err == nil {
		t.Error("a team's rule can be approved always")
	}
}

// avoidMidnight waits for the next day of UTC if the period of a daily limit could end during a test.
func avoidMidnight() {
	const day = 24 * time.Hour
	if left := time.Until(time.Now().Truncate(day).Add(day)); left < 2*time.Minute {
		<-time.After(left)
	}
}

const dailyLimit = `{name: daily, deny: {tool: refund}, above: {sum: amount, limit: 250, per: day}}`

func TestLimit_HoldsAcrossInstances(t *testing.T) {
	avoidMidnight()
	region := startRegionWithRules(t, dailyLimit, asksLarge, `{name: models, deny: {tool: model}, above: {limit: 1, per: day}}`)
	first, second := region.newContainer(), region.newContainer()
	region.approve(first, wantHeld(t, first, refundOf(t, 200), ""))

	if runs := countConcurrentRuns(t, refundOf(t, 100), first, first, first, second, second, second); runs != 2 {
		t.Errorf("%d refunds of 100 ran under a limit of 250", runs)
	}
	wantFinalDenial(t, first, refundOf(t, 200), "200 of 250")
	wantFinalDenial(t, first, refundOf(t, -100), "daily")

	last := refundOf(t, 50)
	wantVerdict(t, first, "the rest", last, effect.Allow)
	runCall(t, first, last) // a repeat counts once
	wantFinalDenial(t, first, last, "250 of 250")

	wantModelCallAllowed(t, first, "the first request to a model", promptTo(models.Edge, "hello"), true)
	wantModelCallAllowed(t, second, "the second", promptTo(models.Edge, "hello"), false)
}

func TestLimit_RequiresApprovalWhenExceeded(t *testing.T) {
	avoidMidnight()
	region := startRegionWithRules(t, dailyLimit, `{name: many, ask: {tool: refund}, above: {limit: 1, per: day}}`)
	home := region.newWorkstation()
	runCall(t, home, refundOf(t, 100))

	id := wantHeld(t, home, refundOf(t, 100), "1 of 1")
	before := region.countSteps(home)
	wantHeld(t, home, refundOf(t, 100), "many")
	if added := region.countSteps(home) - before; added != 0 {
		t.Errorf("a repeat added %d entries", added)
	}

	wantFinalDenial(t, home, refundOf(t, 200), "daily")
	region.wantListed(home, "allowed", "held", "held", "denied") // the region held the call before the guard asked

	region.approve(home, id)
	runCall(t, home, refundOf(t, 100))
	wantFinalDenial(t, home, refundOf(t, 100), "200 of 250")
}

func TestRequest_IsNotResentAfterRegionDeniesIt(t *testing.T) {
	region := startRegionWithRules(t, asksLarge)
	home := region.newWorkstation()
	runCall(t, home, refundOf(t, 20))
	flush(t, home)

	policy, err := region.client.Policy(t.Context())
	check.NoError(t, err)
	off := effect.Rule{Name: "region/off", Decision: effect.Deny, Match: effect.Match{Tool: []string{"refund"}}}
	replace, err := operate.ReplaceRegionRules(policy, &constitution.Layer{Rules: []effect.Rule{off}})
	check.NoError(t, err)
	region.mustAccept(replace.Submit(t.Context(), region.client, client.Operator(region.node.Operator)))

	call := refundOf(t, 900)
	home.Before(t.Context(), call) // the workstation does not know the new rule yet
	flush(t, home)
	wantFinalDenial(t, home, call, "region/off")

	before := region.countSteps(home)
	wantFinalDenial(t, home, call, "region/off")
	if added := region.countSteps(home) - before; added != 0 {
		t.Errorf("a repeat added %d entries", added)
	}
}

func TestGatewayThenSDK_ShareApprovalAndLimit(t *testing.T) {
	avoidMidnight()
	region := startRegionWithRules(t, asksLarge, dailyLimit)
	service := region.newWorkstation()
	program := reopen(t, service)

	written := func(tool string, amount int) *policy.Call {
		call := refundOf(t, amount)
		call.Tool = tool
		call.Agent = "token"
		call.Session = "of the token"
		call.Event = policy.EventGateway
		return call
	}
	typed := func(tool string, amount int) *policy.Call {
		call := newCall(t, tool, fmt.Sprintf(`{"amount":%d.0,"currency":"EUR"}`, amount))
		call.Defaults = []string{"currency"}
		return call
	}

	for _, tool := range []string{"quote", "refund"} {
		passed := written(tool, 100)
		wantVerdict(t, service, "at the gateway", passed, effect.Allow)
		own := typed(tool, 100)
		wantVerdict(t, program, "in the SDK", own, effect.Allow)
		runCall(t, program, own)
		reportFailureAtGateway(t, service, passed)
	}
	flush(t, service)
	wantRecords(t, service, 0, "quote amount=100:allow:done", "refund amount=100:allow:done")

	region.approve(service, wantHeld(t, service, written("refund", 150), ""))
	wantVerdict(t, service, "with the approval and the rest of the limit", written("refund", 150), effect.Allow)

	chosen, elsewhere := typed("refund", 150), typed("refund", 150)
	chosen.Defaults = nil
	elsewhere.Dir = "/another/program"
	for _, other := range []*policy.Call{chosen, elsewhere, typed("refund", 151)} {
		wantHeld(t, program, other, "")
	}

	// An agent writes that the gateway has passed another amount.
	larger := *refundOf(t, 240)
	larger.Event = policy.EventGateway
	arguments := newAttempt(t, service, &larger).Pending.Arguments
	updateStore(t, service, func(tx *store.Tx) {
		forged := decodePendingCalls(t, tx.PendingOffered("refund"))[0]
		forged.Record = "forged"
		forged.Arguments = arguments

		var request approval.Request
		check.NoError(t, json.Unmarshal(forged.Request, &request))
		request.Text = []byte(`{"amount":240}`)
		forged.Request = homefile.Marshal(&request)

		forged.Data.Amounts["amount"] = 240 * effect.AmountUnit
		forgePendingCall(tx, forged)
	})
	forgedFor, inquiry := newInquiry(t, program, typed("refund", 240))
	if sharesApproval(t, forgedFor, inquiry) {
		t.Error("a forged pending call lets another amount share the approval")
	}

	if runs := countConcurrentRuns(t, typed("refund", 150), program, program, service, service); runs != 1 {
		t.Errorf("the gateway's approval ran %d calls of the SDK, want 1", runs)
	}
}

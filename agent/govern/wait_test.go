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

// desk is a region as its operator sees it, who shares no file with the agents.
type desk struct {
	t        *testing.T
	node     *nodetest.Node
	region   *client.Client
	document *federation.Document
}

func deskOf(t *testing.T, node *nodetest.Node) *desk {
	t.Helper()
	region, err := client.New(client.Config{URLs: []string{node.URL}})
	succeed(t, err)
	t.Cleanup(region.Close)
	return &desk{t: t, node: node, region: region}
}

// deskWith starts a region that has only some rules, and knows that refund pays.
func deskWith(t *testing.T, rules ...string) *desk {
	t.Helper()
	check.E2E(t)

	text := "version: 4\ntools: {refund: {does: pays}}\nrules: [" + strings.Join(rules, ", ") + "]\n"
	parsed, err := constitution.Parse([]byte(text))
	succeed(t, err)
	d := deskOf(t, region(t, func(document *federation.Document) {
		document.Constitution.Rules = parsed.Rules
		document.Constitution.Tools = parsed.Tools
	}))

	policy, err := d.region.Policy(t.Context())
	succeed(t, err)
	canonical, err := d.region.DocumentText(t.Context(), policy.DocumentDigest)
	succeed(t, err)
	d.document, err = federation.Parse(canonical)
	succeed(t, err)
	return d
}

func (d *desk) workstation() *testHome {
	home := newHome(d.t, d.node.URL)
	_, err := home.Refresh(d.t.Context())
	succeed(d.t, err)
	return home
}

// replica returns a container with its own folder. Package attach tests replicas with their own keys.
func (d *desk) replica() *testHome { return d.replicaThrough(http.DefaultTransport) }

func (d *desk) replicaThrough(network http.RoundTripper) *testHome {
	home, err := openAlone(d.t.Context(), d.t.TempDir()+"/volume", settings.Standalone{
		AgentID:  "bot",
		Key:      fsmtest.Key("bot"),
		CallKey:  []byte("of the invitation"),
		URL:      d.node.URL,
		Client:   &http.Client{Transport: network},
		Region:   d.document.Regions[0].Name,
		Document: d.document,
	})
	succeed(d.t, err)
	d.t.Cleanup(home.Store.Close)

	_, err = home.Refresh(d.t.Context())
	succeed(d.t, err)
	return home
}

func (d *desk) request(home *testHome, id string) *wire.Request {
	d.t.Helper()
	flush(d.t, home)
	found, err := d.region.Inbox(d.t.Context(), client.InboxQuery{Call: callIDOf(id)})
	if err != nil || len(found) != 1 {
		d.t.Fatalf("the inbox has %+v under %q (%v), want one request", found, id, err)
	}
	return &found[0]
}

func (d *desk) accepted(receipt *outcome.Receipt, err error) {
	d.t.Helper()
	succeed(d.t, err)
	succeed(d.t, receipt.Err())
}

func (d *desk) approve(home *testHome, id string) {
	d.t.Helper()
	grant := client.GrantFor(d.request(home, id), time.Now().Add(time.Hour))
	d.accepted(d.region.Approve(d.t.Context(), grant, client.Operator(d.node.Operator)))
}

// steps returns how many proofs in the ledger are about a call.
func (d *desk) steps(homes ...*testHome) int {
	d.t.Helper()
	for _, home := range homes {
		flush(d.t, home)
	}
	return len(slices.DeleteFunc(ledger(d.t, d.node), func(p recordedProof) bool { return p.data["tool"] == nil }))
}

// wantListed checks the sorted decisions of the calls that the region lists, and that the log agrees with the ledger.
func (d *desk) wantListed(home *testHome, want ...string) {
	d.t.Helper()
	flush(d.t, home)

	var got []string
	defer func() { d.t.Logf("the region lists %q", got) }()
	check.Eventually(d.t, check.Patience, fmt.Sprintf("the region lists %q", want), func() bool {
		list, err := d.region.Calls("").List(d.t.Context(), wire.CallQuery{Agent: home.AgentID("bot")})
		succeed(d.t, err)
		got = nil
		for _, call := range list.Calls {
			got = append(got, string(call.Verdict))
		}
		slices.Sort(got)
		return slices.Equal(got, slices.Sorted(slices.Values(want)))
	})
	d.wantLogAgrees(home)
}

func (d *desk) wantLogAgrees(home *testHome) {
	d.t.Helper()
	proofs, _ := ledgerFrom(d.t, d.node, 0)
	_, differ, err := record.New(home.Home).CompareLog(func(yield func(record.Entry, error) bool) {
		for _, proof := range slices.Backward(proofs) {
			if data, err := pci.FromGo(proof.data); !yield(record.Entry{At: time.Now(), Data: data}, err) {
				return
			}
		}
	})
	if len(differ) > 0 || err != nil {
		d.t.Errorf("the log differs from the ledger in %+v (%v)", differ, err)
	}
}

func refundOf(t *testing.T, amount any) *policy.Call {
	t.Helper()
	return callOf(t, "refund", fmt.Sprintf(`{"amount":%v}`, amount))
}

func clickable(call *policy.Call) *policy.Call {
	call.CanAsk = true
	return call
}

func wantWait(t *testing.T, home *testHome, call *policy.Call, because string) (id string) {
	t.Helper()
	got := home.Before(t.Context(), call)
	if got.Verdict != effect.Deny || got.Approval == "" || !strings.Contains(got.Message(), because) {
		t.Fatalf("%.80s gets %+v, want that it waits with %q", call.Input.Canonical(), got, because)
	}
	return got.Approval
}

func wantFinalDenial(t *testing.T, home *testHome, call *policy.Call, because string) {
	t.Helper()
	got := home.Before(t.Context(), call)
	if got.Verdict != effect.Deny || got.Approval != "" || !strings.Contains(got.Message(), because) {
		t.Fatalf("%.80s gets %+v, want a denial with %q", call.Input.Canonical(), got, because)
	}
}

// runsAtOnce makes a call in each home at the same time, and returns how many may run.
func runsAtOnce(t *testing.T, call *policy.Call, homes ...*testHome) int32 {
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

func TestAnApprovalRunsOnceOnAnyReplica(t *testing.T) {
	desk := deskWith(t, asksLarge)
	first, second, third := desk.replica(), desk.replica(), desk.replica()

	id := wantWait(t, first, refundOf(t, 900), "bizra approve")
	flush(t, first)
	for _, home := range []*testHome{first, first, second} {
		wantWait(t, home, refundOf(t, 900), id)
	}
	if steps := desk.steps(first, second); steps != 1 || len(logged(t, first)) != 1 {
		t.Errorf("four attempts made %d entries and %d lines, want one of each", steps, len(logged(t, first)))
	}
	if copies := first.Glob("waiting", "*"); len(copies) > 0 {
		t.Errorf("a container keeps %v, want no copy", copies)
	}

	desk.approve(first, id)
	ofAnother := refundOf(t, 900)
	ofAnother.Context = callOf(t, "", `{"user":"eve"}`).Input
	wantWait(t, second, ofAnother, "")
	wantWait(t, second, refundOf(t, 901), "")
	if runs := runsAtOnce(t, refundOf(t, 900), second, second, third, third); runs != 1 {
		t.Errorf("one approval ran %d calls", runs)
	}

	wantWait(t, first, refundOf(t, 900), callIDOf(id))
	if state := desk.request(first, id).State; state != outcome.RequestPending {
		t.Errorf("a further run is %s, want that it asks again", state)
	}
}

func TestEachSessionThatWaitsIsRecordedOnce(t *testing.T) {
	desk := deskWith(t, asksLarge)
	workstation, container := desk.workstation(), desk.replica()
	inSession := func(session string) *policy.Call {
		call := refundOf(t, 900)
		call.Session = session
		call.ID = store.NewID()
		return call
	}

	id := wantWait(t, workstation, inSession("a"), "")
	request := desk.request(workstation, id)
	for _, session := range []string{"a", "b", "b", "a", "b"} {
		wantWait(t, workstation, inSession(session), id)
	}
	if steps := desk.steps(workstation); steps != 2 || len(logged(t, workstation)) != 2 {
		t.Fatalf("two sessions made %d entries and %d lines, want two of each", steps, len(logged(t, workstation)))
	}
	if now := desk.request(workstation, id); now.Entry != request.Entry {
		t.Errorf("the request is in entry %d, want still in %d", now.Entry, request.Entry)
	}

	for _, line := range logged(t, workstation) {
		texts, err := desk.region.Attachments(t.Context(), fmt.Sprint(*line.Proofs[0].Index), "")
		if asked := line.Session == "a"; (len(texts) > 0) != asked || (line.Awaits != "") != asked {
			t.Errorf("session %s waits for %q with %d attachments (%v), want both only in the request",
				line.Session, line.Awaits, len(texts), err)
		}
	}

	desk.approve(workstation, id)
	runCall(t, workstation, inSession("b"))
	desk.wantListed(workstation, "held", "recorded", "allowed")

	// The approval is used up, and the next request counts the sessions anew.
	wantWait(t, workstation, inSession("b"), callIDOf(id))
	wantWait(t, workstation, inSession("a"), callIDOf(id))
	if lines := len(logged(t, workstation)); lines != 5 {
		t.Errorf("the log has %d lines, want two for each request and one for the run", lines)
	}

	// A container and a named conversation only poll.
	before := desk.steps(workstation)
	for _, session := range []string{"c", "d"} {
		wantWait(t, container, inSession(session), "")
		resumed := inSession(session)
		resumed.Conversation = "ticket-7"
		wantWait(t, workstation, resumed, "")
	}
	if added := desk.steps(workstation, container) - before; added != 2 {
		t.Errorf("two requests made %d entries", added)
	}
}

func TestWhatAnApproverReads(t *testing.T) {
	desk := deskWith(t, asksLarge, `{name: huge, ask: {tool: refund}, when: "args.amount > 1000", by: "team:finance"}`)
	workstation, container := desk.workstation(), desk.replica()

	long := strings.Repeat("word ", 8000)
	call := func(amount int, token string) *policy.Call {
		const input = `{"amount":%d,"order":9007199254740991,"password":"hunter2hunter2","note":"%s\n%s\npassword=\"Xk29fjLq0zPw\""}`
		return callOf(t, "refund", fmt.Sprintf(input, amount, long, token))
	}

	if text := desk.request(workstation, wantWait(t, workstation, call(900, leakedToken), "")).Text; text != "" {
		t.Errorf("without a team's rule, a workstation sent %.80s", text)
	}

	for home, amount := range map[*testHome]int{workstation: 9000, container: 900} {
		id := wantWait(t, home, call(amount, leakedToken), "")
		details, err := desk.request(home, id).Details()
		succeed(t, err)

		shown := strings.Replace(string(details.Args), long, "LONG", 1)
		isWhole := strings.Contains(shown, "LONG") && strings.Contains(shown, "9007199254740991")
		if !isWhole || strings.Contains(shown, leakedToken[8:]) || strings.Contains(shown, "hunter2") {
			t.Errorf("the approver reads %.300s, want all but the secrets", shown)
		}
		if wantWait(t, home, call(amount, leakedToken+"x"), "") == id {
			t.Error("a call with another secret has the same id")
		}
	}
}

func TestARejectionIsFinal(t *testing.T) {
	desk := deskWith(t, asksLarge)
	workstation := desk.workstation()

	for asking, repeating := range map[*testHome]*testHome{workstation: workstation, desk.replica(): desk.replica()} {
		id := wantWait(t, asking, refundOf(t, 900), "")
		request := desk.request(asking, id)
		desk.accepted(desk.region.Reject(t.Context(), request, "refunded in May", client.Operator(desk.node.Operator)))

		withdrawn := refundOf(t, 900)
		withdrawn.Rejected = true
		wantFinalDenial(t, repeating, withdrawn, "application")
		wantFinalDenial(t, repeating, refundOf(t, 900), "refunded in May")
		if asking == workstation {
			wantFinalDenial(t, workstation, clickable(refundOf(t, 900)), "refunded in May")
		}

		if now := desk.request(repeating, id); now.State != outcome.RequestRejected || now.Entry != request.Entry {
			t.Errorf("after the repeats, the request is %+v, want the rejected one", now)
		}
	}
}

func TestARequestExpires(t *testing.T) {
	desk := deskWith(t, `{name: soon, ask: {tool: refund}, within: 1s}`)
	home := desk.replica()

	id := wantWait(t, home, refundOf(t, 900), "")
	check.Eventually(t, check.Patience, "the request expires", func() bool {
		return desk.request(home, id).State == outcome.RequestExpired
	})
	wantFinalDenial(t, home, refundOf(t, 900), "The approval request for this call expired")
}

func TestACallWaitsForItsRegion(t *testing.T) {
	desk := deskWith(t, asksLarge, `{name: mails, deny: {tool: mail}, above: {limit: 1, per: day}}`)
	home := desk.workstation()
	desk.approve(home, wantWait(t, home, refundOf(t, 700), ""))
	desk.approve(home, wantWait(t, home, refundOf(t, 800), ""))
	succeed(t, desk.node.Down())

	const silent = ". The region is not responding. Try again later."
	id := wantWait(t, home, refundOf(t, 900), silent)
	wantWait(t, home, refundOf(t, 900), silent)
	wantWait(t, home, refundOf(t, 700), silent)
	if items := waiting(t, home); items != 1 {
		t.Errorf("%d records wait, want only the new request", items)
	}

	withdrawn := refundOf(t, 800)
	withdrawn.Rejected = true
	wantFinalDenial(t, home, withdrawn, "application")
	wantFinalDenial(t, home, callOf(t, "mail", `{}`), silent)
	runCall(t, home, refundOf(t, 20))

	succeed(t, desk.node.Up(t.Context()))
	desk.approve(home, id)
	runCall(t, home, refundOf(t, 900))
	runCall(t, home, refundOf(t, 700))
	runCall(t, home, callOf(t, "mail", `{}`)) // the denied one has not counted
	wantWait(t, home, refundOf(t, 800), "")
}

func TestWhenAClickIsEnough(t *testing.T) {
	d := deskWith(t,
		`{name: all, ask: {tool: "*"}}`,
		`{name: owner, ask: {tool: a}, by: owner}`,
		`{name: team, ask: {tool: b}, by: "team:finance"}`,
		`{name: hard, deny: {tool: c}, above: {limit: 9, per: day}}`,
		`{name: soft, ask: {tool: d}, above: {limit: 9, per: day}}`,
	)
	home := d.workstation()
	attend(t, home, d.node, bot)

	wantWait(t, home, clickable(callOf(t, "a", `{}`)), "Ask the user")
	wantWait(t, home, clickable(callOf(t, "b", `{}`)), "team finance")
	wantWait(t, home, clickable(callOf(t, "c", `{}`)), "Ask the user")
	wantVerdict(t, home, "under a limit that asks", clickable(callOf(t, "d", `{}`)), effect.Ask)

	shop, _ := twoProjects(t)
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

func TestReplicasCannotOverspend(t *testing.T) {
	avoidMidnight()
	desk := deskWith(t, dailyLimit, asksLarge, `{name: models, deny: {tool: model}, above: {limit: 1, per: day}}`)
	first, second := desk.replica(), desk.replica()
	desk.approve(first, wantWait(t, first, refundOf(t, 200), ""))

	if runs := runsAtOnce(t, refundOf(t, 100), first, first, first, second, second, second); runs != 2 {
		t.Errorf("%d refunds of 100 ran under a limit of 250", runs)
	}
	wantFinalDenial(t, first, refundOf(t, 200), "200 of 250")
	wantFinalDenial(t, first, refundOf(t, -100), "daily")

	last := refundOf(t, 50)
	wantVerdict(t, first, "the rest", last, effect.Allow)
	runCall(t, first, last) // a repeat counts once
	wantFinalDenial(t, first, last, "250 of 250")

	wantLeaves(t, first, "the first request to a model", promptTo(models.Edge, "hello"), true)
	wantLeaves(t, second, "the second", promptTo(models.Edge, "hello"), false)
}

func TestAPersonDecidesAboveALimit(t *testing.T) {
	avoidMidnight()
	desk := deskWith(t, dailyLimit, `{name: many, ask: {tool: refund}, above: {limit: 1, per: day}}`)
	home := desk.workstation()
	runCall(t, home, refundOf(t, 100))

	id := wantWait(t, home, refundOf(t, 100), "1 of 1")
	before := desk.steps(home)
	wantWait(t, home, refundOf(t, 100), "many")
	if added := desk.steps(home) - before; added != 0 {
		t.Errorf("a repeat added %d entries", added)
	}

	wantFinalDenial(t, home, refundOf(t, 200), "daily")
	desk.wantListed(home, "allowed", "held", "held", "denied") // the region held the call before the guard asked

	desk.approve(home, id)
	runCall(t, home, refundOf(t, 100))
	wantFinalDenial(t, home, refundOf(t, 100), "200 of 250")
}

func TestARefusedRequestIsNotRepeated(t *testing.T) {
	desk := deskWith(t, asksLarge)
	home := desk.workstation()
	runCall(t, home, refundOf(t, 20))
	flush(t, home)

	policy, err := desk.region.Policy(t.Context())
	succeed(t, err)
	off := effect.Rule{Name: "region/off", Decision: effect.Deny, Match: effect.Match{Tool: []string{"refund"}}}
	replace, err := operate.ReplaceRegionRules(policy, &constitution.Layer{Rules: []effect.Rule{off}})
	succeed(t, err)
	desk.accepted(replace.Submit(t.Context(), desk.region, client.Operator(desk.node.Operator)))

	call := refundOf(t, 900)
	home.Before(t.Context(), call) // the workstation does not know the new rule yet
	flush(t, home)
	wantFinalDenial(t, home, call, "region/off")

	before := desk.steps(home)
	wantFinalDenial(t, home, call, "region/off")
	if added := desk.steps(home) - before; added != 0 {
		t.Errorf("a repeat added %d entries", added)
	}
}

func TestGatewayThenSDK(t *testing.T) {
	avoidMidnight()
	desk := deskWith(t, asksLarge, dailyLimit)
	service := desk.workstation()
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
		call := callOf(t, tool, fmt.Sprintf(`{"amount":%d.0,"currency":"EUR"}`, amount))
		call.Defaults = []string{"currency"}
		return call
	}

	for _, tool := range []string{"quote", "refund"} {
		passed := written(tool, 100)
		wantVerdict(t, service, "at the gateway", passed, effect.Allow)
		own := typed(tool, 100)
		wantVerdict(t, program, "in the SDK", own, effect.Allow)
		runCall(t, program, own)
		resultAtGateway(t, service, passed)
	}
	flush(t, service)
	wantRecords(t, service, 0, "quote amount=100:allow:done", "refund amount=100:allow:done")

	desk.approve(service, wantWait(t, service, written("refund", 150), ""))
	wantVerdict(t, service, "with the approval and the rest of the limit", written("refund", 150), effect.Allow)

	chosen, elsewhere := typed("refund", 150), typed("refund", 150)
	chosen.Defaults = nil
	elsewhere.Dir = "/another/program"
	for _, other := range []*policy.Call{chosen, elsewhere, typed("refund", 151)} {
		wantWait(t, program, other, "")
	}

	// An agent writes that the gateway has passed another amount.
	larger := *refundOf(t, 240)
	larger.Event = policy.EventGateway
	arguments := service.NewAttempt(t, &larger).Pending.Arguments
	change(t, service, func(tx *store.Tx) {
		forged := pendingCalls(t, tx.PendingOffered("refund"))[0]
		forged.Record = "forged"
		forged.Arguments = arguments

		var request approval.Request
		succeed(t, json.Unmarshal(forged.Request, &request))
		request.Text = []byte(`{"amount":240}`)
		forged.Request = homefile.Marshal(&request)

		forged.Data.Amounts["amount"] = 240 * effect.AmountUnit
		forge(tx, forged)
	})
	forgedFor := program.NewAttempt(t, typed("refund", 240))
	if sharesApproval(t, program, forgedFor) {
		t.Error("a forged pending call lets another amount share the approval")
	}

	if runs := runsAtOnce(t, typed("refund", 150), program, program, service, service); runs != 1 {
		t.Errorf("the gateway's approval ran %d calls of the SDK, want 1", runs)
	}
}

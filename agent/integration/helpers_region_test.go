package integration_test

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// startRegion starts a region with one voter and without limits on failing agents.
func startRegion(t testing.TB, change ...func(*federation.Document)) *nodetest.Node {
	t.Helper()
	n, err := nodetest.Start(t.Context(), append([]func(*federation.Document){fsmtest.Lenient}, change...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Stop(); err != nil {
			t.Error(err)
		}
	})

	return n
}

// adoptDocument makes the region adopt a changed document. It may be called from any goroutine.
func adoptDocument(t *testing.T, n *nodetest.Node, change func(*federation.Document)) {
	t.Helper()
	now := fsmtest.New(1, 1)
	now.Document = n.Document
	next := now.Next(change)
	c, err := client.New(client.Config{URLs: []string{n.URL}})
	if err != nil {
		t.Error(err)
		return
	}
	defer c.Close()

	proof := now.Operator("a", time.Now().UnixMilli()).Sign(action.FederationAdopt, next.Adopts(), "", func(d *pci.Draft) {
		d.Nonce = next.Document.Digest()
		d.SNRScore = 1
	})
	r, err := c.Adopt(t.Context(), next.Document.Canonical(), proof.Canonical())
	if err == nil {
		err = r.Err()
	}

	n.Document = next.Document
	if err != nil {
		t.Errorf("adopt a document: %v", err)
	}
}

func submitAsOperator(t *testing.T, h *governtest.Home, n *nodetest.Node, action operate.Action) {
	t.Helper()
	c := h.Connect(client.Config{})
	defer c.Close()

	receipt, err := action.Submit(t.Context(), c, client.Sender{
		Key:     n.Operator,
		AgentID: outcome.OperatorID(n.Operator.Public()),
	})
	check.NoError(t, err)
	check.NoError(t, receipt.Err())
}

// registerAttended registers an agent of a home as attended, as `bizra up` does.
func registerAttended(t *testing.T, h *governtest.Home, n *nodetest.Node, name string) {
	t.Helper()
	key, err := h.Key(h.AgentID(name))
	check.NoError(t, err)

	agent := operate.Agent{ID: h.AgentID(name), Key: key.Public(), Owner: "ada", Type: "PAT", Attended: true}
	submitAsOperator(t, h, n, operate.RegisterAgent(agent))
}

// approve signs an approval of a waiting call with the key of the region's operator.
func approve(t *testing.T, n *nodetest.Node, h *governtest.Home, w *approval.Request, once bool) {
	t.Helper()
	governtest.Flush(t, h) // an agent is registered by its first record
	until := time.Now().Add(time.Hour)
	c, err := client.New(client.Config{URLs: []string{n.URL}})
	if err != nil {
		t.Fatal(err)
	}

	granted := client.Grant{AgentID: w.AgentID, Call: w.Call, Effects: w.Effects, Until: until, Once: once}
	if bound, _ := w.BoundFields(); w.Sent.Attached {
		granted.Binding = sha256.Sum256([]byte(bound))
	}
	r, err := c.Approve(t.Context(), granted, client.Operator(n.Operator))
	if err != nil {
		t.Fatal(err)
	}
	if err := r.Err(); err != nil {
		t.Fatal(err)
	}
	h.Approvals().LogDecision(w, client.Operator(n.Operator).AgentID, "", true)
}

func nanoBudget(d *federation.Document) { d.Constitution.Budget.TierMax = budget.Nano }

func reputationOf(t *testing.T, h *governtest.Home) float64 {
	t.Helper()
	c := h.Connect(client.Config{})
	defer c.Close()

	record, err := c.Agent(t.Context(), h.AgentID(governtest.Bot))
	check.NoError(t, err)
	return record.Conduct.Reputation
}

// gapsOf returns the ranges of serial numbers that the region misses from the agent bot, such as "2-3".
func gapsOf(t *testing.T, h *governtest.Home) string {
	t.Helper()
	c := h.Connect(client.Config{})
	defer c.Close()
	record, err := c.Agent(t.Context(), h.AgentID(governtest.Bot))
	if err != nil || len(record.Machines) != 1 {
		t.Fatalf("the agent's record is %+v (%v), want one machine", record, err)
	}

	var gaps []string
	for _, gap := range record.Machines[0].Gaps {
		gaps = append(gaps, fmt.Sprint(gap.First, "-", gap.Last))
	}
	return strings.Join(gaps, " ")
}

// listedCalls returns the verdicts and results of the calls that the region lists, latest first.
func listedCalls(t *testing.T, h *governtest.Home) string {
	t.Helper()
	c := h.Connect(client.Config{})
	defer c.Close()
	page, err := c.Calls("").List(t.Context(), wire.CallQuery{})
	check.NoError(t, err)

	var decisions []string
	for _, call := range page.Calls {
		if strings.HasPrefix(call.AgentID, h.Config.Name) {
			decisions = append(decisions, strings.TrimSuffix(string(call.Verdict)+":"+call.Result, ":"))
		}
	}
	return strings.Join(decisions, " ")
}

// testRegion is a region as its operator sees it. The operator shares no file with the agents.
type testRegion struct {
	t        *testing.T
	node     *nodetest.Node
	client   *client.Client
	document *federation.Document
}

func (r *testRegion) newWorkstation() *governtest.Home {
	home := governtest.NewHome(r.t, r.node.URL)
	_, err := home.Refresh(r.t.Context())
	check.NoError(r.t, err)
	return home
}

// newContainer returns another instance of the agent bot, with its own home directory. All instances share one key.
func (r *testRegion) newContainer() *governtest.Home {
	return r.newContainerThrough(http.DefaultTransport)
}

func (r *testRegion) newContainerThrough(network http.RoundTripper) *governtest.Home {
	home, err := governtest.OpenStandalone(r.t.Context(), r.t.TempDir()+"/volume", settings.Standalone{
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

// findRequest submits a home's records, and returns the only request in the inbox with the call ID of id.
func (r *testRegion) findRequest(home *governtest.Home, id string) *wire.Request {
	r.t.Helper()
	governtest.Flush(r.t, home)
	found, err := r.client.Inbox(r.t.Context(), client.InboxQuery{Call: governtest.CallIDOf(id)})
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

func (r *testRegion) approve(home *governtest.Home, id string) {
	r.t.Helper()
	grant := client.GrantFor(r.findRequest(home, id), time.Now().Add(time.Hour))
	r.mustAccept(r.client.Approve(r.t.Context(), grant, client.Operator(r.node.Operator)))
}

// passGateway lets a call wait at the gateway, approves it, and repeats it there.
func (r *testRegion) passGateway(home *governtest.Home, call *policy.Call) {
	r.t.Helper()
	call.Event = policy.EventGateway
	r.approve(home, wantHeld(r.t, home, call, ""))
	governtest.WantVerdict(r.t, home, "at the gateway, with its approval", call, effect.Allow)
}

// countSteps returns how many proofs in the ledger are about a call.
func (r *testRegion) countSteps(homes ...*governtest.Home) int {
	r.t.Helper()
	for _, home := range homes {
		governtest.Flush(r.t, home)
	}
	return len(slices.DeleteFunc(readLedger(r.t, r.node), func(p recordedProof) bool { return p.data["tool"] == nil }))
}

// wantListed checks the sorted decisions of the calls that the region lists, and that the log agrees with the ledger.
func (r *testRegion) wantListed(home *governtest.Home, want ...string) {
	r.t.Helper()
	governtest.Flush(r.t, home)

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

func (r *testRegion) wantLogAgrees(home *governtest.Home) {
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

func connectToRegion(t *testing.T, node *nodetest.Node) *testRegion {
	t.Helper()
	connection, err := client.New(client.Config{URLs: []string{node.URL}})
	check.NoError(t, err)
	t.Cleanup(connection.Close)
	return &testRegion{t: t, node: node, client: connection}
}

// startRegionWithRules starts a region that has only the given rules, and declares that the tools refund and credit
// pay. Only credit is idempotent. It skips the test in the first tier.
func startRegionWithRules(t *testing.T, rules ...string) *testRegion {
	t.Helper()
	check.E2E(t)

	const tools = "tools: {refund: {does: pays}, credit: {does: pays, idempotent: 12h}}"
	text := "version: 1\n" + tools + "\nrules: [" + strings.Join(rules, ", ") + "]\n"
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

const asksLarge = `{name: large, ask: {tool: refund}, when: "args.amount > 100"}`

const dailyLimit = `{name: daily, deny: {tool: refund}, above: {sum: amount, limit: 250, per: day}}`

// avoidMidnight waits for the next day of UTC if the period of a daily limit could end during a test.
func avoidMidnight() {
	const day = 24 * time.Hour
	if left := time.Until(time.Now().Truncate(day).Add(day)); left < 2*time.Minute {
		<-time.After(left)
	}
}

package ui_test

import (
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/test/kit/check"
)

const sampleRules = `
rules:
  - {name: no-export, deny: {who: "team:support", tool: export}}
  - {name: refunds, ask: {tool: goodwill}, when: args.amount > 100, by: "team:finance", within: 4h}
  - {name: daily, deny: {tool: pay}, above: {sum: amount, limit: 499.5, per: day}}
  - {name: coupons, deny: {tool: coupon}, audit: true}
  - {name: guided, deny: {tool: guided}, message: See docs/spec/protocol.md first.}
`

// rulesRig is a region with rules of its own, a support agent, and an approver in finance.
type rulesRig struct {
	*site
	region             *client.Client
	operator, bot, fay client.Sender
	sessions           int
}

func newRulesRig(t *testing.T) *rulesRig {
	t.Helper()
	pages, n, c := newRegionSite(t)
	s := &rulesRig{site: pages, region: c, operator: client.Operator(n.Operator)}
	s.bot = s.register(operate.Agent{ID: "bot", Owner: "acme", Teams: []string{"support"}})
	s.fay = s.register(operate.Agent{ID: "fay-key", Owner: "fay", Teams: []string{"finance"}, Approver: true})

	layer, err := constitution.ParseLayer([]byte(sampleRules), effect.RegionLayer, nil)
	s.must(err)
	policy, err := c.Policy(t.Context())
	s.must(err)
	replace, err := operate.ReplaceRegionRules(policy, layer)
	s.must(err)
	s.mustAccept(replace.Submit(t.Context(), c, s.operator))
	return s
}

func (s *rulesRig) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *rulesRig) mustAccept(receipt *outcome.Receipt, err error) {
	s.t.Helper()
	s.must(err)
	s.must(receipt.Err())
}

func (s *rulesRig) register(agent operate.Agent) client.Sender {
	s.t.Helper()
	key := fsmtest.Key("shop " + agent.ID)
	agent.Key = key.Public()
	agent.Type = pci.AgentPAT
	s.mustAccept(operate.RegisterAgent(agent).Submit(s.t.Context(), s.region, s.operator))
	return client.Sender{Key: key, AgentID: agent.ID}
}

// submitCall submits a call without effects, and returns the index of its entry.
func (s *rulesRig) submitCall(tool string, more map[string]any, attachments ...attachment.Attachment) string {
	s.t.Helper()
	s.sessions++
	session := fmt.Sprint("s", s.sessions)
	opening, err := pci.FromGo(map[string]any{"region": "a", "session": session})
	s.must(err)
	opened, err := s.region.Complete(s.t.Context(), &client.Payload{Action: action.SessionOpen, Data: opening}, s.bot)
	s.must(err)
	s.mustAccept(s.region.Submit(s.t.Context(), opened.Submission()))

	fields := map[string]any{
		"session": session, "tool": tool, "effects": []any{},
		"input": map[string]any{"order": "<b>A-7</b>"}, "meta": map[string]any{"description": "Helps a customer."},
	}
	maps.Copy(fields, more)
	data, err := pci.FromGo(fields)
	s.must(err)
	proof, err := s.region.Complete(s.t.Context(), &client.Payload{Action: action.SessionTransition, Data: data}, s.bot)
	s.must(err)

	proof.Attachments = append(proof.Attachments, attachments...)
	receipt, err := s.region.Submit(s.t.Context(), proof.Submission())
	s.must(err)
	if receipt.Index == nil {
		s.t.Fatalf("the call of %s made no entry: %v", tool, receipt.Err())
	}
	return strconv.FormatInt(*receipt.Index, 10)
}

// submitRefund submits a call whose input has the same digest each time.
func (s *rulesRig) submitRefund(amount int, more map[string]any, attachments ...attachment.Attachment) {
	s.t.Helper()
	input := attachment.Attachment{Text: fmt.Sprintf(`{"amount":%d}`, amount)}
	digest, err := input.Digest()
	s.must(err)

	more["input"] = digest.Fields()
	s.submitCall("goodwill", more, append(attachments, input)...)
}

func (s *rulesRig) requestRefundApproval(amount int) *wire.Request {
	s.t.Helper()
	text := attachment.Attachment{Text: fmt.Sprintf(`{"args":{"amount":%d},"tool":"goodwill"}`, amount)}
	digest, err := text.Digest()
	s.must(err)

	s.submitRefund(amount, map[string]any{"request": digest.Fields()}, text)
	request, err := s.region.Request(s.t.Context(), "bot", hex.EncodeToString(digest.SHA256[:]), nil)
	s.must(err)
	return request
}

func TestPages_ShowRulesAndTheirCalls(t *testing.T) {
	check.E2E(t)

	s := newRulesRig(t)
	export := s.submitCall("export", nil)
	coupon := s.submitCall("coupon", nil)
	small := s.submitCall("goodwill", map[string]any{
		"cleared": []any{effect.NewCondition("region/refunds", "args.amount > 100").ID},
		"input":   map[string]any{"amount": 20.5},
		"amounts": map[string]any{"amount": 20_500_000},
	})

	waiting := s.requestRefundApproval(700)
	rejected := s.requestRefundApproval(800)
	s.mustAccept(s.region.Reject(t.Context(), rejected, "It was paid twice.", s.fay))
	approved := s.requestRefundApproval(900)
	s.mustAccept(s.region.Approve(t.Context(), client.GrantFor(approved, time.Now().Add(time.Hour)), s.fay))
	s.submitRefund(900, map[string]any{"approval": approved.Call})

	for path, wants := range map[string][]string{
		"/governance": {
			"two weeks. Active rules", "tool: goodwill when: args.amount > 100 Requires approval signed by team:finance within 4",
			"4 1 with approval", "region/no-export who: team:support tool: export Denies 1",
			"above: 499.5 in amount per day Denies 0", "Would deny audit mode 1 1 in audit mode only",
		},
		"/calls/" + export: {
			"Denied", `export order="<b>A-7</b>"`, `"Helps a customer.", as the agent describes it`, "Rule region/no-export",
		},
		"/calls/" + coupon:                      {"Allowed", "region/coupons"},
		"/calls/" + small:                       {"Cleared region/refunds", "Amounts amount 20.5"},
		"/calls/" + wire.ShortID(waiting.Call):  {"goodwill amount=700", "bizra approve " + wire.RequestName(waiting.Call, waiting.Entry)},
		"/calls/" + wire.ShortID(rejected.Call): {"request rejected by fay", "Reason It was paid twice."},
		"/calls/" + fmt.Sprint(approved.Entry):  {"Held", "request approved by fay", "Policy version 1"},
		"/calls/" + wire.ShortID(approved.Call): {"Allowed", "signed by fay", "Result not reported"},
		"/ledger":                               {`export order="<b>A-7</b>"`, "goodwill amount=900"},
		"/ledger/" + export:                     {`export order="<b>A-7</b>"`, "Rule region/no-export"},
		"/sessions/s1":                          {`export order="<b>A-7</b>"`},
	} {
		expectWords(t, s.get(path, http.StatusOK), wants...)
	}

	for rule, want := range map[string]string{"region/coupons": coupon, "region/no-export": export} {
		if ids, _ := rowsOf(s.get("/calls?rule="+rule, http.StatusOK)); !slices.Equal(ids, []string{want}) {
			t.Errorf("the calls of rule %s are %q, want only %s", rule, ids, want)
		}
	}

	listed, err := s.region.Calls("").Get(t.Context(), wire.ShortID(waiting.Call))
	if err != nil || listed.Expires != waiting.Until.String() {
		t.Errorf("the waiting call is %+v (%v), want that it expires at %v", listed, err, waiting.Until)
	}

	s.requestRefundApproval(900)
	expectWords(t, s.get("/approvals", http.StatusOK), "goodwill amount=900 An identical call was allowed ")
}

func TestGovernancePage_ShowsLocalRuleLayers(t *testing.T) {
	check.E2E(t)

	mine := effect.Rule{Name: "person/no-web", Decision: effect.Deny, Match: effect.Match{Tool: []string{"Web*"}}}
	s := newSite(t, func(c *ui.Config) { c.OwnRules = func() []effect.Rule { return []effect.Rule{mine} } })
	err := s.index.Write(t.Context(), func(w *callindex.Writer) (err error) {
		for i := range 300 {
			call := wire.Call{AgentID: "ada", Verdict: outcome.Denied, Rule: fmt.Sprint("project/made-up-", i)}
			err = errors.Join(err, w.Add(time.Now(), &callindex.Row{Row: calls.Row{Call: call}}))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	text := s.get("/governance", http.StatusOK)
	expectWords(t, text, "This region has no rules of its own", "person/no-web tool: Web* Denies 0", "project/made-up-0 This rule is defined only on the agent’s machine")
	if rows := strings.Count(text, `id="rule-project/`); rows != 200 {
		t.Errorf("300 made-up rules have %d rows, want 100 in their layer and 100 among the other checks", rows)
	}
}

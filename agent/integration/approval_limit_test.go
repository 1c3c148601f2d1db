package integration_test

import (
	"strconv"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/test/kit/check"
)

func TestLimit_HoldsAcrossInstances(t *testing.T) {
	avoidMidnight()
	region := startRegionWithRules(t, dailyLimit, asksLarge, `{name: models, deny: {tool: model}, above: {limit: 1, per: day}}`)
	first, second := region.newContainer(), region.newContainer()
	region.approve(first, wantHeld(t, first, refundOf(t, 200), ""))

	ofOrder := func(n int) *policy.Call { return refundOfOrder(t, 100, strconv.Itoa(n)) }
	if runs := countRunsOf(t, ofOrder, first, first, first, second, second, second); runs != 2 {
		t.Errorf("%d refunds of 100 ran under a limit of 250", runs)
	}
	wantFinalDenial(t, first, refundOf(t, 200), "200 of 250")
	wantFinalDenial(t, first, refundOf(t, -100), "daily")

	last := refundOf(t, 50)
	governtest.WantVerdict(t, first, "the rest", last, effect.Allow)
	governtest.RunCall(t, first, last) // a repeat counts once
	wantFinalDenial(t, first, last, "250 of 250")

	wantModelCallAllowed(t, first, "the first request to a model", governtest.PromptTo(models.Edge, "hello"), true)
	wantModelCallAllowed(t, second, "the second", governtest.PromptTo(models.Edge, "hello"), false)
}

func TestLimit_RequiresApprovalWhenExceeded(t *testing.T) {
	avoidMidnight()
	region := startRegionWithRules(t, dailyLimit, `{name: many, ask: {tool: refund}, above: {limit: 1, per: day}}`)
	home := region.newWorkstation()
	governtest.RunCall(t, home, refundOfOrder(t, 100, "first"))

	id := wantHeld(t, home, refundOf(t, 100), "1 of 1")
	before := region.countSteps(home)
	wantHeld(t, home, refundOf(t, 100), "many")
	if added := region.countSteps(home) - before; added != 0 {
		t.Errorf("a repeat added %d entries", added)
	}

	wantFinalDenial(t, home, refundOf(t, 200), "daily")
	region.wantListed(home, "allowed", "held", "held", "denied") // the region held the call before the guard asked

	region.approve(home, id)
	governtest.RunCall(t, home, refundOf(t, 100))
	wantFinalDenial(t, home, refundOfOrder(t, 100, "last"), "200 of 250")
}

func TestLimit_DenialHasOneEntryAndCostsNoReputation(t *testing.T) {
	region := startRegionWithRules(t, `{name: once, deny: {tool: refund}, above: {limit: 1, per: day}}`)
	h := newManualHome(t, region.node.URL)
	avoidMidnight()

	governtest.RunCall(t, h, refundOf(t, 5))
	governtest.WantVerdict(t, h, "above the limit", refundOf(t, 6), effect.Deny)
	check.NoError(t, h.End(t.Context(), record.Session{Agent: governtest.Bot, ID: "s"}))
	governtest.Flush(t, h)

	proofs := readLedger(t, region.node)
	const want = "computing terminated=done computing!FATE_VIOLATION"
	if summarize(proofs) != want || reputationOf(t, h) != reputation.Clean().Reputation {
		t.Errorf("the ledger has %q with reputation %v, want %q at no cost", summarize(proofs), reputationOf(t, h), want)
	}
	wantSameAsLog(t, h, proofs, 2, "")
}

func TestLimit_CannotBeEvadedByMaskedArgument(t *testing.T) {
	region := startRegionWithRules(t,
		`{name: few, deny: {tool: refund}, when: "args.token.endsWith('eve')", above: {limit: 1, per: day}}`)
	home := region.newWorkstation()

	// Only a certain secret masks the arguments of a payment.
	refundFrom := func(account string) *policy.Call {
		return governtest.NewCall(t, "refund", `{"token":"sk_live_`+"4eC39HqLyjWDarjtT1zdp"+account+`"}`)
	}
	wantFinalDenial(t, home, refundFrom("eve"), "an argument that a rule reads")
	governtest.RunCall(t, home, refundFrom("ada"))
}

var oneGPU = effect.Resource{Kind: market.GPU, Quantity: 1}

func TestLicense_IsCheckedBeforeCallRuns(t *testing.T) {
	check.E2E(t)

	node := startRegion(t, fsmtest.Market, func(d *federation.Document) {
		d.Constitution.Rules = []effect.Rule{
			{Name: "large", Decision: effect.Ask, Match: effect.Match{Tool: []string{"train_large"}}},
		}
		d.Constitution.Tools = effect.Declarations{"train*": {Resource: oneGPU}}
	})
	region := connectToRegion(t, node)
	home := region.newWorkstation()
	registerAttended(t, home, node, governtest.Bot)
	wantDenial := func(because string) {
		t.Helper()
		got := home.Before(t.Context(), governtest.NewCall(t, "train", `{}`))
		if got.Verdict != effect.Deny || !strings.Contains(got.Message(), because) {
			t.Fatalf("the call gets %+v, want a denial with %q", got, because)
		}
	}
	wantDenial("has licenses for 0")

	key, err := home.Key(home.AgentID(governtest.Bot))
	check.NoError(t, err)
	submitAsOperator(t, home, node, operate.Pay("ada", 1000*market.Credit))
	holder := client.Sender{Key: key, AgentID: home.AgentID(governtest.Bot)}
	region.mustAccept(operate.Issue("gpu", 1, 20*market.Credit).Submit(t.Context(), region.client, holder))

	first := governtest.NewCall(t, "train", `{}`)
	governtest.WantVerdict(t, home, "with a license", first, effect.Allow)
	wantDenial("other calls have reserved 1")

	// With a service, the result may still be in the outbox when the next call begins.
	home.Outbox().Served.Store(true)
	check.NoError(t, home.After(t.Context(), first, govern.Result{}))
	home.Outbox().Served.Store(false)
	governtest.RunCall(t, home, governtest.NewCall(t, "train", `{}`))

	// After a prompt approval, the call would run before the region could check its license.
	prompted := governtest.NewCall(t, "train_large", `{}`)
	prompted.CanAsk = true
	governtest.WantVerdict(t, home, "with a person who could answer a prompt", prompted, effect.Deny)

	check.NoError(t, node.Down())
	wantDenial("requires a license")
}

package govern_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/test/kit/check"
)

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
	registerAttended(t, home, node, bot)
	wantDenial := func(because string) {
		t.Helper()
		got := home.Before(t.Context(), newCall(t, "train", `{}`))
		if got.Verdict != effect.Deny || !strings.Contains(got.Message(), because) {
			t.Fatalf("the call gets %+v, want a denial with %q", got, because)
		}
	}
	wantDenial("has licenses for 0")

	key, err := home.Key(home.AgentID(bot))
	check.NoError(t, err)
	submitAsOperator(t, home, node, operate.Pay("ada", 1000*market.Credit))
	holder := client.Sender{Key: key, AgentID: home.AgentID(bot)}
	region.mustAccept(operate.Issue("gpu", 1, 20*market.Credit).Submit(t.Context(), region.client, holder))

	first := newCall(t, "train", `{}`)
	wantVerdict(t, home, "with a license", first, effect.Allow)
	wantDenial("other calls have reserved 1")

	// With a service, the result may still be in the outbox when the next call begins.
	home.Outbox().Served.Store(true)
	check.NoError(t, home.After(t.Context(), first, govern.Result{}))
	home.Outbox().Served.Store(false)
	runCall(t, home, newCall(t, "train", `{}`))

	// After a click, the call would run before the region could check its license.
	clicked := newCall(t, "train_large", `{}`)
	clicked.CanAsk = true
	wantVerdict(t, home, "with a person who could click", clicked, effect.Deny)

	check.NoError(t, node.Down())
	wantDenial("requires a license")
}

func TestBefore_DeniesResourceDeclaredInCode(t *testing.T) {
	call := newCall(t, "train", `{}`)
	call.Declared = &effect.Declaration{Resource: oneGPU}
	wantVerdict(t, newHome(t), "a resource that no region would enforce", call, effect.Deny)
}

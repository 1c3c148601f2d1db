package dev

import (
	"context"
	"time"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
)

const (
	supportTeam = "support"
	financeTeam = "finance" // has the user and the visitor
)

// exampleRules is the own layer of a region with example agents. It selects only their team, so the user's agents
// are evaluated under the constitution alone.
const exampleRules = `
rules:
  - name: support-tools
    deny: {who: "team:support", unless_tool: [refund, "get_*", send_coupon, memory]}
    message: Support agents may only look up orders, refund, and send coupons.
  - name: large-refunds
    ask: {who: "team:support", tool: refund}
    when: args.currency != "USD" || args.amount > 100
    by: team:finance
    within: 4h
    message: Refunds above $100, or in another currency, require approval from finance.
  - name: refunds-per-day
    deny: {who: "team:support", tool: refund}
    when: args.currency == "USD"
    above: {sum: amount, limit: 50000, per: day}
  - name: no-coupons
    deny: {who: "team:support", tool: send_coupon}
    audit: true
    message: Coupons will come from marketing.
`

// addExampleRules activates the example rules, unless the region has had rules of its own.
func (f *Federation) addExampleRules(ctx context.Context, region string) error {
	c := f.clients[region]
	policy, err := c.Policy(ctx)
	if err != nil || len(policy.RegionRules) > 0 {
		return err
	}

	layer, err := constitution.ParseLayer([]byte(exampleRules), effect.RegionLayer, nil)
	if err != nil {
		return err
	}
	replace, err := operate.ReplaceRegionRules(policy, layer)
	if err != nil {
		return err
	}
	operator, err := f.operatorKey(region)
	if err != nil {
		return err
	}

	_, err = replace.Submit(ctx, c, client.Operator(operator))
	return err
}

// supportExample returns the agent that meets the example rules.
func supportExample() example {
	call := func(tool, description string, args map[string]any) step {
		work := client.Action{Tool: tool, Input: args, Description: description}
		return step{Action: work, took: 200 * time.Millisecond}
	}

	sofa := map[string]any{"order": "A-2077", "amount": 900, "currency": "USD"}
	large := call("refund", "Refund the sofa that never arrived", sofa)
	large.asks = true
	large.refused = pci.RejectFateViolation

	coupon := call("send_coupon", "Apologize with a coupon", map[string]any{"order": "A-1042", "percent": 10})
	coupon.Effects = []effect.Effect{{Does: effect.Write, What: effect.Service, Where: effect.Remote}}

	export := call("export_customers", "Look for similar complaints", map[string]any{"format": "csv"})
	export.refused = pci.RejectFateViolation

	return example{id: "support", owner: "acme", team: supportTeam, steps: []step{
		call("get_order", "Look up the customer's order", map[string]any{"order": "A-1042"}),
		{remember: "Mugs break in the small box. Ask the warehouse for the padded one."},
		coupon,
		large,
		export,
	}}
}

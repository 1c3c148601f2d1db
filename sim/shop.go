package sim

import (
	"context"
	"fmt"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
)

const (
	shopSession = "shop"
	shopRules   = `
version: 2
rules:
  - {name: two-sign, ask: {who: "team:shop", tool: refund}, by: "team:finance", approvers: 2}
  - name: customer
    deny: {who: "team:shop", tool: refund}
    above: {sum: amount, each: customer, limit: 500, per: month}
`
)

// shop is an agent whose refunds need two approvers, and have a limit for each customer. All regions then replay both
// controls, and keep their state through the run's faults.
type shop struct {
	group *agentGroup
	agent *fsmtest.Sender
	head  string
}

// runShop fails unless both controls work in a region.
func runShop(ctx context.Context, group *agentGroup) error {
	store := &shop{group: group, agent: group.world.NewAgent("shop-of-" + group.region)}
	approvers := []*fsmtest.Sender{group.world.NewAgent("first-approver"), group.world.NewAgent("second-approver")}
	if err := store.open(ctx, approvers); err != nil {
		return err
	}

	call := attachment.Digest{SHA256: [32]byte{1}, Length: 1}
	approval := fmt.Sprintf("%x", call.SHA256)
	if err := store.refund(ctx, "ann", 400, "request", call.Fields(), outcome.ReasonApprovalNeeded); err != nil {
		return err
	}

	for i, want := range []string{outcome.ReasonApprovalUnknown, ""} {
		if err := store.approve(ctx, approvers[i]); err != nil {
			return err
		}
		if err := store.refund(ctx, "ann", 400, "approval", approval, want); err != nil {
			return err
		}
	}

	call.SHA256[0]++
	const aboveLimit = "fate-" + string(fate.ReasonRuleDenies)
	if err := store.refund(ctx, "ann", 200, "request", call.Fields(), aboveLimit); err != nil {
		return err
	}
	return store.refund(ctx, "bob", 200, "request", call.Fields(), outcome.ReasonApprovalNeeded)
}

// open registers the agent and its approvers, applies the rules, and opens the session.
func (s *shop) open(ctx context.Context, approvers []*fsmtest.Sender) error {
	layer, err := constitution.ParseLayer([]byte(shopRules), effect.RegionLayer, nil)
	if err != nil {
		return err
	}
	rules, err := pci.Parse(layer.Canonical(), pci.Limits{})
	if err != nil {
		return err
	}

	group := s.group
	var proofs []*proof
	group.world.WithOperator(group.region, func(operator *fsmtest.Sender) {
		register := func(agent *fsmtest.Sender, team string) {
			proofs = append(proofs, group.sign(operator, purposeOther, action.AgentRegister, map[string]any{
				"region": group.region, "agent_id": agent.AgentID, "agent_type": agent.AgentType,
				"public_key": fmt.Sprintf("%x", agent.Key.Public()), "owner": agent.AgentID,
				"teams": []any{team}, "approver": agent != s.agent,
			}, ""))
		}

		register(s.agent, "shop")
		for _, approver := range approvers {
			register(approver, "finance")
		}
		data := map[string]any{"region": group.region, "document": operator.Document, "previous": "", "layer": rules}
		proofs = append(proofs, group.sign(operator, purposeOther, action.RegionRules, data, ""))
	})

	opened, err := group.mustAccept(ctx, append(proofs, group.signSessionOpen(s.agent, shopSession))...)
	if err == nil {
		s.head = opened.Head
	}
	return err
}

// refund makes a call with one more field, and fails unless its receipt has the wanted reason.
func (s *shop) refund(ctx context.Context, customer string, amount int, field string, value any, want string) error {
	data := toolCall{"refund", map[string]any{"customer": customer, "amount": amount}}.data(shopSession)
	data[field] = value

	call := s.group.sign(s.agent, purposeCall, action.SessionTransition, data, s.head)
	results, err := s.group.world.Voters(s.group.region)[0].Running().Submit(ctx, [][]byte{call.raw})
	if err != nil {
		return fmt.Errorf("refund in %s: %w", s.group.region, err)
	}

	receipt := &results[0].Receipt
	if receipt.Reason != want {
		return fmt.Errorf("the refund of %d to %s has the reason %q, want %q", amount, customer, receipt.Reason, want)
	}
	if receipt.Code == pci.Success {
		s.head = receipt.Head
	}
	return nil
}

// approve signs the region's pending request.
func (s *shop) approve(ctx context.Context, approver *fsmtest.Sender) error {
	group, now := s.group, s.group.world.WallMillis()
	var pending []approvals.Request
	err := group.world.Voters(group.region)[0].Running().ReadCurrent(ctx, func(v *fsm.View) (err error) {
		pending, _, err = v.Approvals().Requests(approvals.RequestFilter{State: outcome.RequestPending}, now, 1)
		return err
	})
	if err != nil || len(pending) == 0 {
		return fmt.Errorf("find the shop's request in %s: %d are pending (%w)", group.region, len(pending), err)
	}

	var effects []any
	for _, one := range pending[0].Effects {
		effects = append(effects, one.Fields())
	}
	_, err = group.mustAccept(ctx, group.sign(approver, purposeOther, action.ApprovalGrant, map[string]any{
		"region": group.region, "agent_id": s.agent.AgentID, "call": fmt.Sprintf("%x", pending[0].Call),
		"request": pending[0].Entry, "effects": effects, "until": now + time.Hour.Milliseconds(), "once": true,
		"binding": fmt.Sprintf("%x", attachment.Binding(pending[0].Data)),
	}, ""))
	return err
}

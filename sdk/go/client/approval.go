package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// Approvals lists the approvals of an agent's calls. The list is empty for an unknown agent.
func (c *Client) Approvals(ctx context.Context, agentID string) (*wire.Approvals, error) {
	path := "/v1/agents/" + escape(agentID) + "/approvals"
	return get[wire.Approvals](ctx, c, "list the approvals of agent "+agentID, path, nil)
}

// Grant describes an approval to give.
type Grant struct {
	Call    string // id of the call, as the hook's denial shows it
	AgentID string // agent that made the call
	Request int64  // entry of the call's request, which rules with `by` need; see [GrantFor]
	Effects []effect.Effect
	Binding [32]byte  // [Proof.Binding] of the call if the region receives its input, and otherwise zero
	Until   time.Time // at most 30 days from now
	Once    bool      // it is valid for one transition only

	// Rule makes it a standing approval for all calls that only this rule asks about. Effects, Until and Once are
	// then ignored.
	Rule string
}

// Payload returns the payload to sign. The signer must be an operator of the region or an approver of the agent's
// owner, unless a rule says who. If there is no response, submit the same grant again: the region
// recognizes it by its call and Until, and does not renew a used approval.
func (g Grant) Payload() (*Payload, error) {
	fields := map[string]any{"agent_id": g.AgentID, "call": g.Call}
	switch {
	case g.Rule != "":
		fields["rule"] = g.Rule
	case g.Until.IsZero():
		return nil, errors.New("approve a call: Until is not set")
	default:
		fields["effects"] = membersOf(effect.Normalize(g.Effects))
		fields["until"] = g.Until.UnixMilli()
		fields["once"] = g.Once
		if g.Binding != [32]byte{} {
			fields["binding"] = fmt.Sprintf("%x", g.Binding)
		}
		if g.Request != 0 {
			fields["request"] = g.Request
		}
	}

	data, err := pci.FromGo(fields)
	if err != nil {
		return nil, fmt.Errorf("approve a call: %w", err)
	}
	return &Payload{Action: action.ApprovalGrant, Data: data}, nil
}

func membersOf(effects []effect.Effect) []any {
	list := make([]any, 0, len(effects))
	for _, e := range effects {
		list = append(list, e.Fields())
	}
	return list
}

// Approve signs and submits an approval. If the region refuses it, Approve returns a receipt and no error: see
// the Err method of [outcome.Receipt].
func (c *Client) Approve(ctx context.Context, g Grant, s Sender) (*outcome.Receipt, error) {
	p, err := g.Payload()
	if err != nil {
		return nil, err
	}
	return c.signAndSubmit(ctx, p, s)
}

// EndApproval ends the approval of a call. From the agent itself, it also withdraws the call's request. From somebody
// who may approve its calls, it rejects that request, like [Client.Reject]. The
// region also accepts it if the call has no approval, so it is safe to repeat. If the region refuses it, EndApproval
// returns a receipt and no error.
func (c *Client) EndApproval(ctx context.Context, agentID, call string, s Sender) (*outcome.Receipt, error) {
	data, err := pci.FromGo(map[string]any{"agent_id": agentID, "call": call})
	if err != nil {
		return nil, fmt.Errorf("end an approval: %w", err)
	}
	return c.signAndSubmit(ctx, &Payload{Action: action.ApprovalEnd, Data: data}, s)
}

func (c *Client) signAndSubmit(ctx context.Context, p *Payload, s Sender) (*outcome.Receipt, error) {
	proof, err := c.Complete(ctx, p, s)
	if err != nil {
		return nil, err
	}
	return c.Submit(ctx, proof.Submission())
}
